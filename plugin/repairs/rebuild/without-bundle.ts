/** Gathers what a rebuild needs if the snapshot has no recovery bundle. */
import { readFile, stat } from 'node:fs/promises';
import { homedir } from 'node:os';
import { posix } from 'node:path';
import type { BundleFiles } from '../../../core/backups/bundle/missing-items.ts';
import {
  advise,
  messageOf,
  refusalFailure,
  wrongUsageFailure,
  nothingTouched,
} from '../../../core/base/errors/failure.ts';
import { decodeFile } from '../../../core/base/files/text-file.ts';
import { AtRestEncryptionKeys } from '../../../core/data/keyspace/decrypt.ts';
import type { DecodeOptions } from '../../../core/backups/unpack/join-links.ts';
import type { FlagValues, savedFileFlags } from '../../command-line/flags.ts';
import { findClusterKeys, type ClusterKeys } from './cluster-keys.ts';
import { chooseModelPods, deriveFiles, requiredPods, type DerivedFiles } from './derive-files.ts';
import { readClusterFromSnapshot, type ClusterInSnapshot } from './recorded-cluster.ts';
import { maxFileBytes, readFilesNearSnapshot, readSavedFiles, type SavedFiles } from './saved-files.ts';

export type SavedFileFlags = FlagValues<typeof savedFileFlags>;

export interface DerivedBackup extends DerivedFiles {
  readonly cluster: ClusterInSnapshot;
  /** The old keys, if they were found. */
  readonly keys: Omit<ClusterKeys, 'generated'> | undefined;
  /** The control plane's pods that the snapshot doesn't describe. If there are any, `files` is empty. */
  readonly absentPods: readonly string[];
  /** Why the files found near the snapshot were not used as a source of keys. */
  readonly skipReasons: readonly string[];
}

/** @throws {Failure} `pki-unusable` if --pki lacks the key of the snapshot's CA. */
export async function deriveBackup(
  snapshot: { readonly file: string; readonly searchPaths: readonly string[] },
  options: DecodeOptions & { readonly flags: SavedFileFlags; readonly suppliedFiles: BundleFiles },
): Promise<DerivedBackup> {
  const { flags, suppliedFiles, signal } = options;
  const skipReasons = new Set<string>();
  async function* candidateSources(): AsyncGenerator<SavedFiles, void, undefined> {
    if (flags.pki !== undefined) return yield await readSavedFiles(flags.pki, options);
    for (const searchPath of snapshot.searchPaths) {
      yield* readFilesNearSnapshot(searchPath, { ...options, onSkipped: ({ message }) => skipReasons.add(message) });
    }
  }
  let cluster = await readClusterFromSnapshot(snapshot.file, signal, encryptionKeysIn(suppliedFiles));
  let keySource: { saved: BundleFiles; folder?: string; found?: DerivedBackup['keys'] } = { saved: new Map() };
  for await (const savedFiles of candidateSources()) {
    // The snapshot's CA, or its pods, may be encrypted with a key that is among these files.
    const encryptionKeys = encryptionKeysIn(savedFiles.files);
    if (encryptionKeys.length > 0 && (cluster.authority === undefined || chooseModelPods(cluster).length === 0)) {
      cluster = await readClusterFromSnapshot(snapshot.file, signal, [
        ...encryptionKeysIn(suppliedFiles),
        ...encryptionKeys,
      ]);
    }
    const searchResult = findClusterKeys(savedFiles, cluster.authority ?? '');
    if ('found' in searchResult) {
      keySource = { ...searchResult, saved: savedFiles.files };
      break;
    }
    if (flags.pki !== undefined && cluster.kubeadm !== undefined) {
      throw refusalFailure({
        reason: 'pki-unusable',
        what: `${flags.pki} does not fit this snapshot`,
        why: searchResult.why,
        next: advise`${nothingTouched}; give a copy of an old control-plane node's /etc/kubernetes/pki; if the keys are lost, omit --pki to get new ones`,
      });
    }
    if (searchResult.hasPki) skipReasons.add(`${savedFiles.source} is not used: ${searchResult.why}`);
  }
  const pods = withoutSkippedPods(chooseModelPods(cluster), flags.skipPods ?? []);
  const absentPods = requiredPods.filter(
    (name) => !pods.some((pod) => pod.name === name) && !suppliedFiles.has(`/etc/kubernetes/manifests/${name}.yaml`),
  );
  const derivedFiles: DerivedFiles =
    absentPods.length > 0
      ? { files: new Map(), origins: new Map(), missing: [] }
      : deriveFiles(cluster, { pods, suppliedFiles, savedFiles: keySource.saved, keyFolder: keySource.folder });
  return {
    ...derivedFiles,
    cluster,
    keys: keySource.found,
    absentPods,
    skipReasons: keySource.found ? [] : [...skipReasons],
  };
}

/** The keys of every EncryptionConfiguration among the files. */
function encryptionKeysIn(files: BundleFiles): AtRestEncryptionKeys[] {
  const texts = [...files.values()].map(decodeFile).filter((text) => text.includes('EncryptionConfig'));
  return texts.map((text) => new AtRestEncryptionKeys(text));
}

/** @throws {Failure} exit code 2 for an unknown or a required pod. */
export function withoutSkippedPods<Pod extends { readonly name: string }>(
  pods: readonly Pod[],
  skippedNames: readonly string[],
): Pod[] {
  const optionalPods = pods.map(({ name }) => name).filter((name) => !requiredPods.includes(name));
  const unknownPod = skippedNames.find((name) => !optionalPods.includes(name));
  if (unknownPod === undefined) return pods.filter(({ name }) => !skippedNames.includes(name));
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: `${unknownPod} is not an optional static pod of the old control plane`,
    next: optionalPods.length === 0 ? 'omit --skip-pods' : `--skip-pods takes ${optionalPods.join(', ')}`,
  });
}

/** Reads the files of `--supply PATH=LOCAL`, by their paths on the machines. @throws {Failure} exit code 2. */
export async function readSuppliedFiles(flags: readonly string[] = []): Promise<BundleFiles> {
  const files = new Map<string, Buffer>();
  for (const flag of flags) {
    const usageError = (why: string, next = 'for example: --supply /etc/kubernetes/audit.yaml=./audit.yaml') =>
      wrongUsageFailure({ reason: 'wrong-usage', what: `cannot use --supply ${flag}`, why, next });
    const [, path, rawPath] = /^(\/[^=]*[^=/])=(.+)$/.exec(flag) ?? [];
    if (path === undefined || rawPath === undefined) {
      throw usageError('it takes an absolute path on the machines, "=" and a local file');
    }
    if (/\/pki\/(?:etcd\/|front-proxy-)?(?:ca|sa)\.(?:crt|key|pub)$/.test(path)) {
      throw usageError("the cluster's own keys have to be checked against the snapshot", 'name their folder in --pki');
    }
    // Expand `~` ourselves, because the shell doesn't expand it in the middle of PATH=LOCAL.
    const localPath = rawPath.replace(/^~(?=\/)/, homedir());
    const throwUnreadable = (error: unknown): never => {
      throw usageError(messageOf(error));
    };
    const stats = await stat(localPath).catch(throwUnreadable);
    if (!stats.isFile() || stats.size > maxFileBytes) throw usageError(`${localPath} is not a file of at most 1 MiB`);
    files.set(posix.normalize(path), await readFile(localPath).catch(throwUnreadable));
  }
  return files;
}
