/** Reads a snapshot and the old control plane's files, without a cluster. */
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import {
  assessBackup,
  assessSnapshot,
  readEncryptionKeys,
  type SnapshotRecords,
} from '../../../core/backups/bundle/assess-backup.ts';
import {
  encryptionConfigPath,
  findMissingFiles,
  type BundleFiles,
} from '../../../core/backups/bundle/missing-items.ts';
import { openDatabase } from '../../../core/data/database/open-database.ts';
import { openFile } from '../../../core/base/files/source.ts';
import type { AtRestEncryptionKeys } from '../../../core/data/keyspace/decrypt.ts';
import { findMissingEncryptionKeys } from '../../../core/data/keyspace/decryptable.ts';
import { readKeys, readValue } from '../../../core/data/keyspace/keyspace.ts';
import { parseEncryptedValueHeader } from '../../../core/data/kubernetes/encryption.ts';
import { decodeObject } from '../../../core/data/kubernetes/object.ts';
import type { DecryptionKeys } from '../../../core/backups/seal/unseal.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { splitEntry } from '../../../core/backups/unpack/entry-name.ts';
import { bundleRefFor, readBundleOfSnapshot, resolveFolder } from '../../backups/find-bundle.ts';
import type { CommandContext, ClusterAccessFlags } from '../../connect/context.ts';
import type { Progress } from '../../report/progress.ts';
import { readOwnManifest } from '../../snapshot-files/own-manifest.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import {
  resolveLocalSnapshot,
  type SnapshotSourceFlags,
  type LocalSnapshot,
} from '../../snapshot-source/local-snapshot.ts';
import { readSnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';
import { parseSnapshotLocation, type SnapshotLocation } from '../../stores/location.ts';
import type { StoreContext } from '../../stores/store-connections.ts';
import { describeNeededFile } from './machine-blockers.ts';
import { listBundledStaticPods } from './machine-files.ts';
import { readClusterFromSnapshot, type ClusterInSnapshot } from './recorded-cluster.ts';
import { missingReferencedFiles } from './unwritten-files.ts';
import {
  deriveBackup,
  readSuppliedFiles,
  withoutSkippedPods,
  type DerivedBackup,
  type SavedFileFlags,
} from './without-bundle.ts';

export interface RebuildBackup extends AsyncDisposable {
  readonly localSnapshot: LocalSnapshot;
  readonly snapshot: SnapshotFacts;
  /** The files of one old node. If there is no bundle, they don't include the cluster's shared keys. */
  readonly files: BundleFiles;
  readonly cluster: ClusterInSnapshot;
  /** Where the bundle was read from, and the keys that opened it. */
  readonly bundleLocation?: SnapshotLocation;
  readonly identities: DecryptionKeys;
  /** Set if there is no bundle. */
  readonly derived?: DerivedBackup;
  /** What is missing for a rebuild, as sentences. */
  readonly missingItems: readonly string[];
  /** The `missingItems` that make a rebuild impossible, whichever machines are used. */
  readonly blockingItems: readonly string[];
  /** Set if no other backup of this cluster would do better. */
  readonly isUnsupported?: boolean;
}

/**
 * Reads the snapshot and its recovery bundle. With --pki, the saved files are used instead of a bundle.
 * @throws {Failure} if the snapshot can't be found, opened or verified.
 */
export async function readBackup(
  snapshotRef: string,
  {
    flags,
    context,
    open,
    progress,
  }: { readonly flags: SnapshotSourceFlags & SavedFileFlags & ClusterAccessFlags; readonly progress: Progress } & Pick<
    StoreContext,
    'open'
  > & { readonly context: CommandContext },
): Promise<RebuildBackup> {
  const { signal } = context;
  const storeContext = { flags, context, open };
  const suppliedFiles = await readSuppliedFiles(flags.supply);
  await using cleanup = new AsyncDisposableStack();
  // Ask for the key once, for both snapshot and bundle.
  const identities = await loadDecryptionKeys(flags.identity, context);
  const localSnapshot = cleanup.use(
    await resolveLocalSnapshot(snapshotRef, { flags, storeContext, progress, identities, isForRestore: true }),
  );
  const snapshot = await readSnapshotFacts(localSnapshot.file, { ...localSnapshot, progress, signal });
  progress.wait('reading the recovery bundle');
  const hasBundle = (await readOwnManifest(localSnapshot))?.bundle !== undefined;
  const resolvedRef = await resolveFolder(snapshotRef, flags.store, snapshot.file);
  const files =
    flags.pki === undefined
      ? await readBundleOfSnapshot(resolvedRef, { hasBundle, store: flags.store, storeContext, identities })
      : new Map<string, Buffer>();
  const deriveOptions = { flags, suppliedFiles, identities, signal };
  const contents = await (files.size > 0 ? withBundle() : withoutBundle());
  const [encryptionKeys] = readEncryptionKeys(contents.files);
  const usesUserFiles = files.size === 0 || suppliedFiles.size > 0;
  const wrongKeys =
    encryptionKeys === undefined || !usesUserFiles
      ? []
      : await findWrongKeys(localSnapshot.file, encryptionKeys, signal);
  // If an encryption key is wrong, report only that. Objects that couldn't be decrypted would otherwise be reported as
  // missing.
  const wrongKeyItems = [
    `the supplied ${encryptionConfigPath(contents.files)} does not decrypt the objects that were encrypted by ${wrongKeys.join(', ')}`,
  ];
  const resources = cleanup.move();
  return {
    localSnapshot,
    snapshot,
    identities,
    ...contents,
    ...(wrongKeys.length > 0 && { missingItems: wrongKeyItems, blockingItems: wrongKeyItems }),
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };

  async function withBundle() {
    const pods = listBundledStaticPods(files);
    const includedPods = withoutSkippedPods(pods, flags.skipPods ?? []);
    for (const pod of pods) if (!includedPods.includes(pod)) files.delete(pod.path);
    for (const [path, bytes] of suppliedFiles) files.set(path, bytes);
    const cluster = await readClusterFromSnapshot(localSnapshot.file, signal, readEncryptionKeys(files));
    const bundleLocation = parseSnapshotLocation(bundleRefFor(resolvedRef, flags.store, hasBundle), flags.store);
    return { files, cluster, bundleLocation, ...missingWithBundle(snapshot, files, cluster) };
  }

  async function withoutBundle() {
    progress.wait('reading the control plane from the snapshot');
    const searchPaths = [...new Set([splitEntry(snapshot.file).file, flags.store ?? snapshotRef])];
    const derived = await deriveBackup({ file: localSnapshot.file, searchPaths }, deriveOptions);
    const { limits, defects } = assessSnapshot(derived.files, recordsOf(snapshot, derived.cluster));
    const missingItems = [...missingFromDerivedBackup(snapshot, derived), ...limits, ...defects];
    const bundleWarnings = hasBundle && derived.keys === undefined ? [missingBundleWarning] : [];
    return {
      files: derived.files,
      cluster: derived.cluster,
      missingItems,
      blockingItems: missingItems,
      derived: { ...derived, skipReasons: [...bundleWarnings, ...derived.skipReasons] },
    };
  }
}

const missingBundleWarning =
  'the snapshot was saved with a recovery bundle, which has the old keys, but the bundle is not next to the snapshot';

/**
 * Describes what is missing for a rebuild without a bundle. Encryption keys must be supplied to the plugin, not just
 * placed on the machines, so that we can test them first.
 */
function missingFromDerivedBackup(
  { encryption }: SnapshotFacts,
  { files, absentPods, cluster }: DerivedBackup,
): string[] {
  const path = encryptionConfigPath(files);
  const encryptedResources = [
    ...new Set(findMissingEncryptionKeys(encryption, undefined).map(({ resource }) => resource)),
  ];
  const arePodsHiddenByEncryption =
    absentPods.length > 0 && encryptedResources.some((resource) => /^(?:pods|nodes|minions)$/.test(resource));
  if (arePodsHiddenByEncryption || (path !== undefined && !files.has(path) && encryptedResources.length > 0)) {
    const flag = quotedCommand`--supply ${`${path ?? '/OLD/PATH'}=FILE`}`;
    return [
      `its ${encryptedResources.slice(0, 5).join(', ')} are encrypted, and no snapshot holds the keys; supply the old EncryptionConfiguration: ${flag}`,
    ];
  }
  if (absentPods.length === 0) return [];
  const isExternal = /^\s+external:/m.test(cluster.kubeadm?.text ?? '');
  return [
    `there is no recovery bundle (--with-pki), and ${isExternal ? 'etcd ran on its own, not as part of the control plane' : `the snapshot describes no static pod ${absentPods.join(', ')}`}`,
  ];
}

function missingWithBundle(
  snapshot: SnapshotFacts,
  files: BundleFiles,
  cluster: ClusterInSnapshot,
): Pick<RebuildBackup, 'missingItems' | 'blockingItems' | 'isUnsupported'> {
  const { limits, defects, warnings } = assessBackup(files, recordsOf(snapshot, cluster));
  const blockingItems = [...limits, ...defects];
  // The files that a rebuild would write can be checked only if it could start.
  const unwrittenFiles = findMissingFiles(files).length === 0 ? missingReferencedFiles(files, cluster) : [];
  return {
    missingItems: [...warnings, ...unwrittenFiles, ...blockingItems],
    blockingItems,
    isUnsupported: limits.length > 0,
  };
}

function recordsOf(
  { clusterUid, encryption, hasKubeadmConfig }: SnapshotFacts,
  { kubeadm }: ClusterInSnapshot,
): SnapshotRecords {
  const whyNot = hasKubeadmConfig === true ? 'unreadable' : 'missing';
  return { clusterUid, encryption, kubeadmConfig: kubeadm === undefined ? whyNot : 'readable' };
}

/** The resources on which we test the encryption keys. An API server doesn't become ready if it can't list them. */
const decryptionTestPrefixes = ['/registry/secrets/', '/registry/configmaps/'];

/**
 * The names of the snapshot's encryption keys for which `keys` decrypts no object. We try decrypting because a matching
 * name proves little: most guides call their key `key1`. KMS keys are skipped, since we can't test them from here.
 */
export async function findWrongKeys(file: string, keys: AtRestEncryptionKeys, signal: AbortSignal): Promise<string[]> {
  await using source = await openFile(file);
  const database = await openDatabase(source);
  const decryptsByKeyName = new Map<string, boolean>();
  for await (const record of readKeys({ database, prefixes: decryptionTestPrefixes, signal })) {
    const value = await readValue(database, record);
    const header = parseEncryptedValueHeader(value);
    const name = `${header?.provider} ${header?.keyName}`;
    if (header === undefined || header.provider.startsWith('kms') || decryptsByKeyName.get(name) === true) continue;
    decryptsByKeyName.set(name, 'object' in decodeObject(keys.decrypt(Buffer.from(record.key), value) ?? value));
  }
  return [...decryptsByKeyName].flatMap(([name, decrypts]) => (decrypts ? [] : [name]));
}

/** Describes the missing keys that can't be regenerated without affecting workers or workloads. */
function describeLostKeys({ keys, skipReasons }: DerivedBackup): string[] {
  if (keys === undefined) {
    return [
      ...skipReasons,
      'there is no recovery bundle (--with-pki) or copy of /etc/kubernetes/pki (--pki): all workers and users would need new credentials',
    ];
  }
  return keys.files.has('sa.key') ? [] : [`${keys.source} lacks sa.key: all service accounts would need new tokens`];
}

/** `blockers` prevent a rebuild. `missingItems` adds the keys that would have to be replaced. */
export function findRebuildGaps(backup: RebuildBackup) {
  const { files, derived } = backup;
  const neededFiles = (derived?.missing ?? [])
    .filter(({ path }) => !backup.missingItems.some((item) => item.includes(path)))
    .map(describeNeededFile);
  const blockers = [...backup.missingItems, ...neededFiles.map(({ what, next }) => `${what}; ${String(next)}`)];
  const missingItems = [...blockers, ...(derived === undefined || files.size === 0 ? [] : describeLostKeys(derived))];
  return { blockers, missingItems };
}
