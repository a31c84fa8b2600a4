import { lstat, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { readFileSummary } from '../../core/data/database/summary.ts';
import { advise, refusalFailure, type Failure, systemErrorCode } from '../../core/base/errors/failure.ts';
import type { EtcdSetup } from '../../core/base/protocol/messages.ts';
import type { WalEndState } from '../../core/data/wal/log-end.ts';
import { summarizeWal } from '../../core/data/wal/outline.ts';
import type { WalFolder } from '../../core/data/wal/read-wal.ts';
import { sortedSegments } from '../../core/data/wal/segments.ts';
import type { TlsFiles } from '../config-files/options.ts';
import { fetchPeerMembership, peerCredentials } from '../etcd/ask-peer.ts';
import { listDirectory } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { snapServiceOf } from '../runtime/snap.ts';
import {
  blockEtcdStart,
  isStartBlocked,
  isStartBlockOverridden,
  readBlockedMember,
  unblockEtcdStart,
  quarantineEmptyMemberData,
} from './block-start.ts';
import { mountPointOf, findMissingMount } from './data-location.ts';
import { deleteLastKnownMember, type LastKnownMember } from './known-member.ts';
import type { DataGuardDependencies } from './dependencies.ts';

/**
 * How long to delay an etcd that is configured to start a new cluster: just enough for a booting node's network to come
 * up.
 */
const newClusterDelayMs = 30_000;

interface DetectedMember {
  readonly etcd: EtcdSetup;
  readonly tls: TlsFiles | undefined;
}
interface WalState {
  readonly log: WalFolder;
  readonly walEnd: WalEndState | undefined;
}

/** Keeps etcd from starting when its data is gone, for as long as the other members still list it as a member. */
export class EmptyDataGuard {
  readonly #dependencies: DataGuardDependencies;
  #startBlock: { readonly sinceMs: number; readonly failure: Failure } | undefined;
  /** True while the data has disappeared and etcd may be about to start. */
  isWatching = false;

  constructor(dependencies: DataGuardDependencies) {
    this.#dependencies = dependencies;
  }

  keptStopped(): Failure | undefined {
    return this.#startBlock?.failure;
  }

  /**
   * Blocks or unblocks etcd's start, depending on whether its data is gone.
   * @returns true if the node has no member data for the caller to record.
   */
  async inspect(
    member: DetectedMember,
    storedMember: LastKnownMember | undefined,
    { log, walEnd }: WalState,
  ): Promise<boolean> {
    const dataDir = await this.#dependencies.root.localPath(member.etcd.dataDir);
    const isBlocked = await isStartBlocked(dataDir);
    const knownMember = storedMember ?? (isBlocked ? await readBlockedMember(dataDir) : undefined);
    const isDataGone = isBlocked || walEnd === undefined || walEnd.last.index === 0;
    if (!isDataGone || knownMember === undefined) {
      this.isWatching = false;
      this.#startBlock = undefined;
      // Lift any block: without a record of the member, we have no peers to ask whether it is still in the cluster.
      if (isBlocked) await unblockEtcdStart(dataDir);
      return isDataGone;
    }
    if (await isStartBlockOverridden(dataDir)) {
      await deleteLastKnownMember(this.#dependencies.stateDirectory);
      return true;
    }
    this.isWatching = !isBlocked;
    if (
      isBlocked ||
      ((await this.#mayBlock(member, knownMember, { log, walEnd })) &&
        (await blockEtcdStart(dataDir, knownMember, this.#dependencies.node)))
    ) {
      await this.#unblockIfSafe(member, knownMember, dataDir);
    }
    return true;
  }

  /**
   * Blocking is allowed only if etcd isn't running, still uses the remembered data directory, and isn't managed by a
   * distribution.
   */
  async #mayBlock({ etcd }: DetectedMember, knownMember: LastKnownMember, { log, walEnd }: WalState): Promise<boolean> {
    const { dataDir, walDir, managedBy, host } = etcd;
    if (knownMember.dataDir !== dataDir || knownMember.walDir !== walDir) return false;
    if (snapServiceOf(etcd.source) !== undefined) return false;
    if (managedBy !== undefined || !['static-pod', 'systemd', 'process'].includes(host)) return false;
    if (!['exited', 'created', 'absent'].includes((await this.#dependencies.etcd.process()).state)) return false;
    const localDataDir = await this.#dependencies.root.localPath(dataDir);
    if ((await lstat(join(localDataDir, 'member')).catch(() => undefined)) === undefined) {
      return sortedSegments(log.files).length === 0;
    }
    // A `member` folder exists, but it may hold no data: etcd may have created it during a start in which it failed to
    // join or was rejected. We still block in that case, because etcd may be about to restart.
    const isSameMember =
      walEnd === undefined || (walEnd.memberId === knownMember.memberId && walEnd.clusterId === knownMember.clusterId);
    if (walDir !== undefined || !isSameMember || !(await isUnusedMemberFolder(join(localDataDir, 'member'), log))) {
      return false;
    }
    await quarantineEmptyMemberData(localDataDir);
    return true;
  }

  /** Keeps etcd blocked while the other members still list this member, or while we can't tell whether they do. */
  async #unblockIfSafe({ etcd, tls }: DetectedMember, knownMember: LastKnownMember, dataDir: string): Promise<void> {
    const { root, stateDirectory, log } = this.#dependencies;
    const sinceMs = this.#startBlock?.sinceMs ?? performance.now();
    if (this.#startBlock === undefined) log(`the data in ${etcd.dataDir} is gone: the agent keeps etcd from starting`);
    this.#startBlock = { sinceMs, failure: await this.#dataGoneFailure(etcd, knownMember) };
    const membership = await checkMembershipWithPeers(knownMember, { tls, root });
    const shouldWait = etcd.initial?.state === 'existing' || performance.now() - sinceMs < newClusterDelayMs;
    // If the data's disk is only unmounted, the data still exists. Keep etcd blocked, or it would start a new cluster
    // on the root disk and hide the problem.
    const isUnmounted = (await findMissingMount(knownMember, root)) !== undefined;
    if (
      membership === 'yes' ||
      (membership === 'unknown' && (isUnmounted || (shouldWait && knownMember.otherPeerUrls.length > 0)))
    ) {
      return;
    }
    log(
      membership === 'no'
        ? `${knownMember.memberId} has left the cluster: etcd may start`
        : 'no other node knows it: etcd may start',
    );
    await deleteLastKnownMember(stateDirectory);
    await unblockEtcdStart(dataDir);
    this.#startBlock = undefined;
  }

  async #dataGoneFailure({ dataDir }: EtcdSetup, { mountPoint }: LastKnownMember): Promise<Failure> {
    const { node, root } = this.#dependencies;
    const isMounted = (await mountPointOf(dataDir, root)) === mountPoint;
    return refusalFailure({
      reason: 'data-gone',
      what: `etcd is kept from starting: its data in ${dataDir} is gone, and starting without it could make the cluster lose writes`,
      node,
      ...(isMounted
        ? { next: advise`$ kubectl etcd member rejoin ${node}` }
        : {
            why: `the file system that was mounted at ${mountPoint} is missing`,
            next: advise`on the node: $ mount ${mountPoint}; etcd then starts by itself; if the disk is lost: $ kubectl etcd member rejoin ${node}`,
          }),
    });
  }
}

const requestTimeoutMs = 2_000;

/**
 * Whether the other members still list this node's member. Asks at their peer URLs, which answer even without a quorum.
 */
async function checkMembershipWithPeers(
  knownMember: Pick<LastKnownMember, 'memberId' | 'clusterId' | 'otherPeerUrls'>,
  { tls, root }: { readonly tls: TlsFiles | undefined; readonly root: HostFilesystem },
): Promise<'yes' | 'no' | 'unknown'> {
  const credentials = await peerCredentials(tls, root).catch(() => undefined);
  if (credentials === undefined) return 'unknown';
  const results = await Promise.all(
    knownMember.otherPeerUrls.map((url) =>
      fetchPeerMembership(url, credentials, requestTimeoutMs).catch(() => undefined),
    ),
  );
  const replies = results.filter((reply) => reply !== undefined);
  // Ignore a peer that lists only itself: it may have lost its data and started a new cluster with the old ID.
  const credibleReplies = replies.filter(({ members }) => members.length > 1 || knownMember.otherPeerUrls.length === 1);
  if (credibleReplies.length === 0) return 'unknown';
  const ownClusterReplies = credibleReplies.filter(({ clusterId }) => clusterId === knownMember.clusterId);
  return ownClusterReplies.length > 0 &&
    ownClusterReplies.every(({ members }) => members.some(({ id }) => id === knownMember.memberId))
    ? 'yes'
    : 'no';
}

/**
 * A database above this size is assumed to hold data, and isn't opened. An empty database is about a tenth of this
 * size.
 */
const maxEmptyDatabaseBytes = 1024 ** 2;

/**
 * Whether a `member` folder holds only the files that etcd creates before it logs its first entry. The guard eventually
 * deletes such a folder, so any file that can't be shown to be empty counts as data.
 */
async function isUnusedMemberFolder(memberFolder: string, log: WalFolder): Promise<boolean> {
  const containsOnly = async (folder: string, expected: readonly string[]) =>
    (await listDirectory(folder)).every((file) => expected.includes(file));
  if (
    !(await containsOnly(memberFolder, ['snap', 'wal', 'wal.tmp'])) ||
    !(await containsOnly(join(memberFolder, 'snap'), ['db']))
  ) {
    return false;
  }
  return (await isDatabaseEmpty(join(memberFolder, 'snap/db'))) && (await isLogEmpty(log));
}

async function isDatabaseEmpty(file: string): Promise<boolean> {
  try {
    const { size } = await stat(file);
    if (size === 0 || size > maxEmptyDatabaseBytes) return size === 0;
    return (await readFileSummary(file)).revision === 0;
  } catch (error) {
    return systemErrorCode(error) === 'ENOENT';
  }
}

async function isLogEmpty(log: WalFolder): Promise<boolean> {
  const firstSegment = sortedSegments(log.files).find(({ sequence }) => sequence === 0);
  // etcd preallocates its next segment as 0.tmp or 1.tmp.
  if (log.files.some((file) => file !== firstSegment?.file && !/^[01]\.tmp$/.test(file))) return false;
  // Scan the whole log. If its start is damaged, a reader that stops at the damage would mistake the log for empty.
  return ((await summarizeWal(log, { appliedIndex: 0, isLive: false }))?.lastEntry.index ?? 0) === 0;
}
