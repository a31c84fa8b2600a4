import { spawn } from 'node:child_process';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, messageOf, systemCode } from '../../../core/failure.ts';
import { lockHolder } from '../../host/fs/lock-holder.ts';
import type { HostRoot } from '../../host/fs/root.ts';
import { lastErrorOf } from '../../host/logs/last-error.ts';
import { MemberClient, type MemberEndpoint } from '../member-client.ts';
import { toolEnvironment } from './ask-version.ts';
import type { EtcdProgram } from './find-etcd.ts';
import { killFirst, lowerPriority } from './lower-priority.ts';

/** Its index is built from the database first: seconds for a gigabyte. */
const readyWithinMs = 180_000;
const answerWithinMs = 2_000;
const stopsWithinMs = 30_000;
const lookEveryMs = 50;
const keptOutput = 16 * 1024;

export interface LoneMember {
  /** `copy`: of a member's data, which names the others: it has to be told that it is alone. `built`: made for this one member alone. */
  readonly data: 'copy' | 'built';
  readonly program: EtcdProgram;
  /** The copy that it runs on, and that is its own: as this process finds it. */
  readonly dataDir: string;
  readonly walDir: string | undefined;
  /** As the member is known; it says so of itself again. */
  readonly name: string;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
  /** Nobody but root can look into it: its sockets are there. */
  readonly folder: string;
  /** It runs beside a member whom it must not starve. */
  readonly isPatient?: boolean | undefined;
  /** What to do when it does not run. */
  readonly next: string;
  readonly signal: AbortSignal;
}

/**
 * Runs etcd alone on its own data, listening only on sockets in a folder of root, so that nobody takes it for the original member. It has ended when
 * this returns. @throws {Failure} `lone-member-failed`, in etcd's own words.
 */
export async function withLoneMember<Result>(
  member: LoneMember,
  use: (client: MemberClient, endpoint: MemberEndpoint) => Promise<Result>,
): Promise<Result> {
  const { program, folder, signal } = member;
  const [path = '', ...words] = [...program.argvPrefix, program.path, ...flagsOf(member)];
  await dropSockets(folder);
  const child = spawn(path, words, { env: environment, cwd: folder, stdio: ['ignore', 'ignore', 'pipe'] });
  // First of all: when file descriptors have run out, the child has no pipes, the next lines throw, and 'error' follows.
  child.on('error', () => undefined);
  let output = '';
  child.stderr.setEncoding('utf8').on('data', (text: string) => (output = (output + text).slice(-keptOutput)));
  const gone = new AbortController();
  const hasEnded = () => gone.signal.aborted;
  let ending = '';
  // eslint-disable-next-line own/no-unobserved-promise -- never rejects
  const ended = new Promise<void>((resolve) => {
    child.once('error', (thrown) => {
      ending = messageOf(thrown);
      resolve();
    });
    child.once('close', (code, killedBy) => {
      ending = killedBy === null ? `it exited with code ${code}` : `it was killed by ${killedBy}`;
      resolve();
    });
  }).then(() => gone.abort());
  const failed = (why: string) =>
    new Failure({
      reason: 'lone-member-failed',
      what: `etcd ${program.version} cannot run on ${member.data === 'copy' ? 'a copy of the data with --force-new-cluster' : 'the restored data'}`,
      why: lastErrorOf(output.split('\n')) ?? why,
      next: member.next,
    });
  try {
    await killFirst(child.pid);
    const endpoint: MemberEndpoint = {
      url: `unix:${join(folder, clientSocket)}`,
      credentials: {},
      findDatabase: () => Promise.resolve(join(member.dataDir, 'member/snap/db')),
    };
    using client = new MemberClient(endpoint);
    const endMs = performance.now() + readyWithinMs;
    for (;;) {
      if (hasEnded()) throw failed(ending);
      if (performance.now() > endMs) throw failed(`it is not ready after ${readyWithinMs / 1000} s`);
      if (member.isPatient === true && child.pid !== undefined) await lowerPriority(child.pid);
      if (await isReady(client)) break;
      await sleep(lookEveryMs, undefined, { signal });
    }
    const result = await use(client, endpoint);
    child.kill('SIGTERM');
    await Promise.race([ended, sleep(stopsWithinMs, undefined, { signal, ref: false })]);
    if (!hasEnded()) throw failed(`it does not stop within ${stopsWithinMs / 1000} s`);
    return result;
  } catch (thrown) {
    // In the words of whoever has ended it, not in those of a timer.
    signal.throwIfAborted();
    throw thrown;
  } finally {
    child.kill('SIGKILL');
    await ended;
    await dropSockets(folder);
  }
}

async function dropSockets(folder: string): Promise<void> {
  for (const socket of [clientSocket, peerSocket]) await rm(join(folder, socket), { force: true });
}

/** Kills an etcd that outlived the agent that started it. @param dataDir as this process finds it. */
export async function endLoneMember(dataDir: string, root: HostRoot): Promise<void> {
  const database = join(dataDir, 'member/snap/db');
  for (const endMs = performance.now() + stopsWithinMs; ;) {
    const pid = await lockHolder(database, root);
    if (pid === undefined) return;
    if (performance.now() > endMs) throw new Error(`the process ${pid} still has ${database} open`);
    try {
      process.kill(pid, 'SIGKILL');
    } catch (thrown) {
      if (systemCode(thrown) !== 'ESRCH') throw thrown;
    }
    await sleep(lookEveryMs);
  }
}

/** etcd makes a socket's file of the host and the port, in its working directory: 3.4 takes no path. */
const clientSocket = 'client:0';
const peerSocket = 'peer:0';

/** etcd 3.4 refuses to run on arm64 unless told. */
const environment = { ...toolEnvironment, ...(process.arch === 'x64' ? {} : { ETCD_UNSUPPORTED_ARCH: process.arch }) };

function flagsOf({ data, dataDir, walDir, name, peerUrls, clientUrls }: LoneMember): string[] {
  return [
    ...(data === 'copy' ? ['--force-new-cluster'] : []),
    `--data-dir=${dataDir}`,
    ...(walDir === undefined ? [] : [`--wal-dir=${walDir}`]),
    `--name=${name}`,
    `--listen-client-urls=unix://${clientSocket}`,
    `--listen-peer-urls=unix://${peerSocket}`,
    // What it tells of itself goes into its data.
    `--advertise-client-urls=${clientUrls.join(',')}`,
    `--initial-advertise-peer-urls=${peerUrls.join(',')}`,
    `--initial-cluster=${peerUrls.map((url) => `${name}=${url}`).join(',')}`,
    // A database that is larger than the default would raise an alarm that stays.
    '--quota-backend-bytes=-1',
    // Members that were left over are removed, whether they were ever started or not.
    '--strict-reconfig-check=false',
  ];
}

async function isReady(client: MemberClient): Promise<boolean> {
  try {
    const { header, leader } = await client.status(answerWithinMs);
    return leader === header.memberId && 'revision' in (await client.confirmRead(answerWithinMs));
  } catch {
    return false;
  }
}
