/** Gathers what a rebuild needs if the snapshot has no recovery bundle. */
import { readFile, stat } from 'node:fs/promises';
import { homedir } from 'node:os';
import { posix } from 'node:path';
import type { BundleFiles } from '../../../core/bundle/lacks.ts';
import { advise, messageOf, refusalFailure, wrongUsageFailure, nothingTouched } from '../../../core/failure.ts';
import { decodeYaml } from '../../../core/files/yaml-encoding.ts';
import { AtRestEncryptionKeys } from '../../../core/keyspace/decrypt.ts';
import type { Unsealing } from '../../../core/unpack/join-links.ts';
import type { FlagValues, savedFileFlags } from '../../command-line/flags.ts';
import { findClusterKeys, type ClusterKeys } from './cluster-keys.ts';
import { chooseModelPods, deriveFiles, requiredPods, type DerivedFiles } from './derive-files.ts';
import { readClusterFromSnapshot, type ClusterInSnapshot } from './recorded-cluster.ts';
import { mostFileBytes, readFilesBeside, readSavedFiles, type SavedFiles } from './saved-files.ts';

export type SavedFileFlags = FlagValues<typeof savedFileFlags>;

export interface DerivedBackup extends DerivedFiles {
  readonly cluster: ClusterInSnapshot;
  /** The old keys, if they were found. */
  readonly keys: Omit<ClusterKeys, 'generated'> | undefined;
  /** The control plane's pods that the snapshot doesn't describe. If there are any, `files` is empty. */
  readonly absentPods: readonly string[];
  /** Why the places beside the snapshot were not used. */
  readonly skipped: readonly string[];
}

/** @throws {Failure} `pki-unusable` if --pki lacks the key of the snapshot's CA. */
export async function deriveBackup(
  snapshot: { readonly file: string; readonly places: readonly string[] },
  options: Unsealing & { readonly flags: SavedFileFlags; readonly given: BundleFiles },
): Promise<DerivedBackup> {
  const { flags, given, signal } = options;
  const skipped = new Set<string>();
  async function* places(): AsyncGenerator<SavedFiles, void, undefined> {
    if (flags.pki !== undefined) return yield await readSavedFiles(flags.pki, options);
    for (const place of snapshot.places)
      yield* readFilesBeside(place, { ...options, onSkipped: ({ message }) => skipped.add(message) });
  }
  let cluster = await readClusterFromSnapshot(snapshot.file, signal, encryptionKeysIn(given));
  let chosen: { saved: BundleFiles; folder?: string; found?: DerivedBackup['keys'] } = { saved: new Map() };
  for await (const saved of places()) {
    // The snapshot's CA, or its pods, may be encrypted with a key that is among these files.
    const atRest = encryptionKeysIn(saved.files);
    if (atRest.length > 0 && (cluster.authority === undefined || chooseModelPods(cluster).length === 0))
      cluster = await readClusterFromSnapshot(snapshot.file, signal, [...encryptionKeysIn(given), ...atRest]);
    const search = findClusterKeys(saved, cluster.authority ?? '');
    if ('found' in search) {
      chosen = { ...search, saved: saved.files };
      break;
    }
    if (flags.pki !== undefined && cluster.kubeadm !== undefined)
      throw refusalFailure({
        reason: 'pki-unusable',
        what: `${flags.pki} does not fit this snapshot`,
        why: search.why,
        next: advise`${nothingTouched}; give a copy of an old control-plane node's /etc/kubernetes/pki; if the keys are lost, omit --pki to get new ones`,
      });
    if (search.hasPki) skipped.add(`${saved.source} is not used: ${search.why}`);
  }
  const pods = withoutSkippedPods(chooseModelPods(cluster), flags.skipPods ?? []);
  const absentPods = requiredPods.filter(
    (name) => !pods.some((pod) => pod.name === name) && !given.has(`/etc/kubernetes/manifests/${name}.yaml`),
  );
  const derived: DerivedFiles =
    absentPods.length > 0
      ? { files: new Map(), origins: new Map(), missing: [] }
      : deriveFiles(cluster, { pods, given, saved: chosen.saved, keyFolder: chosen.folder });
  return { ...derived, cluster, keys: chosen.found, absentPods, skipped: chosen.found ? [] : [...skipped] };
}

/** The keys of every EncryptionConfiguration among the files. */
function encryptionKeysIn(files: BundleFiles): AtRestEncryptionKeys[] {
  const texts = [...files.values()].map(decodeYaml).filter((text) => text.includes('EncryptionConfig'));
  return texts.map((text) => new AtRestEncryptionKeys(text));
}

/** @throws {Failure} exit code 2 for an unknown or a required pod. */
export function withoutSkippedPods<Pod extends { readonly name: string }>(
  pods: readonly Pod[],
  skipped: readonly string[],
): Pod[] {
  const optional = pods.map(({ name }) => name).filter((name) => !requiredPods.includes(name));
  const unknown = skipped.find((name) => !optional.includes(name));
  if (unknown === undefined) return pods.filter(({ name }) => !skipped.includes(name));
  throw wrongUsageFailure({
    reason: 'wrong-usage',
    what: `${unknown} is not an optional static pod of the old control plane`,
    next: optional.length === 0 ? 'omit --skip-pods' : `--skip-pods takes ${optional.join(', ')}`,
  });
}

/** Reads the files of `--supply PATH=LOCAL`, by their paths on the machines. @throws {Failure} exit code 2. */
export async function readGivenFiles(flags: readonly string[] = []): Promise<BundleFiles> {
  const files = new Map<string, Buffer>();
  for (const flag of flags) {
    const wrong = (why: string, next = 'for example: --supply /etc/kubernetes/audit.yaml=./audit.yaml') =>
      wrongUsageFailure({ reason: 'wrong-usage', what: `cannot use --supply ${flag}`, why, next });
    const [, path, typed] = /^(\/[^=]*[^=/])=(.+)$/.exec(flag) ?? [];
    if (path === undefined || typed === undefined)
      throw wrong('it takes an absolute path on the machines, "=" and a local file');
    if (/\/pki\/(?:etcd\/|front-proxy-)?(?:ca|sa)\.(?:crt|key|pub)$/.test(path))
      throw wrong("the cluster's own keys have to be checked against the snapshot", 'name their folder in --pki');
    // The shell doesn't expand a tilde in the middle of a word.
    const local = typed.replace(/^~(?=\/)/, homedir());
    const unreadable = (thrown: unknown): never => {
      throw wrong(messageOf(thrown));
    };
    const found = await stat(local).catch(unreadable);
    if (!found.isFile() || found.size > mostFileBytes) throw wrong(`${local} is not a file of at most 1 MiB`);
    files.set(posix.normalize(path), await readFile(local).catch(unreadable));
  }
  return files;
}
