/**
 * Fills MinIO with thousands of backups, and tells the agent that it wrote them. An agent would need an hour for that. The
 * data comes from a real etcd, and the files are sealed and signed by the product's code.
 */
import { CreateBucketCommand, PutObjectCommand, S3Client } from '@aws-sdk/client-s3';
import { randomUUID } from 'node:crypto';
import { mkdirSync, utimesSync, writeFileSync } from 'node:fs';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { publishSnapshot } from '../../core/backups/publish.ts';
import { signManifest } from '../../core/backups/seal/sign.ts';
import { inMemorySource } from '../../core/base/files/source.ts';
import type { CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import type { Database } from '../../core/data/bbolt/database.ts';
import { scanLeaves } from '../../core/data/bbolt/scan.ts';
import { openDatabase } from '../../core/data/database/open-database.ts';
import { mainRevision, revisionKey } from '../../core/data/database/revision.ts';
import { computeHistoryFingerprint } from '../../core/data/snapshot/increment/fingerprint.ts';
import {
  createIncrementalBackupStream,
  writeDatabaseInTwoPasses,
} from '../../core/data/snapshot/increment/increment.ts';
import { emptyHistory, historyFile, type BackupHead } from '../../core/data/snapshot/lineage.ts';
import {
  incrementalManifestFormat,
  manifestPath,
  parseManifest,
  serializeManifest,
  type SnapshotManifest,
} from '../../core/data/snapshot/manifest.ts';
import { formatBackupFileName } from '../../core/data/snapshot/store-names.ts';
import type { MinioServer } from '../integration/stores/minio-server.ts';
import { MemoryStore } from '../support/suites/memory-store.ts';
import { fillEtcd, keyPrefix, writeAll } from './fill.ts';
import type { LocalBench } from './local-bench.ts';
import { runTimed } from './run-timed.ts';

export const bucket = 'many';
const writer = '0123456789ab';
const [minuteMs, hourMs] = [60_000, 3_600_000];

/** A stored file, and its manifest without the fields that depend on the backup's place in a series. */
interface Backup {
  readonly manifest: SnapshotManifest;
  readonly bytes: Buffer;
}

interface SignedBackup extends Backup {
  readonly name: string;
}

/** @returns the names of the stores' folders in the bucket. */
export async function fillStores(
  bench: LocalBench,
  minio: MinioServer,
  counts: Readonly<Record<'few' | 'many' | 'increments', number>>,
): Promise<readonly string[]> {
  const empty = await seal(bench, await saveSnapshot(bench));
  const backups = await takeChain(bench, counts.increments);
  const signer = JSON.parse(await readFile(bench.cluster.accessFile, 'utf8')) as CertificateAndKey;
  const many = asSchedule(
    Array.from({ length: counts.many }, () => empty),
    hourMs,
    signer,
  );
  const chain = asSchedule(backups, 5 * minuteMs, signer);
  const stores = { few: many.slice(-counts.few), many, copied: many, full: chain.slice(0, 1), chain };
  const folder = join(bench.directory, 'stores');
  const heads: BackupHead[] = [];
  for (const [store, files] of Object.entries(stores)) {
    writeStore(join(folder, store), files, { isCopied: store === 'copied' });
    for (const { name, manifest } of files.slice(-1)) {
      const [isIncrement, number] = [manifest.increment !== undefined, manifest.lineage?.number ?? 0];
      heads.push({ store: `s3://${bucket}/${store}`, schedule: 'main', isIncrement, name, number });
    }
  }
  await upload(minio, folder);
  await rm(folder, { recursive: true });
  const history = { ...emptyHistory, writers: { [writer]: Math.max(...heads.map(({ number }) => number)) }, heads };
  const file = join(bench.cluster.member('n1').directory, 'state', historyFile);
  await bench.cluster.killAgent('n1');
  await mkdir(dirname(file), { recursive: true });
  await writeFile(file, JSON.stringify(history));
  await bench.cluster.restartAgent('n1', {}, join(dirname(bench.program), 'program/kubectl-etcd-agent'));
  return Object.keys(stores);
}

/** A full backup of about 10 MB, and one increment for each write after it. */
async function takeChain(bench: LocalBench, incrementCount: number): Promise<Backup[]> {
  const etcd = { url: bench.cluster.member('n1').clientUrl, credentials: {} };
  await fillEtcd({ etcd, filling: 'realistic', databaseBytes: 8e6 });
  const first = await saveSnapshot(bench);
  for (let number = 0; number < incrementCount; number += 1) {
    await writeAll(etcd, [{ key: `${keyPrefix}/small/${number}`, value: Buffer.from('value') }].values());
  }
  const last = await saveSnapshot(bench);
  const database = await openDatabase(inMemorySource('last', last.bytes));
  const chain = [await seal(bench, first)];
  for (let revision = first.manifest.revision + 1; revision <= last.manifest.revision; revision += 1) {
    const { bytes, keyIndex } = await createIncrementalBackupStream(await endingAt(database, revision), revision - 1);
    const manifest: SnapshotManifest = {
      ...last.manifest,
      ...(await computeHistoryFingerprint(database, { revision, compacted: 0 })),
      format: incrementalManifestFormat,
      revision,
      confirmed: { revision },
      raftIndex: last.manifest.raftIndex - (last.manifest.revision - revision),
      increment: { from: revision - 1 },
    };
    chain.push(await seal(bench, { manifest, bytes: await collect(bytes) }, keyIndex));
  }
  return chain;
}

/** A database whose only write is that revision. */
async function endingAt(database: Database, revision: number): Promise<Database> {
  const { bytes } = await writeDatabaseInTwoPasses(
    database,
    new Map([
      [
        'key',
        (keys) => ({
          leaves: scanLeaves(database.pages, keys, { from: revisionKey(revision) }),
          isWanted: (page, index) => mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index)) === revision,
        }),
      ],
    ]),
    {},
  );
  return await openDatabase(inMemorySource(`revision ${revision}`, await collect(bytes)));
}

/** Copies each chunk, because the source reuses its buffers. */
async function collect(bytes: AsyncIterable<Buffer>): Promise<Buffer> {
  return Buffer.concat(await Array.fromAsync(bytes, (chunk) => Buffer.from(chunk)));
}

async function saveSnapshot({ plugin, directory }: LocalBench): Promise<Backup> {
  const file = join(directory, `${randomUUID()}.db`);
  await plugin(['snapshot', 'save', file]);
  return { bytes: await readFile(file), manifest: parseManifest(await readFile(manifestPath(file), 'utf8'), file) };
}

async function seal({ recipient, signal }: LocalBench, plain: Backup, keyIndex?: Uint8Array): Promise<Backup> {
  const store = new MemoryStore();
  const { name, manifest } = await publishSnapshot({
    store,
    name: 'sealed',
    writeOptions: {},
    plain: ReadableStream.from([plain.bytes]),
    seal: { compress: 'zstd', encryptTo: [recipient] },
    keyIndex,
    describe: ({ sha256, sizeBytes }) => ({ ...plain.manifest, sha256, sizeBytes }),
    onReadBack: () => undefined,
    signer: undefined,
    alteredReason: 'backup-altered',
    signal,
  });
  return { manifest, bytes: await buffer(store.read(name, undefined, signal)) };
}

/** Names, numbers and signs the backups as a schedule would, the last one a minute ago. */
function asSchedule(backups: readonly Backup[], intervalMs: number, signer: CertificateAndKey): SignedBackup[] {
  const endMs = Date.now() - minuteMs;
  let previous = { name: '', sha256: '', time: '', number: 0 };
  return backups.map(({ manifest, bytes }, index) => {
    const { stored, increment, sha256, cluster } = manifest;
    const [number, date] = [index + 1, new Date(endMs - (backups.length - 1 - index) * intervalMs)];
    const [time, kind] = [date.toISOString(), increment ? 'inc' : 'db'] as const;
    const name = formatBackupFileName({ cluster: `${cluster.name}-main`, time: date, kind, suffix: '.zst.age' });
    const scheduled: SnapshotManifest = {
      ...manifest,
      time,
      ...(stored && { stored: { ...stored, name } }),
      ...(increment && { increment: { ...increment, after: previous } }),
      schedule: { name: 'main', tick: time },
      verified: { at: time, how: 'read-back' },
      lineage: { timeline: 1, writer, number, position: number, ancestors: { [writer]: number } },
    };
    previous = { name, sha256, time, number };
    return { name, bytes, manifest: signManifest(scheduled, signer) };
  });
}

/** @param options.isCopied dates the files as if they had just been copied from another store. */
function writeStore(folder: string, backups: readonly SignedBackup[], options: { readonly isCopied: boolean }): void {
  mkdirSync(folder, { recursive: true });
  const copyStartMs = Date.now() - 10 * backups.length;
  for (const [index, { name, manifest, bytes }] of backups.entries()) {
    const storedAt = new Date(options.isCopied ? copyStartMs + 10 * index : Date.parse(manifest.time) + 1_000);
    for (const [file, content] of Object.entries({
      [name]: bytes,
      [manifestPath(name)]: serializeManifest(manifest),
    })) {
      writeFileSync(join(folder, file), content);
      utimesSync(join(folder, file), storedAt, storedAt);
    }
  }
}

/** Sends one archive, which MinIO unpacks with the files' dates. */
async function upload({ endpoint, region, credentials }: MinioServer, folder: string): Promise<void> {
  const archive = `${folder}.tar`;
  await runTimed(['sh', '-c', 'tar -cf "$0" *', archive], { cwd: folder });
  const client = new S3Client({ endpoint, region, credentials, forcePathStyle: true });
  try {
    await client.send(new CreateBucketCommand({ Bucket: bucket }));
    const Metadata = { 'snowball-auto-extract': 'true', 'minio-snowball-ignore-dirs': 'true' };
    const Body = await readFile(archive);
    await client.send(new PutObjectCommand({ Bucket: bucket, Key: 'stores.tar', Body, Metadata }));
  } finally {
    client.destroy();
    await rm(archive);
  }
}
