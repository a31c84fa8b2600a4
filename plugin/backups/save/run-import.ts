import { stat } from 'node:fs/promises';
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import { parseBackupEncodingFlags, type BackupEncodingFlagValues } from '../../../core/backups/flags/encoding-flags.ts';
import { readFileSummary } from '../../../core/data/database/summary.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { parseBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize } from '../../report/units.ts';
import type { DecryptionKeyFlags } from '../../snapshot-source/flags.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import { buildImportedManifest } from '../../snapshot-source/imported-manifest.ts';
import { resolveLocalSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { readSnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';
import { tryGetClusterIdentity } from '../../stores/catalog/stored-snapshot.ts';
import type { SignatureVerdict } from '../../stores/catalog/trust.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import { findStore, connectToStore, chooseStoreForWriting } from '../../stores/store-connections.ts';
import { chooseEncodingFor } from '../destination.ts';
import { uploadSnapshotToStore, loadSigningCredentials } from './upload-to-store.ts';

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
  const storeContext = { flags, context, open: once(options.open) };
  const startedMs = performance.now();
  using progress = new Progress(terminal, `reading ${options.file}`);
  // Saved keys are loaded only when encrypted data turns up, so that shows whether the source was encrypted.
  const keys = await loadDecryptionKeys(flags.identity, context);
  let wasEncrypted = typeof keys !== 'function';
  const identities: typeof keys =
    typeof keys === 'function'
      ? (header) => {
          wasEncrypted = true;
          return keys(header);
        }
      : keys;
  await using localSnapshot = await resolveLocalSnapshot(options.file, {
    flags,
    storeContext,
    progress,
    identities,
    rejectedVerdicts: [],
  });
  const facts = await readSnapshotFacts(localSnapshot.file, { ...localSnapshot, progress, signal });
  const target = await findStore(parseStoreLocation(options.to), storeContext);
  await using stores = await connectToStore(target, storeContext);
  const { files: store, node } = chooseStoreForWriting(stores, flags.node);
  const title = node === undefined ? target.title : `${target.title} on ${node}`;
  const chosenEncoding = await chooseEncodingFor(target, { encoding, storeContext, stores, wasEncrypted });
  const reusedManifest = reusableManifestFields(facts.manifest, localSnapshot.verdict);
  const manifest =
    reusedManifest ??
    buildImportedManifest({
      facts,
      summary: await readFileSummary(localSnapshot.file),
      cluster: await tryGetClusterIdentity(storeContext),
      takenAt: inferSnapshotTime(
        facts,
        localSnapshot.storedAt === undefined
          ? (await stat(localSnapshot.timestampFile)).mtime
          : new Date(localSnapshot.storedAt),
      ),
    });
  progress.wait(`saving it to ${title}`);
  const publishedSnapshot = await uploadSnapshotToStore({
    store,
    manifest,
    signal,
    file: localSnapshot.file,
    signer: await loadSigningCredentials(storeContext),
    seal: chosenEncoding,
    onBytes: (doneBytes) => progress.bytes(doneBytes, facts.sizeBytes),
    onVerify: () => progress.wait('checking that the store has it'),
  });
  progress.end();
  if (format === 'json' || format === 'yaml') {
    printResult(
      terminal,
      { store: store.url, onNode: node, name: publishedSnapshot.name, ...publishedSnapshot.manifest },
      format,
    );
  } else if (format === 'name') terminal.print(formatNames('snapshot', [publishedSnapshot.name]));
  else {
    terminal.print(
      `Imported ${localSnapshot.title} as ${publishedSnapshot.name} to ${title}   ${formatSize(facts.sizeBytes)}, revision ${facts.revision}, ${facts.liveKeys} keys   ${formatDuration(performance.now() - startedMs)}\n`,
    );
  }
  if (facts.manifest !== undefined && reusedManifest === undefined) {
    terminal.note(`The manifest of ${localSnapshot.title} was replaced, because this installation had not signed it`);
  }
  if (localSnapshot.isUndated === true && facts.takenAt === undefined) {
    terminal.doubt(
      `${localSnapshot.title} does not say when it was taken. It counts as taken now, so "latest" means this snapshot`,
    );
  }
  if (facts.withoutChecksum) {
    terminal.note(`${localSnapshot.title} has no etcd checksum: altered values would go unnoticed`);
  }
  return exitCode.done;
}

/**
 * The fields of an existing manifest that we can safely sign again, without those about its old store, bundle and
 * schedule. Undefined unless the manifest's signature is valid, because we would otherwise vouch for unverified claims.
 */
export function reusableManifestFields(
  manifest: SnapshotManifest | undefined,
  verdict: SignatureVerdict['verdict'] | undefined,
): SnapshotManifest | undefined {
  if (manifest === undefined || verdict !== 'good') return undefined;
  const reusedManifest = { ...manifest };
  delete reusedManifest.signature;
  delete reusedManifest.stored;
  delete reusedManifest.verified;
  delete reusedManifest.bundle;
  delete reusedManifest.schedule;
  return reusedManifest;
}

/**
 * When the snapshot was taken: the time in its file name, or else the earlier of its mtime and the time in its
 * manifest or leases. Using the earlier one keeps a freshly copied file from looking like the newest snapshot, and an
 * attacker gains nothing by backdating.
 */
function inferSnapshotTime({ file, manifest, takenAt: leaseTime }: SnapshotFacts, writtenAt: Date): Date {
  const claimedTime = new Date(manifest?.time ?? leaseTime ?? writtenAt);
  return parseBackupFileName(file)?.time ?? (claimedTime < writtenAt ? claimedTime : writtenAt);
}
