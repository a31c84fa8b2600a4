/** Lists the manifests to try for a component, from the one that keeps the most to kubeadm's own. Pure. */
import * as v from 'valibot';
import { stringify } from 'yaml';
import { parseBundledPod } from '../../../core/backups/bundle/bundled-pod.ts';
import { parseBoundedYaml } from '../../../core/base/files/bounded-yaml.ts';
import { findFlags } from '../../../core/base/files/settings.ts';
import type { FileContents, KubeadmComponent } from '../../../core/base/protocol/in-place.ts';
import { applyAddressMappings } from '../../../core/cluster/operation/address-moves.ts';
import { filesReadByPod } from '../rebuild/unwritten-files.ts';
import { addressMovesOf, manifestFolder, type Remains } from './remains.ts';

export interface Candidate {
  /** Where its settings come from, such as `from cp2`. */
  readonly origin: string;
  readonly manifest: string;
  /** The files that its flags name, except for those that kubeadm writes. */
  readonly files: FileContents;
  /** The owner's flags that it lacks, or sets to another value. */
  readonly droppedFlags: readonly string[];
}

export interface ManifestSources {
  readonly remains: Remains;
  readonly allRemains: readonly Remains[];
  /** What kubeadm writes for this node. */
  readonly kubeadmFiles: FileContents;
  readonly suppliedFiles: FileContents;
  /** The text of the EncryptionConfiguration that the data needs. */
  readonly encryptionFile: string | undefined;
  /** Set if the mirror pods come from a backup, so that the current manifests may be newer. */
  readonly isFromBackup: boolean;
  /** Set if another cluster has run on the nodes since, so that their files may be that cluster's. */
  readonly hasOtherCluster: boolean;
}

const encryptionFlag = 'encryption-provider-config';
/** kubeadm mounts this folder into the API server. */
const defaultEncryptionPath = '/etc/kubernetes/pki/encryption.yaml';

export function manifestPathOf(component: string): string {
  return `${manifestFolder}/${component}.yaml`;
}

export function listCandidates(component: KubeadmComponent, sources: ManifestSources): Candidate[] {
  const { remains, allRemains, kubeadmFiles, suppliedFiles, encryptionFile, isFromBackup } = sources;
  const path = manifestPathOf(component);
  const base = String(kubeadmFiles.get(path));
  const mirrorOf = ({ mirrorPods }: Remains) => mirrorPods.find(({ name }) => name === component);
  const currentOf = ({ files, manifests }: Remains) =>
    files.get(manifests.find((manifest) => manifest.component === component)?.path ?? path)?.toString();
  const [mirror, lastWorking] = [mirrorOf(remains), remains.lastWorking.get(path)?.toString()];
  // Only a manifest that is known to have worked is taken whole. A rehearsal runs the program, and can't show what the
  // kubelet makes of the rest.
  const settingsOf = (model: string | undefined) => model && withSettingsOf(model, base, remains);
  const readyMirror = mirror?.wasReady === true ? mirror.manifest : undefined;
  const fromMirror = [
    { origin: 'from the mirror pod', manifest: readyMirror },
    { origin: 'from the mirror pod', manifest: settingsOf(mirror?.manifest) },
  ];
  const fromOthers = allRemains
    .filter((other) => other !== remains)
    .map((other) => ({
      origin: `from ${other.node}`,
      manifest: settingsOf(other.lastWorking.get(path)?.toString() ?? mirrorOf(other)?.manifest ?? currentOf(other)),
    }));
  const fromFile = [{ origin: 'from the current file', manifest: settingsOf(currentOf(remains)) }];
  const needsEncryption = component === 'kube-apiserver' && encryptionFile !== undefined;
  const models = [
    { origin: 'from --supply', manifest: suppliedFiles.get(path)?.toString() },
    ...(sources.hasOtherCluster ? fromMirror : []),
    { origin: 'from the files that last worked', manifest: lastWorking, preferredFiles: remains.lastWorking },
    ...(isFromBackup ? [...fromFile, ...fromMirror] : [...fromMirror, ...fromFile]),
    ...fromOthers,
    { origin: 'from kubeadm', manifest: needsEncryption ? withEncryption(base) : base },
  ];
  const survivingFiles = new Map(
    [...allRemains, remains].flatMap(({ files, lastWorking: earlierFiles }) => [...earlierFiles, ...files]),
  );
  const moves = addressMovesOf(allRemains);
  const [ownersManifest = ''] = models.flatMap(({ manifest }) => (parseBundledPod(manifest) && manifest) ?? []);
  const ownersFlags = findFlags(applyAddressMappings(ownersManifest, moves));
  const candidates = models.flatMap(({ origin, manifest: model, ...rest }): Candidate | [] => {
    const manifest = applyAddressMappings(model ?? '', moves);
    const [container] = parseBundledPod(manifest)?.containers ?? [];
    const flags = findFlags(manifest);
    if (container === undefined || (needsEncryption && !flags.has(encryptionFlag))) return [];
    if (component === 'etcd' && !isSafeForData(manifest, remains)) return [];
    const known = new Map([
      ...survivingFiles,
      ...('preferredFiles' in rest ? rest.preferredFiles : []),
      ...suppliedFiles,
    ]);
    const encryptionPath = container.hostPath(flags.get(encryptionFlag) ?? '');
    if (needsEncryption && encryptionPath !== undefined) known.set(encryptionPath, Buffer.from(encryptionFile));
    const inputPaths = filesReadByPod(manifest, known).filter((input) => !kubeadmFiles.has(input));
    const files = new Map([...known].filter(([input]) => inputPaths.includes(input)));
    const droppedFlags = [...ownersFlags.keys()].filter(
      (flag) => flags.get(flag) !== ownersFlags.get(flag) && flag !== 'data-dir' && !membershipFlagPattern.test(flag),
    );
    return { origin, manifest, files, droppedFlags };
  });
  const contentOf = ({ manifest, files }: Candidate) => JSON.stringify([parseBoundedYaml(manifest), [...files]]);
  return candidates.filter(
    (candidate, index) => candidates.findIndex((other) => contentOf(other) === contentOf(candidate)) === index,
  );
}

/** The restore sets these flags itself. */
const membershipFlagPattern = /^(?:initial-cluster(?:-state|-token)?|force-new-cluster)$/;

/** The host folder in which this manifest's etcd keeps its data. */
export function dataDirOf(manifest: string): string | undefined {
  return parseBundledPod(manifest)
    ?.containers[0]?.hostPath(findFlags(manifest).get('data-dir') ?? '')
    ?.replace(/\/$/, '');
}

export function isVolatile(folder: string, { volatileFolders }: Pick<Remains, 'volatileFolders'>): boolean {
  return volatileFolders.some((volatileFolder) => `${folder}/`.startsWith(`${volatileFolder}/`));
}

function isSafeForData(manifest: string, remains: Remains): boolean {
  const dataDir = dataDirOf(manifest);
  return dataDir !== undefined && !isVolatile(dataDir, remains);
}

const namedItems = v.nullish(v.array(v.looseObject({ name: v.string(), mountPath: v.optional(v.string()) })), []);
const stringList = v.nullish(v.array(v.string()), []);
const podSchema = v.looseObject({
  spec: v.looseObject({
    containers: v.tupleWithRest(
      [v.looseObject({ command: stringList, args: stringList, env: namedItems, volumeMounts: namedItems })],
      v.unknown(),
    ),
    volumes: namedItems,
  }),
});

function tryParsePod(manifest: string): v.InferOutput<typeof podSchema> | undefined {
  try {
    return v.parse(podSchema, parseBoundedYaml(manifest));
  } catch {
    return undefined;
  }
}

/**
 * kubeadm's manifest, with the flags, variables and further volumes of `model`. kubeadm keeps the say on the node's
 * name, addresses and files. Undefined if `model` isn't a pod.
 */
export function withSettingsOf(
  model: string,
  base: string,
  { node, address }: Pick<Remains, 'node' | 'address'>,
): string | undefined {
  const [modelPod, pod] = [tryParsePod(model), tryParsePod(base)];
  if (modelPod === undefined || pod === undefined) return undefined;
  const [[modelContainer], [container]] = [modelPod.spec.containers, pod.spec.containers];
  const nameOf = (argument: string) => argument.replace(/^--|=.*/gs, '');
  const isKubeadms = (argument: string) =>
    !argument.startsWith('--') ||
    /^--(?!service-account-(?:issuer|key-file)=)[^=]*=(?:\/|http)|^--(?:secure-port|name)=/.test(argument) ||
    [node, address].some((host) => argument.endsWith(`=${host}`));
  const fixedArguments = container.command.filter(isKubeadms);
  const modelArguments = [...modelContainer.command, ...modelContainer.args].filter(
    (argument) =>
      argument.startsWith('--') &&
      !membershipFlagPattern.test(nameOf(argument)) &&
      !fixedArguments.some((fixed) => nameOf(fixed) === nameOf(argument)),
  );
  const keptArguments = container.command.filter(
    (argument) => !modelArguments.some((other) => nameOf(other) === nameOf(argument)),
  );
  const mounts = modelContainer.volumeMounts.filter(
    (mount) =>
      modelPod.spec.volumes.some(({ name }) => name === mount.name) &&
      !container.volumeMounts.some(({ name, mountPath }) => name === mount.name || mountPath === mount.mountPath),
  );
  const [program = '', ...flags] = [...keptArguments, ...modelArguments];
  container.command = [program, ...flags.toSorted((a, b) => nameOf(a).localeCompare(nameOf(b)))];
  container.env = modelContainer.env;
  container.volumeMounts.push(...mounts);
  pod.spec.volumes.push(...modelPod.spec.volumes.filter(({ name }) => mounts.some((mount) => mount.name === name)));
  return formatPod(pod);
}

/** The EncryptionConfiguration that the node's API server is set to use, unlike any older copy that lies beside it. */
export function encryptionFilesOf({ files, lastWorking, mirrorPods }: Remains): FileContents {
  const path = manifestPathOf('kube-apiserver');
  const manifests = [lastWorking.get(path), files.get(path), ...mirrorPods.map(({ manifest }) => manifest)].map(String);
  const paths = manifests.map((text) =>
    parseBundledPod(text)?.containers[0]?.hostPath(findFlags(text).get(encryptionFlag) ?? ''),
  );
  return new Map([...lastWorking, ...files].filter(([file]) => paths.includes(file)));
}

function withEncryption(base: string): string {
  const pod = tryParsePod(base);
  if (pod === undefined || findFlags(base).has(encryptionFlag)) return base;
  pod.spec.containers[0].command.push(`--${encryptionFlag}=${defaultEncryptionPath}`);
  return formatPod(pod);
}

/** Writes YAML 1.1, as the kubelet expects, in kubeadm's layout. */
function formatPod(pod: object): string {
  const withoutEmptyLists = (_: unknown, value: unknown) =>
    Array.isArray(value) && value.length === 0 ? undefined : value;
  return stringify(pod, withoutEmptyLists, { version: '1.1', indentSeq: false, lineWidth: 0, sortMapEntries: true });
}
