import { createHash } from 'node:crypto';
import { parse, parseAllDocuments } from 'yaml';
import * as v from 'valibot';
import { autoEnrollVariable, clusterNameAnnotation } from '../../../core/cluster/access/names.ts';
import { wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import { programVersion } from '../../../core/base/versions/version.ts';
import daemonSetText from '../../../manifests/daemonset.yaml';
import namespaceText from '../../../manifests/namespace.yaml';
import rbacText from '../../../manifests/rbac.yaml';
import {
  agentBinaryLabelKey,
  podTemplateLabelKey,
  versionLabel,
  type InstalledSettings,
  type NodePlatform,
} from '../../connect/kubeconfig/cluster.ts';
import type { KubernetesObject } from '../../connect/kubeconfig/connection.ts';
import { hasLib64 } from './lib64.ts';
import fetchProgramText from './fetch-program.sh';
import { ownLabelKey } from './namespace.ts';
import openShiftText from './openshift.yaml';
import withoutImageText from './without-image.yaml';

const objectSchema = v.looseObject({
  apiVersion: v.string(),
  kind: v.string(),
  metadata: v.looseObject({ name: v.string() }),
});

const namespaceSchema = v.looseObject({
  ...objectSchema.entries,
  metadata: v.looseObject({ name: v.string(), labels: v.record(v.string(), v.string()) }),
});

const namedItemSchema = v.looseObject({ name: v.string() });
const podPatchSchema = v.strictObject({
  command: v.array(v.string()),
  args: v.array(v.string()),
  volumeMounts: v.array(namedItemSchema),
  volumes: v.array(namedItemSchema),
});

const daemonSetSchema = v.looseObject({
  ...objectSchema.entries,
  kind: v.literal('DaemonSet'),
  spec: v.looseObject({
    template: v.looseObject({
      metadata: v.looseObject({
        labels: v.record(v.string(), v.string()),
        annotations: v.optional(v.record(v.string(), v.string())),
      }),
      spec: v.looseObject({
        containers: v.tuple([
          v.looseObject({
            image: v.string(),
            env: v.array(v.looseObject({ name: v.string(), value: v.optional(v.string()) })),
            volumeMounts: v.array(namedItemSchema),
          }),
        ]),
        volumes: v.array(namedItemSchema),
      }),
    }),
  }),
});

/** Records --no-auto-enroll. `false` can't do that, because `install` 0.4.0 wrote it without being asked. */
const autoEnrollDeclined = 'never';

/** Whether automatic enrollment is on if no flag decides. Plain manifests keep their own setting. */
export function autoEnrollsByDefault(
  installation: Pick<InstalledSettings, 'template' | 'variables' | 'autoEnroll'> | undefined,
): boolean {
  if (installation === undefined) return true;
  if (installation.template === undefined) return installation.autoEnroll;
  return installation.variables.get(autoEnrollVariable) !== autoEnrollDeclined;
}

export interface InstallationChoices {
  readonly clusterName: string;
  /** An image that contains the program. */
  readonly image?: string | undefined;
  /**
   * Alternative to `image`: the program is copied to the nodes' disks, and the pods use any image that the nodes
   * already have.
   */
  readonly hostProgram?: HostAgentBinarySpec | undefined;
  /** The agents' network port. Default: the manifest's. */
  readonly port?: number | undefined;
  /** The agents' metrics address. Default: the manifest's. */
  readonly metrics?: string | undefined;
  /** Whether the agents enroll new control-plane nodes by themselves. Default: true. */
  readonly autoEnroll?: boolean | undefined;
  readonly isOpenShift?: boolean | undefined;
  /** Someone else has created the namespace. It doesn't get our label then, so that `uninstall` leaves it. */
  readonly isNamespaceForeign?: boolean | undefined;
  /** The installation time, in ISO 8601. Stops an older installation from replacing a newer one. */
  readonly installedAt?: string | undefined;
}

export interface HostAgentBinarySpec {
  readonly image: string;
  readonly program: string;
  readonly machines: readonly Pick<NodePlatform, 'machine' | 'system'>[];
  /**
   * The hash of the program's checksum list for each architecture (`uname -m`). Lets a new node copy the program from
   * another node.
   */
  readonly listSha256ByMachine?: ReadonlyMap<string, string> | undefined;
}

/** The objects in manifests/ with the install choices applied, in creation order. */
export function installationObjects(options: InstallationChoices): KubernetesObject[] {
  const openShiftObjects = options.isOpenShift === true ? parseObjects(openShiftText) : [];
  return [buildNamespace(options), ...parseObjects(rbacText), ...openShiftObjects, buildAgentDaemonSet(options)];
}

/** Every object besides the namespace that `install` creates on any kind of cluster, in deletion order. */
export function objectsToUninstall(): KubernetesObject[] {
  return [rbacText, openShiftText, daemonSetText].flatMap(parseObjects).reverse();
}

function buildNamespace({ isNamespaceForeign }: InstallationChoices): KubernetesObject {
  const namespace = v.parse(namespaceSchema, parse(namespaceText));
  if (isNamespaceForeign === true) Reflect.deleteProperty(namespace.metadata.labels, ownLabelKey);
  return namespace;
}

function buildAgentDaemonSet(options: InstallationChoices): KubernetesObject {
  const [document] = parseObjects(daemonSetText);
  const daemonSet = v.parse(daemonSetSchema, document);
  const { metadata, spec } = daemonSet.spec.template;
  const [container] = spec.containers;
  metadata.labels[versionLabel] = programVersion;
  metadata.annotations = { ...metadata.annotations, [clusterNameAnnotation]: options.clusterName };
  container.image = options.hostProgram?.image ?? options.image ?? container.image;
  const environmentValues = new Map([
    ['KUBECTL_ETCD_CLUSTER_NAME', options.clusterName],
    ['KUBECTL_ETCD_IMAGE', options.hostProgram === undefined ? container.image : ''],
    [autoEnrollVariable, options.autoEnroll === false ? autoEnrollDeclined : 'true'],
    ...(options.port === undefined ? [] : [['KUBECTL_ETCD_PORT', String(options.port)] as const]),
    ...(options.metrics === undefined ? [] : [['KUBECTL_ETCD_METRICS', options.metrics] as const]),
    ...(options.installedAt === undefined ? [] : [['KUBECTL_ETCD_INSTALLED', options.installedAt] as const]),
  ]);
  for (const variable of container.env) variable.value = environmentValues.get(variable.name) ?? variable.value;
  if (options.hostProgram !== undefined) useProgramOnNodes(daemonSet, options.hostProgram);
  metadata.labels[podTemplateLabelKey] = hashPodTemplate(daemonSet);
  return daemonSet;
}

function useProgramOnNodes(daemonSet: v.InferOutput<typeof daemonSetSchema>, hostProgram: HostAgentBinarySpec): void {
  const { program, machines } = hostProgram;
  const { metadata, spec } = daemonSet.spec.template;
  const [container] = spec.containers;
  const { command, args, volumeMounts, volumes } = v.parse(podPatchSchema, parse(withoutImageText));
  const isNeeded = ({ name }: { readonly name: string }) => name !== 'lib64' || machines.some(hasLib64);
  metadata.labels[agentBinaryLabelKey] = program;
  container.env.push({ name: 'PROGRAM', value: program });
  Object.assign(container, {
    command: [...command, ...fetchScriptArguments(hostProgram)],
    args,
    volumeMounts: [...container.volumeMounts, ...volumeMounts.filter(isNeeded)],
  });
  spec.volumes.push(...volumes.filter(isNeeded));
}

/**
 * The arguments that make the pod's script run fetch-program.sh. Empty if nodes shouldn't copy the program from each
 * other.
 */
function fetchScriptArguments({ listSha256ByMachine }: HostAgentBinarySpec): string[] {
  if (listSha256ByMachine === undefined) return [];
  const checksums = [...listSha256ByMachine].map(([machine, sha256]) => `${machine}:${sha256}`).sort();
  return ['kubectl-etcd', fetchProgramText, checksums.join(' ')];
}

/** A hash of the pod template. It is stable for equal choices, so reinstalling replaces no pods. */
function hashPodTemplate(daemonSet: v.InferOutput<typeof daemonSetSchema>): string {
  return createHash('sha256').update(JSON.stringify(daemonSet.spec.template)).digest('hex').slice(0, 10);
}

/** The `podTemplateLabelKey` value of the DaemonSet's pods. */
export function podTemplateLabelValue(objects: readonly KubernetesObject[]): string | undefined {
  const daemonSet = objects.find(({ kind }) => kind === 'DaemonSet');
  return v.parse(daemonSetSchema, daemonSet).spec.template.metadata.labels[podTemplateLabelKey];
}

function parseObjects(text: string): v.InferOutput<typeof objectSchema>[] {
  return parseAllDocuments(text).map((document) => v.parse(objectSchema, document.toJS()));
}

/**
 * Validates a cluster name, which is used in file names and which users type to confirm.
 * @throws {Failure} `bad-cluster-name`.
 */
export function validateClusterName(name: string): string {
  if (/^[a-z0-9]([-a-z0-9.]{0,61}[a-z0-9])?$/i.test(name)) return name;
  throw wrongUsageFailure({
    reason: 'bad-cluster-name',
    what: `"${name}" is not a valid cluster name`,
    why: 'it is used in file names: letters, digits, dots and dashes, at most 63',
    next: 'choose one with --name, such as prod-eu1',
  });
}
