import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmod, mkdir, readdir, rename, rm, stat, open, type FileHandle } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { readSummary } from '../../core/database/summary.ts';
import { advise, asFailure, Failure, messageOf } from '../../core/failure.ts';
import { openFile } from '../../core/files/source.ts';
import type { RaftMember } from '../data-dir/raft-snapshot.ts';
import { fsyncPath, fsyncTree } from '../host/fs/durable.ts';
import { raiseOomScore, lowerPriority } from '../host/lower-priority.ts';
import { toolEnvironment } from './ask-version.ts';
import { runBuiltInRestore, type MemberOptions } from './built-in/restore.ts';
import { nameOfTool, type EtcdRestoreTool } from './find-tool.ts';
import { failureReasonFromOutput } from './last-words.ts';
import { readRestoredData, type RestoredData } from './new-data.ts';
import { type DatabasePatch, applyPatch, writeSnapshotWithoutKeys } from './patch.ts';

export interface DataDirBuildOptions extends MemberOptions {
  readonly tool: EtcdRestoreTool;
  /** The database file, with or without etcd's trailing checksum. All paths are as this process sees them. */
  readonly snapshot: string;
  /** The new data directory. It is emptied first, so as a safeguard its name must contain `kubectl-etcd`. */
  readonly into: string;
  /** The new WAL directory, if not `into`/member/wal. The same naming rule applies. */
  readonly walInto?: string | undefined;
  /** How much to add to the snapshot's revision. The skipped revisions are marked as compacted. Defaults to 0. */
  readonly bumpRevision?: number | undefined;
  /** For a member's own database file, which has no checksum. */
  readonly skipHashCheck?: boolean | undefined;
  /** What the same tool changed in this snapshot for another member of this cluster. May use up the snapshot. */
  readonly patch?: DatabasePatch | undefined;
  /** Reports progress on the database file, which is most of the work. */
  readonly onProgress?: ((doneBytes: number, totalBytes: number) => void) | undefined;
  /** Kills the tool and deletes its output. */
  readonly signal?: AbortSignal | undefined;
}

export interface DataDirBuildResult {
  /** The ID of this node's member. */
  readonly memberId: string;
  /** Sorted by name. Must be identical on all nodes for them to form one cluster. */
  readonly members: readonly RaftMember[];
  readonly revision: number;
  /** Size of the database file. */
  readonly sizeBytes: number;
}

/**
 * Builds a member's data directory from a snapshot. `into` appears only when it is complete and checked.
 * @throws {Failure} `restore-failed`, with the tool's message; `revision-not-bumped`.
 */
export async function buildDataDirFromSnapshot(options: DataDirBuildOptions): Promise<DataDirBuildResult> {
  const { snapshot, into, walInto, name, bumpRevision = 0, signal } = options;
  const places = [into, ...(walInto === undefined ? [] : [walInto])];
  places.forEach(assertOurs);
  signal?.throwIfAborted();
  const snapshotRevision = await revisionOf(snapshot);
  await removeBuiltDataDirs(places);
  // Use a unique name: a tool left running by a killed agent must not write into the next attempt's directory.
  const suffix = `${partSuffix}${randomBytes(4).toString('hex')}`;
  const made = places.map((place) => ({ place, part: `${place}${suffix}` }));
  try {
    await (options.patch === undefined ? restore(options, suffix) : restorePatched(options, options.patch, suffix));
    for (const { part } of made) {
      await chmod(part, 0o700);
      await fsyncTree(part);
    }
    const data = await readRestoredData(`${into}${suffix}`, options.initialCluster);
    const own = checkNewData(data, { name, snapshot, snapshotRevision, bumpRevision });
    signal?.throwIfAborted();
    // Rename the data directory last, as the commit point.
    for (const { part, place } of made.toReversed()) {
      await rename(part, place);
      await fsyncPath(dirname(place));
    }
    return { memberId: own.id, members: data.members, revision: data.summary.revision, sizeBytes: data.sizeBytes };
  } catch (thrown) {
    await removeBuiltDataDirs(places);
    signal?.throwIfAborted();
    throw asFailure(thrown, { reason: 'restore-failed', what: `cannot build a data directory from ${snapshot}` });
  }
}

const partSuffix = '.part-';

/** The tool writes this member's raft files next to a tiny database, which the patched snapshot then replaces. */
async function restorePatched(options: DataDirBuildOptions, patch: DatabasePatch, suffix: string): Promise<void> {
  const { snapshot, into, initialCluster } = options;
  const [part, skeleton] = [`${into}${suffix}`, `${into}${suffix}.db`];
  await mkdir(dirname(into), { recursive: true, mode: 0o700 });
  await writeSnapshotWithoutKeys(snapshot, skeleton);
  await restore({ ...options, snapshot: skeleton, bumpRevision: 0, skipHashCheck: true }, suffix);
  await rm(skeleton);
  const raftState = async () => {
    const { consistentIndex, term, confState, members } = (await readRestoredData(part, initialCluster)).summary;
    return JSON.stringify({ consistentIndex, term, confState, members });
  };
  const expected = await raftState();
  await applyPatch(snapshot, join(part, 'member/snap/db'), patch);
  const found = await raftState();
  if (found !== expected) throw new Error(`the patched database has ${found}, but its log expects ${expected}`);
}

async function restore(options: DataDirBuildOptions, suffix: string): Promise<void> {
  const { tool, snapshot, into, walInto } = options;
  const parts = { into: `${into}${suffix}`, walInto: walInto === undefined ? undefined : `${walInto}${suffix}` };
  await mkdir(dirname(into), { recursive: true, mode: 0o700 });
  const why = await (tool.program === 'built-in'
    ? runBuiltInRestore({ ...options, ...parts, etcdVersion: tool.version }).then(() => undefined, messageOf)
    : restoreWithTool({ ...options, ...parts }));
  if (why === undefined) return;
  throw new Failure({
    reason: 'restore-failed',
    what: `${nameOfTool(tool)} cannot build a data directory from ${snapshot}`,
    why,
    next: advise`on the node: $ kubectl-etcd snapshot verify ${snapshot}; check the free space: $ df ${dirname(into)}`,
  });
}

/** @returns undefined on success, otherwise the reason for the failure. */
async function restoreWithTool(options: DataDirBuildOptions): Promise<string | undefined> {
  const { tool, snapshot, into, walInto, name, initialCluster, token, peerUrls, onProgress, signal } = options;
  const { bumpRevision = 0, skipHashCheck = false } = options;
  const totalBytes = (await stat(snapshot)).size;
  const argv = [
    ...tool.argvPrefix,
    tool.path,
    'snapshot',
    'restore',
    snapshot,
    `--data-dir=${into}`,
    ...(walInto === undefined ? [] : [`--wal-dir=${walInto}`]),
    `--name=${name}`,
    `--initial-cluster=${initialCluster}`,
    `--initial-cluster-token=${token}`,
    `--initial-advertise-peer-urls=${peerUrls.join(',')}`,
    // etcd requires both flags or neither.
    ...(bumpRevision > 0 ? [`--bump-revision=${bumpRevision}`, '--mark-compacted'] : []),
    ...(skipHashCheck ? ['--skip-hash-check'] : []),
  ];
  return await runRestoreTool({
    argv,
    databasePath: join(into, 'member/snap/db'),
    onBytes: (bytes) => onProgress?.(Math.min(bytes, totalBytes), totalBytes),
    signal,
  });
}

async function revisionOf(snapshot: string): Promise<number> {
  await using source = await openFile(snapshot);
  return (await readSummary(source)).revision;
}

/** @returns the member that this directory is for. */
function checkNewData(
  { members, summary }: RestoredData,
  wanted: {
    readonly name: string;
    readonly snapshot: string;
    readonly snapshotRevision: number;
    readonly bumpRevision: number;
  },
): RaftMember {
  const { name, snapshot, snapshotRevision, bumpRevision } = wanted;
  const own = members.find((member) => member.name === name);
  if (own === undefined)
    throw new Error(`the new directory has no member ${name}, but ${members.map((each) => each.name).join(', ')}`);
  const least = snapshotRevision + bumpRevision;
  const compacted = summary.scheduledCompactRevision ?? 0;
  if (summary.revision >= least && (bumpRevision === 0 || compacted >= least)) return own;
  throw new Failure({
    reason: 'revision-not-bumped',
    what: `the data built from ${snapshot} is not ${bumpRevision} revisions ahead of it`,
    why: `its revision is ${summary.revision}, compacted up to ${compacted}, and both should be at least ${least}, or clients that watch etcd would not notice the restore`,
    next: `restore with a tool that supports --bump-revision: etcdutl 3.5.10, etcdctl 3.4.27 or newer`,
  });
}

/** Guards a deletion: the name must contain `kubectl-etcd`, so that a wrong path can't destroy a member's data. */
function assertOurs(path: string): void {
  if (!basename(path).includes('kubectl-etcd')) throw new Error(`${path} does not belong to kubectl-etcd`);
}

/** Deletes the built directories and any partial ones. */
export async function removeBuiltDataDirs(places: readonly string[]): Promise<void> {
  for (const place of places) {
    const parts = (await readdir(dirname(place)).catch(() => [])).filter((name) =>
      name.startsWith(`${basename(place)}${partSuffix}`),
    );
    for (const name of [basename(place), ...parts])
      await rm(join(dirname(place), name), { recursive: true, force: true });
  }
}

const pollEveryMs = 100;
const keptOutput = 16 * 1024;

interface RestoreToolOptions {
  readonly argv: readonly string[];
  /** The database file that the tool writes. */
  readonly databasePath: string;
  /** Called with the database's current size. */
  readonly onBytes: (bytes: number) => void;
  readonly signal: AbortSignal | undefined;
}

/**
 * Runs the tool at low priority, and keeps flushing the database so that etcd's own fsyncs need not wait. Aborting
 * kills the tool.
 * @returns undefined on success, otherwise the reason for the failure.
 */
async function runRestoreTool({
  argv,
  databasePath,
  onBytes,
  signal,
}: RestoreToolOptions): Promise<string | undefined> {
  const [program = '', ...rest] = argv;
  const child = spawn(program, rest, { env: toolEnvironment, stdio: ['ignore', 'pipe', 'pipe'] });
  // Attach this handler first. If file descriptors have run out, the child has no pipes, so the next lines throw before
  // 'error' is emitted.
  child.on('error', () => undefined);
  let output = '';
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding('utf8').on('data', (text: string) => (output = (output + text).slice(-keptOutput)));
  const ended = new Promise<string | undefined>((resolve) => {
    child.once('error', (thrown) => resolve(messageOf(thrown)));
    child.once('close', (code, killedBy) => {
      if (code === 0) resolve(undefined);
      else if (killedBy !== null) resolve(`it was killed by ${killedBy}${killedBy === 'SIGKILL' ? whoKills : ''}`);
      else resolve(failureReasonFromOutput(output) ?? `it exited with code ${code}`);
    });
  });
  const kill = () => void child.kill('SIGKILL');
  signal?.addEventListener('abort', kill);
  if (signal?.aborted === true) kill();
  try {
    const watching = new AbortController();
    const watched = watch({ pid: child.pid, databasePath, onBytes, signal: watching.signal, kill });
    void ended.then(() => watching.abort());
    // If the watcher fails, wait for the tool to exit before throwing.
    await Promise.allSettled([ended, watched]);
    await watched;
    return await ended;
  } finally {
    signal?.removeEventListener('abort', kill);
  }
}

const whoKills = ', possibly because memory ran out: check dmesg on the node';

async function watch({
  pid,
  databasePath,
  onBytes,
  signal,
  kill,
}: {
  readonly pid: number | undefined;
  readonly databasePath: string;
  readonly onBytes: (bytes: number) => void;
  readonly signal: AbortSignal;
  readonly kill: () => void;
}): Promise<void> {
  if (pid === undefined) return;
  await raiseOomScore(pid);
  let database: FileHandle | undefined;
  try {
    while (!signal.aborted) {
      await lowerPriority(pid);
      // The file may not exist yet, or may be gone already. Try again on the next round.
      database ??= await open(databasePath, 'r').catch(() => undefined);
      if (database !== undefined) {
        await database.datasync();
        onBytes((await database.stat()).size);
      }
      await sleep(pollEveryMs, undefined, { signal }).catch(() => undefined);
    }
  } catch (thrown) {
    kill();
    throw thrown;
  } finally {
    await database?.close();
  }
}
