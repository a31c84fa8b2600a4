/** Reads a cluster's setup from a snapshot: kubeadm's ConfigMaps, the nodes, their static pods and the agents' DaemonSet. */
import * as v from 'valibot';
import { agentDaemonSetKeyPrefix } from '../../../core/backup/examine.ts';
import { openDatabase } from '../../../core/database/open-database.ts';
import { parseBoundedYaml } from '../../../core/files/bounded-yaml.ts';
import { openFile } from '../../../core/files/source.ts';
import type { AtRestEncryptionKeys } from '../../../core/keyspace/decrypt.ts';
import { readKeys, readValue } from '../../../core/keyspace/keyspace.ts';
import { getStringAtPath } from '../../../core/kubernetes/fields.ts';
import { nodeRecord, type NodeRecord } from '../../../core/kubernetes/node.ts';
import { decodeObject } from '../../../core/kubernetes/object.ts';
import { extractAgentEnvVars } from './agent-variables.ts';
import { staticPodOf, type StaticPod } from './mirror-pods.ts';

export interface ClusterInSnapshot {
  /** kubeadm's ClusterConfiguration. Undefined if kubeadm didn't create the cluster, or the ConfigMap can't be decrypted. */
  readonly kubeadm?: {
    readonly text: string;
    readonly kubernetesVersion: string;
    readonly controlPlaneEndpoint: string | undefined;
    readonly clusterName?: string | undefined;
  };
  /** The KubeletConfiguration that joining nodes are given. */
  readonly kubelet: string | undefined;
  readonly nodes: readonly NodeRecord[];
  /** The environment variables for the new agents. */
  readonly agentVariables?: Readonly<Record<string, string>>;
  /** The static pods of the control-plane nodes. */
  readonly staticPods?: readonly StaticPod[];
  /** The CAs that pods trust, as PEM. */
  readonly authority?: string | undefined;
  /** The users and groups in kubeadm's ClusterRoleBindings. */
  readonly boundSubjects?: readonly string[];
}

const configMaps = '/registry/configmaps/kube-system/';
const prefix = {
  bindings: '/registry/clusterrolebindings/kubeadm:',
  kubeadm: `${configMaps}kubeadm-config`,
  kubelet: `${configMaps}kubelet-config`,
  rootCa: `${configMaps}kube-root-ca.crt`,
  clientCa: `${configMaps}extension-apiserver-authentication`,
  agents: agentDaemonSetKeyPrefix,
  nodes: '/registry/minions/',
  pods: '/registry/pods/',
};

const text = v.nullish(v.string());
const clusterConfiguration = v.object({ kubernetesVersion: v.string(), controlPlaneEndpoint: text, clusterName: text });
const binding = v.object({ subjects: v.array(v.object({ name: v.string() })) });

/** @param atRest the API server's keys, if it encrypts objects. The first that fits is used. */
export async function readClusterFromSnapshot(
  file: string,
  signal: AbortSignal,
  atRest: readonly AtRestEncryptionKeys[] = [],
): Promise<ClusterInSnapshot> {
  await using source = await openFile(file);
  const database = await openDatabase(source);
  const nodes: NodeRecord[] = [];
  const controlPlane: string[] = [];
  const staticPods: StaticPod[] = [];
  const boundSubjects: string[] = [];
  const agentVariables: Record<string, string> = {};
  const kubelets = new Map<string, string | undefined>();
  let kubeadm: string | undefined;
  let authority: string | undefined;
  // The keys are sorted, so the nodes come before their pods.
  for await (const record of readKeys({ database, prefixes: Object.values(prefix), signal })) {
    const { key } = record;
    if (key.startsWith(prefix.pods) && !controlPlane.some((name) => key.endsWith(`-${name}`))) continue;
    const value = await readValue(database, record);
    const stored = decodeObject(atRest.map((keys) => keys.decrypt(Buffer.from(key), value)).find(Boolean) ?? value);
    if (!('object' in stored)) continue;
    const { object } = stored;
    const entry = (name: string) => getStringAtPath(object, 'data', name);
    if (key === prefix.kubeadm) kubeadm = entry('ClusterConfiguration');
    // This one also keeps replaced CAs, so kube-root-ca.crt, which comes later, is the better source.
    else if (key === prefix.clientCa) authority = entry('client-ca-file');
    else if (key === prefix.rootCa) authority = entry('ca.crt');
    // Up to Kubernetes 1.23 the name ends in the version, and the last is the newest. A name without it is newer still.
    else if (/kubelet-config(?:-[\d.]+)?$/.test(key) && key.startsWith(configMaps)) kubelets.set(key, entry('kubelet'));
    else if (key.startsWith(prefix.agents)) Object.assign(agentVariables, extractAgentEnvVars(object));
    else if (key.startsWith(prefix.pods)) staticPods.push(...[staticPodOf(object) ?? []].flat());
    else if (v.is(binding, object)) boundSubjects.push(...object.subjects.map(({ name }) => name));
    else if (key.startsWith(prefix.nodes)) {
      const read = v.safeParse(nodeRecord, object);
      if (read.success) nodes.push(read.output);
      if (read.success && read.output.isControlPlane) controlPlane.push(read.output.name);
    }
  }
  const kubelet = kubelets.get(prefix.kubelet) ?? [...kubelets.values()].at(-1);
  return { ...parseKubeadm(kubeadm), kubelet, nodes, agentVariables, staticPods, authority, boundSubjects };
}

function parseKubeadm(yaml = ''): Pick<ClusterInSnapshot, 'kubeadm'> {
  const read = v.safeParse(clusterConfiguration, parseBoundedYaml(yaml));
  if (!read.success) return {};
  const { kubernetesVersion, controlPlaneEndpoint, clusterName } = read.output;
  return {
    kubeadm: {
      text: yaml,
      kubernetesVersion,
      controlPlaneEndpoint: controlPlaneEndpoint ?? undefined,
      clusterName: clusterName ?? undefined,
    },
  };
}
