/** What the plugin and an agent exchange to rebuild a control plane on its own machines. The files include private keys. */
import * as v from 'valibot';
import { memberFolder, nodeData } from './node-data.ts';
import { absolutePath, nonNegativeInt, quotedText, shortText } from './values.ts';

/** The components of a kubeadm control plane, in the order in which they start. */
export const kubeadmComponents = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const;
export type KubeadmComponent = (typeof kubeadmComponents)[number];

/** The contents of files by their host paths. */
export type FileContents = ReadonlyMap<string, Buffer>;

const encodedFiles = v.record(absolutePath, v.pipe(v.string(), v.base64()));
type EncodedFiles = v.InferOutput<typeof encodedFiles>;

export function encodeFiles(files: FileContents): EncodedFiles {
  return Object.fromEntries([...files].map(([path, bytes]) => [path, bytes.toString('base64')]));
}

export function decodeFiles(files: EncodedFiles): Map<string, Buffer> {
  return new Map(Object.entries(files).map(([path, base64]) => [path, Buffer.from(base64, 'base64')]));
}

const dataFolder = v.object({
  ...memberFolder.entries,
  /** Set if an etcd has the database open. */
  isInUse: v.boolean(),
  /** Set if an etcd has written to this very folder, so that it isn't merely a copy. */
  isOriginal: v.boolean(),
  /** Set if a user other than root or etcd's user could have created or modified the folder. */
  isOpenToOthers: v.boolean(),
});
export type DataFolder = v.InferOutput<typeof dataFolder>;
export const dataFoldersReply = v.object({
  folders: v.array(dataFolder),
  /** The folder at which the search ran out of time, or reached its limit. */
  stoppedAt: v.optional(absolutePath),
  /** When one of our operations last replaced the node's data. */
  replacedAt: v.optional(v.string()),
});
export type DataFoldersReply = v.InferOutput<typeof dataFoldersReply>;

/** `manifests` are earlier versions of the node's static pods, whose files are wanted too. */
export const remainsRequest = v.object({ manifests: v.array(v.string()) });

const kubeletRemains = v.object({
  /** Whether it has been running for a while, and can start static pods. */
  works: v.boolean(),
  /** Whether it finds its config.yaml valid. */
  acceptsConfig: v.boolean(),
  /** Whether systemd runs it, or keeps trying to. */
  isActive: v.boolean(),
  program: absolutePath,
  /** The flags that its unit passes. */
  flags: v.record(v.string(), v.string()),
  /** Those of `flags` that the program rejects. */
  rejectedFlags: v.array(v.string()),
});

export const remainsReply = v.object({
  /** The control plane's and the kubelet's files, as they are now. */
  files: encodedFiles,
  /** The same files as the agent last saw them work. */
  lastWorking: encodedFiles,
  /** The files of other folders that have a ca.key. */
  keyCopies: encodedFiles,
  /** The files in the manifest folder that define one of `kubeadmComponents`, or are named after one. */
  manifests: v.array(v.object({ path: absolutePath, component: v.picklist(kubeadmComponents) })),
  addresses: v.array(v.object({ address: shortText, cidr: shortText })),
  hostName: shortText,
  /** The folders whose contents don't survive a reboot. */
  volatileFolders: v.array(absolutePath),
  hasSwap: v.boolean(),
  runtimeSocket: absolutePath,
  kubelet: kubeletRemains,
});
export type RemainsReply = v.InferOutput<typeof remainsReply>;

export const kubeadmRequest = v.object({
  /** kubeadm's InitConfiguration and ClusterConfiguration. */
  configuration: v.string(),
  /** The keys that kubeadm signs with. */
  keys: encodedFiles,
  kubeletProgram: absolutePath,
});
export const kubeadmReply = v.object({ files: encodedFiles });

/** The first line of a rehearsal's request. The snapshot follows in blocks, if there is one. */
export const rehearsalRequest = v.object({
  manifests: v.record(v.picklist(kubeadmComponents), v.string()),
  /** The files that differ from those on the node. */
  files: encodedFiles,
  /** An administrator's certificate and key, as PEM. */
  administrator: v.object({ cert: v.string(), key: v.string() }),
  etcdVersion: shortText,
  /** Without a snapshot, etcd starts empty. */
  snapshot: v.optional(v.object({ sizeBytes: nonNegativeInt, clusterUid: shortText })),
});
export type RehearsalRequest = v.InferOutput<typeof rehearsalRequest>;

export const rehearsalReply = v.object({
  /** The first component that doesn't work with its manifest, and its own error. */
  failed: v.optional(v.object({ component: v.picklist(kubeadmComponents), why: quotedText })),
});
export type RehearsalReply = v.InferOutput<typeof rehearsalReply>;

/** `existing` lists those of the files to be replaced that exist. */
export const draftInspection = v.object({ data: nodeData, existing: v.array(absolutePath) });
export type DraftInspection = v.InferOutput<typeof draftInspection>;

/** The new contents for the step `exchange-configuration`, which are uploaded because a plan holds no secrets. */
export const newConfiguration = v.record(
  absolutePath,
  v.union([v.object({ base64: v.string(), mode: nonNegativeInt }), v.object({ linksTo: absolutePath })]),
);
export type NewConfiguration = v.InferOutput<typeof newConfiguration>;
