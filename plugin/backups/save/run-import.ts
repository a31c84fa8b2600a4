import { stat } from 'node:fs/promises';
import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import { parseBackupEncodingFlags, type BackupEncodingFlagValues } from '../../../core/backup/flags/seal-flags.ts';
import { readSummary, type SnapshotSummary } from '../../../core/database/summary.ts';
import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import { once } from '../../../core/once.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { parseBackupFileName } from '../../../core/snapshot/store-names.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { formatNames, formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import type { DecryptionKeyFlags } from '../../snapshot-source/flags.ts';
import { buildImportedManifest } from '../../snapshot-source/imported-manifest.ts';
import { resolveLocalSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { readSnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';
import { tryGetClusterIdentity } from '../../stores/catalog/stored-snapshot.ts';
import type { SignatureVerdict } from '../../stores/catalog/trust.ts';
import { parseStoreLocation } from '../../stores/place.ts';
import { findStore, connectToStore, chooseStoreForWriting } from '../../stores/store-connections.ts';
import { chooseEncodingFor } from '../destination.ts';
import { uploadSnapshotToStore, loadSigningCredentials } from './put-into-store.ts';

/** `snapshot import`: verifies another tool's snapshot and stores it like one of ours. */
export async function runSnapshotImport(
  options: CommandInput<
    ClusterAccessFlags &
      BackupEncodingFlagValues &
      DecryptionKeyFlags & { readonly node?: string; readonly output?: string }
  > & { readonly file: string; readonly to: string | undefined },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const encoding = await parseBackupEncodingFlags(flags);
  const parts = { flags, context, open: once(options.open) };
  const begunMs = performance.now();
  using progress = new Progress(terminal, `reading ${options.file}`);
  await using local = await resolveLocalSnapshot(options.file, { flags, parts, progress, refused: [] });
  const facts = await readSnapshotFacts(local.file, { ...local, progress, signal });
  const target = await findStore(parseStoreLocation(options.to), parts);
  await using stores = await connectToStore(target, parts);
  const { files: store, node } = chooseStoreForWriting(stores, flags.node);
  const title = node === undefined ? target.title : `${target.title} on ${node}`;
  const seal = await chooseEncodingFor(target, { encoding, parts, stores });
  const kept = reusableManifestFields(facts.manifest, local.verdict);
  const manifest =
    kept ??
    buildImportedManifest({
      facts,
      summary: await summaryOf(local.file),
      cluster: await tryGetClusterIdentity(parts),
      takenAt: takenAt(
        facts,
        local.storedAt === undefined ? (await stat(local.writtenAs)).mtime : new Date(local.storedAt),
      ),
    });
  progress.wait(`saving it to ${title}`);
  const put = await uploadSnapshotToStore({
    store,
    manifest,
    signal,
    file: local.file,
    signer: await loadSigningCredentials(parts),
    seal,
    onBytes: (doneBytes) => progress.bytes(doneBytes, facts.sizeBytes),
    onVerify: () => progress.wait('checking that the store has it'),
  });
  progress.end();
  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ store: store.url, onNode: node, name: put.name, ...put.manifest }, format));
  else if (format === 'name') terminal.print(formatNames('snapshot', [put.name]));
  else
    terminal.print(
      `Imported ${local.title} as ${put.name} to ${title}   ${formatSize(facts.sizeBytes)}, revision ${facts.revision}, ${facts.liveKeys} keys   ${formatDuration(performance.now() - begunMs)}\n`,
    );
  if (facts.manifest !== undefined && kept === undefined)
    terminal.note(`The manifest of ${local.title} was replaced, because this installation had not signed it`);
  if (local.isUndated === true && facts.takenAt === undefined)
    terminal.note(
      `warning: ${local.title} does not say when it was taken. It counts as taken now, so "latest" means this snapshot`,
    );
  if (facts.withoutChecksum)
    terminal.note(`warning: ${local.title} has no etcd checksum: altered values would go unnoticed`);
  return exitCode.done;
}

async function summaryOf(file: string): Promise<SnapshotSummary> {
  await using source = await openFile(file);
  return await readSummary(source);
}

/**
 * The fields of an existing manifest that we can safely sign again. Empty unless its signature is valid, because we
 * would otherwise vouch for unverified claims. Drops the fields about its old store, bundle and schedule.
 */
export function reusableManifestFields(
  manifest: SnapshotManifest | undefined,
  verdict: SignatureVerdict['verdict'] | undefined,
): SnapshotManifest | undefined {
  if (manifest === undefined || verdict !== 'good') return undefined;
  const kept = { ...manifest };
  delete kept.signature;
  delete kept.stored;
  delete kept.verified;
  delete kept.bundle;
  delete kept.schedule;
  return kept;
}

/**
 * When the snapshot was taken: the time in its file name, or else the earlier of its mtime and the time in its
 * manifest or leases. Using the earlier one keeps a freshly copied file from looking like the newest snapshot, and an
 * attacker gains nothing by backdating.
 */
function takenAt({ file, manifest, takenAt: byLeases }: SnapshotFacts, writtenAt: Date): Date {
  const claimed = new Date(manifest?.time ?? byLeases ?? writtenAt);
  return parseBackupFileName(file)?.time ?? (claimed < writtenAt ? claimed : writtenAt);
}
