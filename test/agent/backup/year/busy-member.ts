/** Stands in for an etcd that makes one write a second. Its backups hold a few bytes that say whose data they are. */
import { createHash, hash } from 'node:crypto';
import type { SnapshotStream } from '../../../../core/cluster/etcd/snapshot.ts';
import { signManifest } from '../../../../core/backups/seal/sign.ts';
import {
  manifestPath,
  serializeManifest,
  type SnapshotManifest,
  type NamedBackup,
} from '../../../../core/data/snapshot/manifest.ts';
import { formatBackupFileName } from '../../../../core/data/snapshot/store-names.ts';
import { manifestOf } from '../stored-backups.ts';
import type { CountingBucket } from './counting-bucket.ts';
import { minuteMs, startMs } from './simulated-time.ts';

/** Every backup contains this text. */
export const secret = 'the password of the database';
export const etcdVersion = '3.5.16';
/** API servers compact every five minutes, so etcd has between five and ten minutes of history. */
const historyRevisions = (8 * minuteMs) / 1000;
const revisionAt = (timeMs: number) => Math.floor(timeMs / 1000);

/** What a backup holds. */
export interface Content {
  readonly data: EtcdData;
  readonly revision: number;
  /** The true time of its last write. */
  readonly writtenMs: number;
  readonly keys: number;
  /** An increment holds the writes after this revision. */
  readonly from?: number | undefined;
}

/** One line of writes. A clone, a restore and a reset each begin a new line. */
export class EtcdData {
  readonly id: string;
  readonly uid: string;
  readonly etcdClusterId: string;
  /** The data that this line began with. */
  readonly parent: Content | undefined;
  keys: number;
  readonly #first: { readonly timeMs: number; readonly revision: number; readonly raftIndex: number };

  constructor(
    facts: Pick<EtcdData, 'id' | 'uid' | 'etcdClusterId'> & { readonly parent?: Content },
    first = { timeMs: 0, revision: 0, raftIndex: 0 },
  ) {
    ({ id: this.id, uid: this.uid, etcdClusterId: this.etcdClusterId, parent: this.parent } = facts);
    this.#first = first;
    this.keys = facts.parent?.keys ?? 1_000_000;
  }

  at(writtenMs: number): Content {
    const revision = this.#first.revision + revisionAt(writtenMs - this.#first.timeMs);
    return { data: this, writtenMs, revision, keys: this.keys };
  }

  raftIndexOf(revision: number): number {
    return this.#first.raftIndex + revision - this.#first.revision;
  }

  /** The line that made the write with this revision. */
  authorOf(revision: number): EtcdData {
    return this.parent !== undefined && revision <= this.parent.revision ? this.parent.data.authorOf(revision) : this;
  }

  /** Whether this line has every write that the content has. */
  includes({ data, revision }: Content): boolean {
    return this.authorOf(revision) === data.authorOf(revision);
  }
}

/** The bytes of a backup: like etcd's, they end with their checksum. */
export function fileOf({ data, revision, keys, from }: Content): Buffer {
  const content = Buffer.alloc(512);
  content.write(JSON.stringify({ secret, data: data.id, revision, keys, from }));
  return Buffer.concat([content, createHash('sha256').update(content).digest()]);
}

/** A full snapshot, or an increment if `before` is given. */
export function openBackup(
  { node, isConfirmed, now }: { readonly node: string; readonly isConfirmed: boolean; readonly now: Content },
  before?: NamedBackup | string,
): { readonly content: Content; readonly stream: SnapshotStream } {
  const { data, revision } = now;
  const increment = before === undefined ? undefined : incrementAfter(before, now);
  const content = { ...now, from: increment?.from };
  const bytes = fileOf(content);
  const summary = { revision, consistentIndex: data.raftIndexOf(revision), term: 2 };
  const fingerprint = { lastRecord: fingerprintOf(data, revision) };
  const member = { node, etcdClusterId: data.etcdClusterId, memberId: '8e9e', etcdVersion, members: [] };
  const stream = {
    source: { ...member, dbSizeBytes: bytes.length, confirmedRevision: isConfirmed ? revision : undefined },
    bytes: [bytes],
    end: () => ({ lengthBytes: bytes.length, sha256: bytes.subarray(-32).toString('hex') }),
    verdict: () => ({ summary, unleased: { keys: now.keys, bytes: 100 * now.keys } }),
    fingerprint: () => fingerprint,
    ...(increment && {
      increment: { facts: { increment, ...fingerprint }, readAt: new Date(), summary, sizeBytes: bytes.length },
    }),
  };
  return { content, stream: stream as unknown as SnapshotStream };
}

/** Whether the member can show that it has the writes that a backup ends with. */
export function hasDataOf(now: Content, manifest: SnapshotManifest): boolean {
  return 'after' in incrementAfter({ name: '', manifest }, now);
}

/** Decides as agent/etcd/increment.ts does with a real database. */
function incrementAfter(before: NamedBackup | string, { data, revision }: Content) {
  if (typeof before === 'string') return { from: revision, anew: before };
  const { revision: from, lastRecord = fingerprintOf(data, from), cluster, sha256, time, lineage } = before.manifest;
  const isSame = cluster.etcdClusterId === data.etcdClusterId && lastRecord === fingerprintOf(data, from);
  if (!isSame || from > revision) return { from: revision, anew: 'etcd was restored' };
  if (revision - from > historyRevisions) return { from: revision, anew: 'etcd has compacted its history' };
  return { from, after: { name: before.name, sha256, time, ...(lineage && { number: lineage.number }) } };
}

function fingerprintOf(data: EtcdData, revision: number): string {
  return hash('sha256', `${data.authorOf(revision).id} ${revision}`).slice(0, 4);
}

export const firstData = new EtcdData({ id: 'prod', uid: 'uid-1', etcdClusterId: 'cdf8' });
const file = fileOf(firstData.at(0));
const sha256 = hash('sha256', file);
const earlierWriter = '0123456789ab';
/** Leaves two numbers for every five minutes of the simulation: a full backup's, and an increment's. */
const numberAt = (timeMs: number) => 2 * Math.floor((timeMs - startMs) / 300_000);

/** The writer of the backups that `putBackup` stores, with the number of its last backup until that time. */
export function writersUntil(timeMs: number): Record<string, number> {
  return { [earlierWriter]: numberAt(timeMs) + 1 };
}

interface SkippedBackup {
  readonly timeMs: number;
  /** Set for an increment. */
  readonly previousMs?: number;
  /** The writers of the backups before it. Without them, the store would have two histories. */
  readonly earlier?: Readonly<Record<string, number>> | undefined;
}

/** Stores the backup that schedule `main` would have taken at that time, without running an agent. */
export function putBackup(
  bucket: CountingBucket,
  { timeMs, previousMs, earlier }: SkippedBackup,
  signer: Parameters<typeof signManifest>[1],
): void {
  const nameAt = (atMs: number, kind: 'db' | 'inc') =>
    formatBackupFileName({ cluster: 'prod-main', time: new Date(atMs), kind, suffix: '' });
  const name = nameAt(timeMs, previousMs === undefined ? 'db' : 'inc');
  const modifiedAt = new Date(timeMs);
  const manifest = (): SnapshotManifest => {
    const [time, revision] = [modifiedAt.toISOString(), revisionAt(timeMs)];
    const number = numberAt(timeMs) + (previousMs === undefined ? 0 : 1);
    const ancestors = { ...earlier, [earlierWriter]: number };
    return manifestOf(name, {
      lineage: { timeline: 1, writer: earlierWriter, number, position: number, ancestors },
      sha256,
      time,
      revision,
      raftIndex: revision,
      schedule: { name: 'main', tick: time },
      stored: { name, sizeBytes: file.length, sha256, compress: 'none', encryptTo: [] },
      verified: { at: time, how: 'store-checksum' },
      ...(previousMs !== undefined && {
        format: 'kubectl-etcd.increment/v1',
        increment: {
          from: revisionAt(previousMs),
          after: { name: nameAt(previousMs, 'inc'), sha256, time: new Date(previousMs).toISOString() },
        },
      }),
    });
  };
  bucket.put({ name, sizeBytes: file.length, modifiedAt, content: wholeFile });
  const signed = () => Buffer.from(serializeManifest(signManifest(manifest(), signer)));
  bucket.put({ name: manifestPath(name), sizeBytes: 2_000, modifiedAt, content: signed });
}

function wholeFile(): Buffer {
  return file;
}
