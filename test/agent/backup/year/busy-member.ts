/** Stands in for an etcd that makes one write a second. Its backups hold a few bytes instead of a database. */
import { createHash } from 'node:crypto';
import { Readable } from 'node:stream';
import type { IncrementalBackupBase } from '../../../../agent/etcd/increment.ts';
import type { SnapshotStream } from '../../../../agent/etcd/snapshot.ts';
import { signManifest } from '../../../../core/seal/sign.ts';
import { manifestPath, serializeManifest, type SnapshotManifest } from '../../../../core/snapshot/manifest.ts';
import { formatBackupFileName } from '../../../../core/snapshot/store-names.ts';
import { manifestOf } from '../stored-backups.ts';
import type { CountingBucket } from './counting-bucket.ts';

const content = Buffer.alloc(512);
const checksum = createHash('sha256').update(content).digest();
const file = Buffer.concat([content, checksum]);
const sha256 = createHash('sha256').update(file).digest('hex');
const earlierWriter = '0123456789ab';
const revisionAt = (timeMs: number) => Math.floor(timeMs / 1000);

/** A full snapshot, or an increment if `before` is given. */
export function openBackup(node: string, before?: IncrementalBackupBase | string): Promise<SnapshotStream> {
  const revision = revisionAt(Date.now());
  const summary = { revision, consistentIndex: revision, term: 2 };
  const increment =
    typeof before === 'object'
      ? { from: before.manifest.revision, after: { name: before.name, sha256, time: before.manifest.time } }
      : { from: revision, anew: before };
  const member = { node, etcdClusterId: 'cdf8', memberId: '8e9e', etcdVersion: '3.5.16', members: [] };
  const stream = {
    source: { ...member, dbSizeBytes: file.length, confirmedRevision: revision },
    bytes: Readable.from([file]),
    end: () => ({ lengthBytes: file.length, sha256: checksum.toString('hex') }),
    verdict: () => ({ summary }),
    ...(before !== undefined && { increment: { facts: { increment }, summary, sizeBytes: file.length } }),
  };
  return Promise.resolve(stream as unknown as SnapshotStream);
}

/** The writer of the backups that `putBackup` stores, with the number of its last backup until that time. */
export function writersUntil(timeMs: number): Record<string, number> {
  return { [earlierWriter]: revisionAt(timeMs) + 1 };
}

/** Stores the backup that schedule `main` would have taken at that time, without running an agent. */
export function putBackup(
  bucket: CountingBucket,
  { timeMs, previousMs }: { readonly timeMs: number; readonly previousMs?: number },
  signer: Parameters<typeof signManifest>[1],
): void {
  const nameAt = (atMs: number, kind: 'db' | 'inc') =>
    formatBackupFileName({ cluster: 'prod-main', time: new Date(atMs), kind, suffix: '' });
  const name = nameAt(timeMs, previousMs === undefined ? 'db' : 'inc');
  const modifiedAt = new Date(timeMs);
  const manifest = (): SnapshotManifest => {
    const [time, revision] = [modifiedAt.toISOString(), revisionAt(timeMs)];
    const number = revision + (previousMs === undefined ? 0 : 1);
    return manifestOf(name, {
      lineage: { timeline: 1, writer: earlierWriter, number, position: number, ancestors: { [earlierWriter]: number } },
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
