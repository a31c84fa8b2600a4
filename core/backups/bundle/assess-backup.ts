/** Decides what a backup is good for. The agent that takes it, the verdict and `rebuild` all go by this. Pure. */
import * as v from 'valibot';
import { messageOf } from '../../base/errors/failure.ts';
import { parseBoundedYaml } from '../../base/files/bounded-yaml.ts';
import { decodeFile } from '../../base/files/text-file.ts';
import { AtRestEncryptionKeys } from '../../data/keyspace/decrypt.ts';
import { findMissingEncryptionKeys, type EncryptionConfiguration } from '../../data/keyspace/decryptable.ts';
import { parseEncryptionConfiguration } from '../../data/keyspace/encryption-configuration.ts';
import type { EncryptionKeyUsage } from '../../data/keyspace/stored-encryption.ts';
import { findBundledSystemdUnit, readBundleIndex } from './contents.ts';
import {
  encryptionConfigPath,
  filesInComponentFlags,
  findExternalCaKeys,
  findMissingFiles,
  findMissingOptionalFiles,
  findStaticPodManifest,
  usesKms,
  whyKeysAreMissing,
  type BundleFiles,
} from './missing-items.ts';

/** What a rebuild looks up in the snapshot. */
export interface SnapshotRecords {
  readonly clusterUid: string | undefined;
  /** How the objects are encrypted. May leave out those that the bundle's keys can decrypt. */
  readonly encryption: readonly EncryptionKeyUsage[];
  readonly kubeadmConfig: 'readable' | 'unreadable' | 'missing';
}

/** `rebuild` accepts a backup if it has neither `limits` nor `defects`. All entries are sentences. */
export interface BackupAssessment {
  /** The parts of the cluster's set-up that `rebuild` doesn't support. No backup could do better, so they aren't faults. */
  readonly limits: readonly string[];
  /** What this backup lacks, and a later one could have. */
  readonly defects: readonly string[];
  /** What a rebuild would have to do without. */
  readonly warnings: readonly string[];
  /** Set if even a control plane that an installer has set up couldn't use the data. */
  readonly whyNoKeys: string | undefined;
}

/** @param snapshot undefined to assess only the files. */
export function assessBackup(files: BundleFiles, snapshot?: SnapshotRecords, now = new Date()): BackupAssessment {
  const common = { warnings: findMissingOptionalFiles(files), whyNoKeys: whyKeysAreMissing(files) };
  const inSnapshot = snapshot === undefined ? { limits: [], defects: [] } : assessSnapshot(files, snapshot);
  if (findMissingFiles(files, now).length === 0) return { ...common, ...inSnapshot };
  // Go by files that stay in place during a repair, which may move every manifest aside.
  const hasUnit = findBundledSystemdUnit('kube-apiserver', files) !== undefined;
  if (!hasUnit && !files.has('/etc/kubernetes/controller-manager.conf')) {
    const limit = "rebuild supports only kubeadm's control plane, or one that runs as systemd units";
    return { ...common, limits: [common.whyNoKeys ?? limit], defects: [] };
  }
  const isEtcdExternal = hasExternalEtcd(files);
  return {
    ...common,
    limits: [
      ...(isEtcdExternal ? ["rebuild doesn't support a control plane with an external etcd"] : []),
      ...findExternalCaKeys(files, isEtcdExternal).map(
        (path) => `${path} is not on the node, so rebuild needs a copy of the PKI that has it (--pki)`,
      ),
      ...inSnapshot.limits,
    ],
    defects: [...findMissingFiles(files, now, { etcd: isEtcdExternal, caKeys: true }), ...inSnapshot.defects],
  };
}

/** Whether the node has an API server, but no sign of an etcd of its own. */
export function hasExternalEtcd(files: BundleFiles): boolean {
  return (
    filesInComponentFlags('kube-apiserver', files) !== undefined &&
    filesInComponentFlags('etcd', files) === undefined &&
    ![...files.keys()].some((path) => path.endsWith('/etcd/peer.crt'))
  );
}

/** The part of `assessBackup` that also applies if the files don't come from a bundle. */
export function assessSnapshot(
  files: BundleFiles,
  snapshot: SnapshotRecords,
): Pick<BackupAssessment, 'limits' | 'defects'> {
  const defects = findUndecryptable(files, snapshot);
  // The API server has another --etcd-prefix, or encrypts its namespaces.
  if (snapshot.clusterUid === undefined) {
    return { limits: ['the snapshot does not say which cluster it is from'], defects };
  }
  const configPath = encryptionConfigPath(files);
  // The missing file is reported elsewhere, and may be why the ConfigMap can't be read.
  const lacksKeys = configPath !== undefined && !files.has(configPath) && snapshot.kubeadmConfig === 'unreadable';
  if (snapshot.kubeadmConfig === 'readable' || lacksKeys || readBundleIndex(files).units.length > 0) {
    return { limits: [], defects };
  }
  const what = 'the snapshot has no readable ConfigMap kubeadm-config in kube-system';
  if (snapshot.kubeadmConfig === 'unreadable' && usesKms(files)) {
    return { limits: [`${what}: rebuild can't decrypt what a KMS has encrypted`], defects };
  }
  return findStaticPodManifest('kube-apiserver', files)?.includes('kubeadm.kubernetes.io/') === true
    ? { limits: [], defects: [`${what}, which kubeadm init phase upload-config writes`, ...defects] }
    : { limits: [`${what}: static pods can be rebuilt only in clusters made by kubeadm`], defects };
}

function findUndecryptable(files: BundleFiles, { encryption }: SnapshotRecords): string[] {
  const path = encryptionConfigPath(files);
  // A missing bundle or file is reported elsewhere.
  if (files.size === 0 || (path !== undefined && !files.has(path))) return [];
  try {
    return findMissingEncryptionKeys(encryption, readEncryptionRules(files))
      .slice(0, 10)
      .map(
        ({ resource, provider, keyName, keys }) =>
          `${path ?? 'the API server'} has no key for ${keys} ${resource}, encrypted by ${[provider, keyName].filter(Boolean).join(' ')}`,
      );
  } catch (error) {
    return [`${path ?? ''} is unusable: ${messageOf(error)}`];
  }
}

/** Undefined if the files have no EncryptionConfiguration. @throws {Error} if it is invalid. */
export function readEncryptionRules(files: BundleFiles): EncryptionConfiguration | undefined {
  const file = encryptionConfigPath(files) ?? '';
  const bytes = files.get(file);
  return bytes && { file, resources: parseEncryptionConfiguration(decodeFile(bytes)) };
}

/** The API server's keys for encryption at rest. Empty if it encrypts nothing. */
export function readEncryptionKeys(files: BundleFiles): AtRestEncryptionKeys[] {
  const bytes = files.get(encryptionConfigPath(files) ?? '');
  return bytes === undefined ? [] : [new AtRestEncryptionKeys(decodeFile(bytes))];
}

/** Older versions of kubeadm write an empty string for a field that isn't set. */
const optionalString = v.pipe(
  v.nullish(v.string(), ''),
  v.transform((value) => (value === '' ? undefined : value)),
);
const clusterConfigurationSchema = v.object({
  kubernetesVersion: v.string(),
  controlPlaneEndpoint: optionalString,
  clusterName: optionalString,
  imageRepository: optionalString,
});

/** Reads the ClusterConfiguration of kubeadm's ConfigMap. Undefined if a rebuild couldn't use it. */
export function parseClusterConfiguration(yaml = '') {
  try {
    return { text: yaml, ...v.parse(clusterConfigurationSchema, parseBoundedYaml(yaml)) };
  } catch {
    return undefined;
  }
}
