import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { chmod, mkdir, readdir, rm, stat, open, type FileHandle } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { readFileSummary } from '../../core/data/database/summary.ts';
import { advise, asFailure, Failure, messageOf } from '../../core/base/errors/failure.ts';
import { runBuiltInRestore, type MemberOptions } from '../../core/cluster/restore/built-in-restore.ts';
import { renameDurably, syncTree } from '../../core/base/files/durable.ts';
import type { RaftMember } from '../data-dir/raft-snapshot.ts';
import { raiseOomScore, lowerPriority } from '../host/lower-priority.ts';
import { toolEnvironment } from './tool-version.ts';
import { nameOfTool, type EtcdRestoreTool } from './find-tool.ts';
import { failureReasonFromOutput } from './failure-reason.ts';
import { readRestoredData, type RestoredData } from './restored-data.ts';
import { type DatabasePatch, applyPatch, writeSnapshotWithoutKeys } from './patch.ts';

export interface DataDirBuildOptions extends MemberOptions {
  readonly tool: EtcdRestoreTool;
  /** The database file, with or without etcd's trailing checksum. All paths are as this process sees them. */
  readonly snapshot: string;
  /** The new data directory. It is emptied first, so as a safeguard its name must contain `kubectl-etcd`. */
  readonly targetDir: string;
  /**
   * The new WAL directory, if not `targetDir`/member/wal. As with `targetDir`, its name must contain `kubectl-etcd`.
   */
  readonly targetWalDir?: string | undefined;
  /** How much to add to the snapshot's revision. The skipped revisions are marked as compacted. Defaults to 0. */
  readonly bumpRevision?: number | undefined;
  /** Set this when restoring from a member's own database file, which has no checksum. */
  readonly skipHashCheck?: boolean | undefined;
  /**
   * The changes that the same tool made to this snapshot when it built another member of this cluster. If set, they are
   * applied instead of running a full restore, which may move the snapshot file.
   */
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
 * Builds a member's data directory from a snapshot. `targetDir` appears only when it is complete and checked.
 * @throws {Failure} `restore-failed`, with the tool's message; `revision-not-bumped`.
 */
export async function buildDataDirFromSnapshot(options: DataDirBuildOptions): Promise<DataDirBuildResult> {
  const { snapshot, targetDir, targetWalDir, name, bumpRevision = 0, signal } = options;
  const directories = [targetDir, ...(targetWalDir === undefined ? [] : [targetWalDir])];
  directories.forEach(assertOwnDirectory);
  signal?.throwIfAborted();
  const { revision: snapshotRevision } = await readFileSummary(snapshot);
  await removeBuiltDataDirs(directories);
  // Use a unique name: a tool left running by a killed agent must not write into the next attempt's directory.
  const suffix = `${partSuffix}${randomBytes(4).toString('hex')}`;
  const outputs = directories.map((directory) => ({ directory, partialDir: `${directory}${suffix}` }));
  try {
    await (options.patch === undefined ? restore(options, suffix) : restorePatched(options, options.patch, suffix));
    for (const { partialDir } of outputs) {
      await chmod(partialDir, 0o700);
      await syncTree(partialDir);
    }
    const restoredData = await readRestoredData(`${targetDir}${suffix}`, options.initialCluster);
    const ownMember = checkNewData(restoredData, { name, snapshot, snapshotRevision, bumpRevision });
    signal?.throwIfAborted();
    // Rename the data directory last, as the commit point.
    for (const { partialDir, directory } of outputs.toReversed()) await renameDurably(partialDir, directory);
    return {
      memberId: ownMember.id,
      members: restoredData.members,
      revision: restoredData.summary.revision,
      sizeBytes: restoredData.sizeBytes,
    };
  } catch (error) {
    await removeBuiltDataDirs(directories);
    signal?.throwIfAborted();
    throw asFailure(error, { reason: 'restore-failed', what: `cannot build a data directory from ${snapshot}` });
  }
}

const partSuffix = '.part-';

/**
 * Restores using a patch. Runs the tool on a copy of the snapshot without keys, to generate this member's raft files,
 * and then replaces the resulting database with the patched snapshot.
 */
async function restorePatched(options: DataDirBuildOptions, patch: DatabasePatch, suffix: string): Promise<void> {
  const { snapshot, targetDir, initialCluster } = options;
  const [partialDir, keylessSnapshot] = [`${targetDir}${suffix}`, `${targetDir}${suffix}.db`];
  await mkdir(dirname(targetDir), { recursive: true, mode: 0o700 });
  await writeSnapshotWithoutKeys(snapshot, keylessSnapshot);
  await restore({ ...options, snapshot: keylessSnapshot, bumpRevision: 0, skipHashCheck: true }, suffix);
  await rm(keylessSnapshot);
  const readRaftState = async () => {
    const { consistentIndex, term, confState, members } = (await readRestoredData(partialDir, initialCluster)).summary;
    return JSON.stringify({ consistentIndex, term, confState, members });
  };
  const expected = await readRaftState();
  await applyPatch(snapshot, join(partialDir, 'member/snap/db'), patch);
  const actual = await readRaftState();
  if (actual !== expected) throw new Error(`the patched database has ${actual}, but its log expects ${expected}`);
}

async function restore(options: DataDirBuildOptions, suffix: string): Promise<void> {
  const { tool, snapshot, targetDir, targetWalDir } = options;
  const partialDirs = {
    targetDir: `${targetDir}${suffix}`,
    targetWalDir: targetWalDir === undefined ? undefined : `${targetWalDir}${suffix}`,
  };
  await mkdir(dirname(targetDir), { recursive: true, mode: 0o700 });
  const why = await (tool.program === 'built-in'
    ? runBuiltInRestore({ ...options, ...partialDirs, etcdVersion: tool.version }).then(() => undefined, messageOf)
    : restoreWithTool({ ...options, ...partialDirs }));
  if (why === undefined) return;
  throw new Failure({
    reason: 'restore-failed',
    what: `${nameOfTool(tool)} cannot build a data directory from ${snapshot}`,
    why,
    next: advise`on the node: $ kubectl-etcd snapshot verify ${snapshot}; check the free space: $ df ${dirname(targetDir)}`,
  });
}

/** @returns undefined on success, otherwise the reason for the failure. */
async function restoreWithTool(options: DataDirBuildOptions): Promise<string | undefined> {
  const { tool, snapshot, targetDir, targetWalDir, name, initialCluster, token, peerUrls, onProgress, signal } =
    options;
  const { bumpRevision = 0, skipHashCheck = false } = options;
  const totalBytes = (await stat(snapshot)).size;
  const argv = [
    ...tool.argvPrefix,
    tool.path,
    'snapshot',
    'restore',
    snapshot,
    `--data-dir=${targetDir}`,
    ...(targetWalDir === undefined ? [] : [`--wal-dir=${targetWalDir}`]),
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
    databasePath: join(targetDir, 'member/snap/db'),
    onBytes: (bytes) => onProgress?.(Math.min(bytes, totalBytes), totalBytes),
    signal,
  });
}

/**
 * Checks that the new data includes the expected member and has the expected revision.
 * @returns the member that this directory is for.
 */
function checkNewData(
  { members, summary }: RestoredData,
  expected: {
    readonly name: string;
    readonly snapshot: string;
    readonly snapshotRevision: number;
    readonly bumpRevision: number;
  },
): RaftMember {
  const { name, snapshot, snapshotRevision, bumpRevision } = expected;
  const ownMember = members.find((member) => member.name === name);
  if (ownMember === undefined) {
    throw new Error(`the new directory has no member ${name}, but ${members.map((member) => member.name).join(', ')}`);
  }
  const minRevision = snapshotRevision + bumpRevision;
  const compactRevision = summary.scheduledCompactRevision ?? 0;
  if (summary.revision >= minRevision && (bumpRevision === 0 || compactRevision >= minRevision)) return ownMember;
  throw new Failure({
    reason: 'revision-not-bumped',
    what: `the data built from ${snapshot} is not ${bumpRevision} revisions ahead of it`,
    why: `its revision is ${summary.revision}, compacted up to ${compactRevision}, and both should be at least ${minRevision}, or clients that watch etcd would not notice the restore`,
    next: `restore with a tool that supports --bump-revision: etcdutl 3.5.10, etcdctl 3.4.27 or newer`,
  });
}

/** Guards a deletion: the name must contain `kubectl-etcd`, so that a wrong path can't destroy a member's data. */
function assertOwnDirectory(path: string): void {
  if (!basename(path).includes('kubectl-etcd')) throw new Error(`${path} does not belong to kubectl-etcd`);
}

/** Deletes the built directories and any partial ones. */
export async function removeBuiltDataDirs(directories: readonly string[]): Promise<void> {
  for (const directory of directories) {
    const partialNames = (await readdir(dirname(directory)).catch(() => [])).filter((name) =>
      name.startsWith(`${basename(directory)}${partSuffix}`),
    );
    for (const name of [basename(directory), ...partialNames]) {
      await rm(join(dirname(directory), name), { recursive: true, force: true });
    }
  }
}

const pollIntervalMs = 100;
const maxOutputLength = 16 * 1024;

interface RestoreToolOptions {
  readonly argv: readonly string[];
  /** The database file that the tool writes. */
  readonly databasePath: string;
  /** Called with the database's current size. */
  readonly onBytes: (bytes: number) => void;
  readonly signal: AbortSignal | undefined;
}

/**
 * Runs the tool at low priority. Flushes its output regularly, so that the running etcd's fsyncs don't queue behind a
 * large backlog. Aborting kills the tool.
 * @returns undefined on success, otherwise the reason for the failure.
 */
async function runRestoreTool({
  argv,
  databasePath,
  onBytes,
  signal,
}: RestoreToolOptions): Promise<string | undefined> {
  const [program = '', ...args] = argv;
  const child = spawn(program, args, { env: toolEnvironment, stdio: ['ignore', 'pipe', 'pipe'] });
  // Attach an error handler before using the pipes. If file descriptors have run out, the child has no pipes and the
  // lines below throw, which would leave the 'error' event unhandled.
  child.on('error', () => undefined);
  let output = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (text: string) => (output = (output + text).slice(-maxOutputLength)));
  }
  const exitPromise = new Promise<string | undefined>((resolve) => {
    child.once('error', (error) => resolve(messageOf(error)));
    child.once('close', (code, killedBy) => {
      if (code === 0) resolve(undefined);
      else if (killedBy !== null) resolve(`it was killed by ${killedBy}${killedBy === 'SIGKILL' ? oomHint : ''}`);
      else resolve(failureReasonFromOutput(output) ?? `it exited with code ${code}`);
    });
  });
  const kill = () => void child.kill('SIGKILL');
  signal?.addEventListener('abort', kill);
  if (signal?.aborted === true) kill();
  try {
    const watchController = new AbortController();
    const watcher = superviseTool({ pid: child.pid, databasePath, onBytes, signal: watchController.signal, kill });
    void exitPromise.then(() => watchController.abort());
    // If the watcher fails, wait for the tool to exit before throwing.
    await Promise.allSettled([exitPromise, watcher]);
    await watcher;
    return await exitPromise;
  } finally {
    signal?.removeEventListener('abort', kill);
  }
}

const oomHint = ', possibly because memory ran out: check dmesg on the node';

async function superviseTool({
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
  let databaseFile: FileHandle | undefined;
  try {
    while (!signal.aborted) {
      await lowerPriority(pid);
      // The file may not exist yet, or may be gone already. Try again on the next round.
      databaseFile ??= await open(databasePath, 'r').catch(() => undefined);
      if (databaseFile !== undefined) {
        await databaseFile.datasync();
        onBytes((await databaseFile.stat()).size);
      }
      await sleep(pollIntervalMs, undefined, { signal }).catch(() => undefined);
    }
  } catch (error) {
    kill();
    throw error;
  } finally {
    await databaseFile?.close();
  }
}
