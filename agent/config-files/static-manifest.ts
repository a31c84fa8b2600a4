import { posix } from 'node:path';
import * as v from 'valibot';
import { Failure, messageOf } from '../../core/base/errors/failure.ts';
import { parseCachedYaml } from '../../core/base/files/bounded-yaml.ts';
import { decodeFile } from '../../core/base/files/text-file.ts';
import { describeIssue } from '../../core/base/protocol/decode.ts';
import { imageBaseName, parseEtcdInvocation, type EtcdInvocation } from './command-line.ts';
import { containerPathToHost } from './container-run.ts';
import { unknownShellValue as unknownValue } from './shell-words.ts';

// A list that defaults to empty. Accepts null too, because Kubernetes treats null as absent.
const optionalList = <Item extends v.GenericSchema>(item: Item) =>
  v.optional(
    v.pipe(
      v.nullable(v.array(item)),
      v.transform((items) => items ?? []),
    ),
    [],
  );
const optionalString = v.nullish(v.string());
/**
 * Only the checks before an operation use this field, so an unexpected value is ignored instead of making the manifest
 * unreadable.
 */
const securityContext = v.fallback(v.optional(v.object({ runAsUser: v.optional(v.number()) })), undefined);
const containerSchema = v.object({
  name: v.string(),
  image: optionalString,
  command: optionalList(v.string()),
  args: optionalList(v.string()),
  env: optionalList(
    v.object({
      name: v.string(),
      value: optionalString,
      valueFrom: v.nullish(v.object({ fieldRef: v.nullish(v.object({ fieldPath: v.string() })) })),
    }),
  ),
  volumeMounts: optionalList(
    v.object({ name: v.string(), mountPath: v.string(), subPath: optionalString, subPathExpr: optionalString }),
  ),
  // These fields are left unvalidated. Only the diagnosis code reads them, and it decodes them itself.
  ports: v.optional(v.unknown()),
  resources: v.optional(v.unknown()),
  startupProbe: v.optional(v.unknown()),
  livenessProbe: v.optional(v.unknown()),
  readinessProbe: v.optional(v.unknown()),
  securityContext,
});
const podSchema = v.object({
  kind: v.literal('Pod'),
  metadata: v.object({
    name: v.string(),
    namespace: optionalString,
    labels: v.nullish(v.record(v.string(), v.unknown())),
    annotations: v.nullish(v.record(v.string(), v.unknown())),
  }),
  spec: v.object({
    containers: v.array(containerSchema),
    initContainers: v.fallback(v.optional(v.array(v.unknown())), undefined),
    restartPolicy: v.optional(v.unknown()),
    hostNetwork: v.optional(v.unknown()),
    securityContext,
    volumes: optionalList(v.object({ name: v.string(), hostPath: v.nullish(v.object({ path: v.string() })) })),
  }),
});
export type Pod = v.InferOutput<typeof podSchema>;
type Container = Pod['spec']['containers'][number];

/** A static pod's container, with variables expanded as the kubelet would. */
export interface PodContainer {
  readonly podName: string;
  readonly namespace: string;
  readonly name: string;
  readonly image: string | undefined;
  readonly argv: readonly string[];
  readonly environment: Readonly<Record<string, string>>;
  /** Variables that `argv` refers to and that only the kubelet knows, such as the pod's address. */
  readonly unknownVariables: readonly string[];
  /** Maps a container path to the host. Undefined if it isn't on a hostPath volume. */
  readonly hostPath: (containerPath: string) => string | undefined;
  /** The host paths that are mounted into the container. */
  readonly mountedHostPaths: readonly string[];
}

export interface EtcdContainer extends PodContainer {
  readonly invocation: Extract<EtcdInvocation, { readonly kind: 'etcd' | 'script' }>;
}

/**
 * Parses the first document of a static manifest, as the kubelet does.
 * @returns undefined for empty files and objects other than pods.
 * @throws {Failure} only `manifest-unreadable`, whatever the content.
 */
export function parseManifest(bytes: Buffer, file: string): Pod | undefined {
  const value = parseFirstDocument(bytes, file);
  if (typeof value !== 'object' || value === null || !('kind' in value) || value.kind !== 'Pod') return undefined;
  const result = v.safeParse(podSchema, value, { abortEarly: true });
  if (result.success) return result.output;
  throw unreadableManifestFailure(file, describeIssue(result.issues));
}

function parseFirstDocument(bytes: Buffer, file: string): unknown {
  try {
    return parseCachedYaml(decodeFile(bytes));
  } catch (cause) {
    throw unreadableManifestFailure(file, messageOf(cause), cause);
  }
}

/**
 * Returns the pod's etcd container, if it has one. `node` is the node name, which the kubelet appends to the pod name.
 */
export function findEtcdContainer(manifest: Pod, node: string): EtcdContainer | undefined {
  const labels = manifest.metadata.labels ?? {};
  const hasEtcdLabel = labels['component'] === 'etcd';
  const candidates = manifest.spec.containers.map((spec) => {
    const expanded = readContainer(manifest, spec, node);
    // Mark these variables as unknown, so that the script analysis doesn't treat them as empty.
    const placeholders = Object.fromEntries(expanded.unknownVariables.map((name) => [name, unknownValue]));
    return {
      spec,
      expanded,
      invocation: parseEtcdInvocation(expanded.argv, { ...placeholders, ...expanded.environment }),
    };
  });
  for (const { expanded, invocation } of candidates) {
    if (invocation.kind !== 'etcd') continue;
    const knownVariables = Object.entries(invocation.environment).filter(([, value]) => value !== unknownValue);
    const environment = Object.fromEntries(knownVariables);
    return { ...expanded, environment, invocation: { ...invocation, environment } };
  }
  for (const { spec, expanded, invocation } of candidates) {
    const hasEtcdImage = imageBaseName(spec.image) === 'etcd';
    // Without a command, an etcd image runs its entrypoint, which is etcd.
    if (hasEtcdImage && spec.command.length === 0) {
      return { ...expanded, invocation: { kind: 'etcd', words: expanded.argv, environment: expanded.environment } };
    }
    if (invocation.kind === 'script' && (hasEtcdLabel || hasEtcdImage)) return { ...expanded, invocation };
  }
  return undefined;
}

/** All containers of a static pod. */
export function containersOf(manifest: Pod, node: string): readonly PodContainer[] {
  return manifest.spec.containers.map((container) => readContainer(manifest, container, node));
}

/** Finds the static pod's container that runs the given program, such as `kube-apiserver`. */
export function findContainerByProgram(manifest: Pod, program: string, node: string): PodContainer | undefined {
  return containersOf(manifest, node).find(
    ({ argv, name }) =>
      posix.basename(argv[0] ?? '') === program ||
      (name === program &&
        (argv[0]?.startsWith('-') === true || argv.some((word) => posix.basename(word) === program))),
  );
}

function readContainer(manifest: Pod, spec: Container, node: string): PodContainer {
  const namespace = manifest.metadata.namespace ?? 'default';
  const downwardApiValues: Readonly<Record<string, string>> = {
    'spec.nodeName': node,
    'metadata.name': `${manifest.metadata.name}-${node}`,
    'metadata.namespace': namespace,
  };
  const environment: Record<string, string> = {};
  const unknownNames = new Set<string>();
  for (const { name, value, valueFrom } of spec.env) {
    const fieldValue = downwardApiValues[valueFrom?.fieldRef?.fieldPath ?? ''];
    if (valueFrom === null || valueFrom === undefined) environment[name] = expandVariables(value ?? '', environment);
    else if (fieldValue === undefined) unknownNames.add(name);
    else environment[name] = fieldValue;
  }
  const mounts = mountsOf(manifest, spec);
  const hostPath = (containerPath: string) => containerPathToHost(mounts, containerPath);
  return {
    podName: manifest.metadata.name,
    namespace,
    name: spec.name,
    image: spec.image ?? undefined,
    argv: [...spec.command, ...spec.args].map((word) => expandVariables(word, environment)),
    environment,
    unknownVariables: [...unknownNames].filter((name) =>
      [...spec.command, ...spec.args].some((word) =>
        [`$(${name})`, `\${${name}}`, `$${name}`].some((reference) => word.includes(reference)),
      ),
    ),
    hostPath,
    mountedHostPaths: spec.volumeMounts.flatMap(({ mountPath }) => hostPath(mountPath) ?? []),
  };
}

/**
 * Expands `$(NAME)` like the kubelet: unknown names stay, and `$$` is a dollar sign (k8s
 * third_party/forked/golang/expansion).
 */
function expandVariables(word: string, environment: Readonly<Record<string, string>>): string {
  return word.replace(/\$\$|\$\(([^)]*)\)/g, (match: string, name: string | undefined) => {
    if (name === undefined) return '$';
    return Object.hasOwn(environment, name) ? (environment[name] ?? match) : match;
  });
}

function mountsOf(manifest: Pod, { volumeMounts }: Container) {
  return volumeMounts.map(({ name, mountPath, subPath, subPathExpr }) => {
    const volume = manifest.spec.volumes.find((volume) => volume.name === name)?.hostPath?.path;
    const isKnown = volume !== undefined && (subPathExpr ?? '') === '';
    return { containerPath: mountPath, hostPath: isKnown ? posix.join('/', volume, subPath ?? '') : undefined };
  });
}

function unreadableManifestFailure(file: string, why: string, cause?: unknown): Failure {
  return new Failure({ reason: 'manifest-unreadable', what: `cannot read the static manifest ${file}`, why, cause });
}
