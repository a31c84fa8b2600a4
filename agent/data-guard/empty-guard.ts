import { lstat } from 'node:fs/promises';
import { join } from 'node:path';
import { advise, refusalFailure, type Failure } from '../../core/failure.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import type { WalEndState } from '../../core/wal/log-end.ts';
import type { WalFolder } from '../../core/wal/read-wal.ts';
import { sortedSegments } from '../../core/wal/segments.ts';
import type { TlsFiles } from '../config-files/options.ts';
import { snapServiceOf } from '../runtime/snap.ts';
import {
  blockEtcdStart,
  isStartBlocked,
  isStartBlockOverridden,
  readBlockedMember,
  unblockEtcdStart,
  quarantineEmptyMemberData,
} from './block-start.ts';
import { mountPointOf, findMissingMount } from './data-place.ts';
import { deleteLastKnownMember, type LastKnownMember } from './known-member.ts';
import type { DataGuardDependencies } from './memory-parts.ts';
import { checkMembershipWithPeers } from './still-listed.ts';
import { isUnusedMemberFolder } from './unused-member.ts';

/**
 * How long to delay an etcd that is configured to start a new cluster: just enough for a booting node's network to come
 * up.
 */
const founderWaitsMs = 30_000;

interface Found {
  readonly etcd: EtcdSetup;
  readonly tls: TlsFiles | undefined;
}
interface Log {
  readonly log: WalFolder;
  readonly now: WalEndState | undefined;
}

/** Keeps etcd from starting when its data is gone, for as long as the other members still list it as a member. */
export class EmptyDataGuard {
  readonly #parts: DataGuardDependencies;
  #held: { readonly sinceMs: number; readonly failure: Failure } | undefined;
  /** True while the data has disappeared and etcd may be about to start. */
  isWatching = false;

  constructor(parts: DataGuardDependencies) {
    this.#parts = parts;
  }

  keptStopped(): Failure | undefined {
    return this.#held?.failure;
  }

  /** @returns true if the node has no member data to remember. */
  async inspect(found: Found, remembered: LastKnownMember | undefined, { log, now }: Log): Promise<boolean> {
    const dataDir = await this.#parts.root.here(found.etcd.dataDir);
    const isHeld = await isStartBlocked(dataDir);
    const known = remembered ?? (isHeld ? await readBlockedMember(dataDir) : undefined);
    const isGone = isHeld || now === undefined || now.last.index === 0;
    if (!isGone || known === undefined) {
      this.isWatching = false;
      this.#held = undefined;
      // Without a record of the member, there are no peers to ask.
      if (isHeld) await unblockEtcdStart(dataDir);
      return isGone;
    }
    if (await isStartBlockOverridden(dataDir)) {
      await deleteLastKnownMember(this.#parts.stateDirectory);
      return true;
    }
    this.isWatching = !isHeld;
    if (
      isHeld ||
      ((await this.#mayHold(found, known, { log, now })) && (await blockEtcdStart(dataDir, known, this.#parts.node)))
    )
      await this.#reconsider(found, known, dataDir);
    return true;
  }

  /**
   * Blocking is allowed only if etcd isn't running, still uses the remembered data directory, and isn't managed by a
   * distribution.
   */
  async #mayHold({ etcd }: Found, known: LastKnownMember, { log, now }: Log): Promise<boolean> {
    const { dataDir, walDir, managedBy, host } = etcd;
    if (known.dataDir !== dataDir || known.walDir !== walDir) return false;
    if (snapServiceOf(etcd.source) !== undefined) return false;
    if (managedBy !== undefined || !['static-pod', 'systemd', 'process'].includes(host)) return false;
    if (!['exited', 'created', 'absent'].includes((await this.#parts.etcd.process()).state)) return false;
    const here = await this.#parts.root.here(dataDir);
    if ((await lstat(join(here, 'member')).catch(() => undefined)) === undefined)
      return sortedSegments(log.files).length === 0;
    // etcd may have created these files in a start that then failed to join or was rejected, and may be about to
    // restart.
    const isOurs = now === undefined || (now.memberId === known.memberId && now.clusterId === known.clusterId);
    if (walDir !== undefined || !isOurs || !(await isUnusedMemberFolder(join(here, 'member'), log))) return false;
    await quarantineEmptyMemberData(here);
    return true;
  }

  /** Keeps etcd blocked while the other members still list this member, or while we can't tell whether they do. */
  async #reconsider({ etcd, tls }: Found, known: LastKnownMember, dataDir: string): Promise<void> {
    const { root, stateDirectory, say } = this.#parts;
    const sinceMs = this.#held?.sinceMs ?? performance.now();
    if (this.#held === undefined) say(`the data in ${etcd.dataDir} is gone: the agent keeps etcd from starting`);
    this.#held = { sinceMs, failure: await this.#why(etcd, known) };
    const listed = await checkMembershipWithPeers(known, { tls, root });
    const waits = etcd.initial?.state === 'existing' || performance.now() - sinceMs < founderWaitsMs;
    // The data isn't gone while its disk is only unmounted, and a new cluster on the root disk would hide that.
    const isUnmounted = (await findMissingMount(known, root)) !== undefined;
    if (listed === 'yes' || (listed === 'unknown' && (isUnmounted || (waits && known.otherPeerUrls.length > 0))))
      return;
    say(
      listed === 'no'
        ? `${known.memberId} has left the cluster: etcd may start`
        : 'no other node knows it: etcd may start',
    );
    await deleteLastKnownMember(stateDirectory);
    await unblockEtcdStart(dataDir);
    this.#held = undefined;
  }

  async #why({ dataDir }: EtcdSetup, { mountPoint }: LastKnownMember): Promise<Failure> {
    const { node, root } = this.#parts;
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
