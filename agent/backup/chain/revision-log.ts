/** Notes etcd's revision twice a second, so that increments can say when each revision was reached. */
import { constants, mkdir, open, type FileHandle } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { backupApi } from '../../../core/api/routes/backups.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import {
  computeMarks,
  encodeMarks,
  markIntervalMs,
  samplesOf,
  spanAfter,
  type RevisionSample,
} from '../../../core/data/snapshot/increment/marks.ts';
import type { RevisionMarks, SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import type { InstallationClient } from '../../access/installation.ts';
import { localOrRemoteMemberEndpoint, type LocalEtcdAccessor } from '../../setups/local-etcd.ts';
import { backupRecordsFolder } from '../records.ts';
import { sleepFor } from '../schedule/pause-until.ts';

/** Reads start this long before each mark, because only a reply that arrives before the mark counts for it. */
const leadMs = 150;
/** If no quorum has confirmed the read by then, the member's own revision is noted meanwhile. */
const patienceMs = 50;
const readTimeoutMs = 5_000;
const peerTimeoutMs = 2_500;
/** How often to look for a new way to a member that doesn't confirm reads. */
const recheckMs = 5_000;
/** A confirmed and an unconfirmed sample for each mark of 17 minutes. */
const slotCount = 4_096;
const slotBytes = 3 * Float64Array.BYTES_PER_ELEMENT;

interface RevisionLogDependencies {
  readonly node: string;
  readonly stateDirectory: string;
  readonly etcd: LocalEtcdAccessor;
  readonly installation: Pick<InstallationClient, 'nodes' | 'ask'>;
}

/**
 * Keeps the samples in a ring of fixed size, with a copy in a file so that they survive a restart. The file is never
 * synced, because etcd may share the disk, and errors are ignored: the other agents have samples too.
 */
export class RevisionLog {
  readonly #dependencies: RevisionLogDependencies;
  readonly #slots = Buffer.alloc(slotCount * slotBytes);
  #file: FileHandle | undefined;
  #isWriting = false;

  constructor(dependencies: RevisionLogDependencies) {
    this.#dependencies = dependencies;
  }

  /** Takes samples whenever `isNeeded`, until `signal`. Never fails. */
  async run(isNeeded: () => boolean, signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      try {
        if (isNeeded()) await this.#sampleWhileConfirmed(isNeeded, signal);
        else await sleepFor(markIntervalMs * 2, signal);
      } catch {
        // This node's etcd can't be found. Taking an increment reports that.
        await sleepFor(recheckMs, signal).catch(() => undefined);
      }
    }
    await this.#file?.close().catch(() => undefined);
  }

  /** The samples of the last `ageMs`, oldest first. */
  recent(ageMs: number): RevisionSample[] {
    const nowMs = Date.now();
    return Array.from({ length: slotCount }, (_, slot): RevisionSample => {
      const field = (index: number) => this.#slots.readDoubleLE(slot * slotBytes + 8 * index);
      return { revision: field(0), reachedMs: field(1), ...(field(2) > 0 && { currentMs: field(2) }) };
    })
      .filter(({ revision, reachedMs }) => Number.isSafeInteger(revision) && revision > 0 && reachedMs <= nowMs)
      .filter(({ reachedMs }) => reachedMs >= nowMs - ageMs)
      .sort((a, b) => a.reachedMs - b.reachedMs);
  }

  /**
   * The marks of a new increment, by this node's clock. What this agent has missed comes from the other agents, or
   * from the increments that the new one replaces. Never fails.
   * @param end the increment's last revision, and the time by which it had been read.
   */
  async marksAfter(
    predecessor: SnapshotManifest,
    end: { readonly revision: number; readonly timeMs: number },
    replacedIncrements: readonly SnapshotManifest[],
    signal: AbortSignal,
  ): Promise<RevisionMarks> {
    const ownSamples = this.recent(Infinity);
    const span = spanAfter(predecessor, end);
    const ownMarks = computeMarks(span, [ownSamples]);
    if (ownMarks.every(({ isConfirmed }) => isConfirmed)) return encodeMarks(span, ownMarks);
    const { node, installation } = this.#dependencies;
    const peers = installation.nodes().filter((name) => name !== node);
    const peerSamples = await Promise.all(peers.map((peer) => this.#samplesOfPeer(peer, span.fromMs, signal)));
    return encodeMarks(span, computeMarks(span, [ownSamples, ...peerSamples, ...replacedIncrements.map(samplesOf)]));
  }

  /** Another agent's samples, converted to this node's clock. Empty if the agent doesn't answer. */
  async #samplesOfPeer(peer: string, sinceMs: number, signal: AbortSignal): Promise<RevisionSample[]> {
    const sentMs = Date.now();
    const request = backupApi.revisions.request({ query: { ageMs: Math.max(0, sentMs - sinceMs) + recheckMs } });
    using deadline = new Deadline(peerTimeoutMs, signal);
    const reply = await this.#dependencies.installation.ask(peer, request, deadline.signal).catch(() => undefined);
    if (reply === undefined) return [];
    // The peer read its clock during the request. Correct only a difference that the request's duration can't explain.
    const offsetMs = Math.min(Math.max(reply.nowMs, sentMs), Date.now()) - reply.nowMs;
    // A member that never found its quorum again may have been left out of a recovery, which reuses its revisions.
    const count = reply.samples.findLastIndex(({ currentMs }) => currentMs !== undefined) + 1;
    return reply.samples
      .slice(0, count)
      .map(({ revision, reachedMs, currentMs }) => ({
        revision,
        reachedMs: reachedMs + offsetMs,
        ...(currentMs !== undefined && { currentMs: currentMs + offsetMs }),
      }));
  }

  /** Returns once the member has confirmed nothing for a while, since its address or certificates may have changed. */
  async #sampleWhileConfirmed(isNeeded: () => boolean, signal: AbortSignal): Promise<void> {
    await this.#openFile().catch(() => undefined);
    using client = new MemberClient(await localOrRemoteMemberEndpoint(this.#dependencies.etcd));
    let confirmedAtMs = performance.now();
    const readConfirmed = withoutOverlap(async () => {
      const currentMs = Date.now();
      const read = await client.confirmRead(readTimeoutMs);
      if (!('revision' in read)) return;
      confirmedAtMs = performance.now();
      this.#add({ revision: read.revision, reachedMs: Date.now(), currentMs });
    });
    // During an election, this is the only way to see the last writes before it.
    const readUnconfirmed = withoutOverlap(async () => {
      const { header } = await client.status(readTimeoutMs);
      this.#add({ revision: header.revision, reachedMs: Date.now() });
    });
    while (isNeeded() && performance.now() - confirmedAtMs < recheckMs) {
      await sleepFor(markIntervalMs - ((Date.now() + leadMs) % markIntervalMs), signal);
      const startedMs = performance.now();
      readConfirmed();
      await sleepFor(patienceMs, signal);
      if (confirmedAtMs < startedMs) readUnconfirmed();
    }
  }

  async #openFile(): Promise<void> {
    if (this.#file !== undefined) return;
    const path = join(this.#dependencies.stateDirectory, backupRecordsFolder, 'revisions');
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    const isEmpty = this.recent(Infinity).length === 0;
    this.#file = await open(path, constants.O_RDWR | constants.O_CREAT, 0o600);
    if (isEmpty) await this.#file.read(this.#slots, 0, this.#slots.length, 0);
  }

  #add({ revision, reachedMs, currentMs }: RevisionSample): void {
    const slot = (2 * Math.floor(reachedMs / markIntervalMs) + (currentMs === undefined ? 1 : 0)) % slotCount;
    const offset = slot * slotBytes;
    [revision, reachedMs, currentMs ?? 0].forEach((value, index) =>
      this.#slots.writeDoubleLE(value, offset + 8 * index),
    );
    // Don't pile up writes on a disk that hangs.
    if (this.#file === undefined || this.#isWriting) return;
    this.#isWriting = true;
    void this.#file
      .write(this.#slots, offset, slotBytes, offset)
      .catch(() => undefined)
      .finally(() => (this.#isWriting = false));
  }
}

/** Returns a function that starts `read` unless it is still running. A failed read just leaves no sample. */
function withoutOverlap(read: () => Promise<void>): () => void {
  let isRunning = false;
  return () => {
    if (isRunning) return;
    isRunning = true;
    void read()
      .catch(() => undefined)
      .finally(() => (isRunning = false));
  };
}
