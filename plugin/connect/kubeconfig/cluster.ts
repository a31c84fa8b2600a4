import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { declarationAnnotation } from '../../../core/access/declaration.ts';
import { autoEnrollVariable } from '../../../core/access/names.ts';
import { compareNames } from '../../../core/compare-names.ts';
import { Failure, catchFailure, messageOf } from '../../../core/failure.ts';
import { clusterName } from '../../../core/protocol/names.ts';
import type { ExecTarget } from '../agent/exec-stream.ts';
import type { ClusterNodeInfo } from '../agent/connection.ts';
import { etcdEmptyFailure, etcdUnresponsiveFailure, isEtcdFailing } from '../etcd-behind.ts';
import {
  agentsDaemonSet,
  eventList,
  isReady,
  kubeletReports,
  namespace,
  nodeList,
  podList,
  podObject,
  type Node,
  type Pod,
} from './api-objects.ts';
import { KubernetesApi, httpStatusOf, ignoreNotFound } from './kubernetes-api.ts';
import { stillStartingFailure } from './still-starting.ts';
import { noControlPlaneRefusal, unsupportedClusterFailure } from './unsupported-cluster.ts';

export const agentNamespace = 'kubectl-etcd';
const agentDaemonSet = 'kubectl-etcd-agent';
export const agentSelector = 'app.kubernetes.io/name=kubectl-etcd-agent';
const namespacePath = `/api/v1/namespaces/${agentNamespace}`;
/** A label on the agents' pods, so that versions can be listed without asking each agent. */
export const versionLabel = 'app.kubernetes.io/version';
/** Identifies a pod's template, to tell old pods from new ones during a rollout. */
export const podTemplateLabelKey = 'kubectl-etcd.io/template';
/** Identifies the program that a pod waits for and then runs, if its image doesn't contain one. */
export const agentBinaryLabelKey = 'kubectl-etcd.io/program';
export const clusterNameAnnotation = 'kubectl-etcd.io/cluster-name';
const doubtAfterMs = 2_500;
const agentContainer = 'agent';
/** Marks the mirror pod that a kubelet creates for a static pod. */
const staticPodAnnotation = 'kubernetes.io/config.mirror';
/**
 * The command that runs `bridge`. It also works if the pod's image lacks our program, because symlinks provide these
 * paths.
 */
const bridgeCommand = ['/usr/local/bin/node', '/usr/local/lib/kubectl-etcd/kubectl-etcd-agent.cjs', 'bridge'];
/**
 * Labels that mark control-plane nodes. `control-plane` exists since Kubernetes 1.20, and `master` until 1.24. RKE 1
 * uses `controlplane`. All of Rancher's distributions also label their etcd nodes, which might run nothing but etcd.
 * Keep in sync with manifests/daemonset.yaml.
 */
const controlPlaneLabels = ['control-plane', 'master', 'controlplane', 'etcd'].map(
  (role) => `node-role.kubernetes.io/${role}`,
);

export interface DiscoveredCluster {
  /** The name given at install; absent if nothing is installed. */
  readonly name: string | undefined;
  /** The UID of the kube-system namespace, which identifies a cluster across restores and renames. */
  readonly uid: string;
  readonly nodes: readonly ClusterNodeInfo[];
  /** Why a DaemonSet of agents would be of no use here, and what to do instead. Always set if there are no nodes. */
  readonly unsupported?: Failure | undefined;
}

/** What it takes to start a pod on a control-plane node. */
export interface NodePlatform {
  readonly name: string;
  readonly kubeletReports: boolean;
  /** The architecture, by its Go name: `amd64`. */
  readonly machine: string;
  /** The distribution, as /etc/os-release names it. */
  readonly system: string;
  /** All names of the images that the kubelet reports (the 50 largest). */
  readonly images: readonly string[];
  /** The images of the node's static pods, as named in their specs. */
  readonly ofStaticPods: readonly string[];
}

/** Settings read from the agents' DaemonSet. */
export interface InstalledSettings {
  readonly name: string | undefined;
  /** `podTemplateLabelKey` of its pods. */
  readonly template: string | undefined;
  /** `agentBinaryLabelKey` of its pods. */
  readonly program: string | undefined;
  readonly image: string | undefined;
  /** Time of installation, ISO 8601; undefined or empty if `install` didn't record it. */
  readonly at: string | undefined;
  readonly autoEnroll: boolean;
  /** Set if Helm or another tool deploys the DaemonSet: the declaration, as YAML. */
  readonly declaration: string | undefined;
}

/**
 * Queries the API server about the cluster's nodes and agents. Every method throws a Failure that says what failed and
 * why.
 */
export class KubernetesClusterClient extends KubernetesApi {
  /**
   * Finds the cluster, its control-plane nodes and their agents. Fails early if the API server reports that etcd is
   * down, and doesn't blame the user's permissions while the API server is starting.
   */
  async discover(): Promise<DiscoveredCluster> {
    const answered = new AbortController();
    try {
      return await Promise.race([this.#inspect(), this.#silenceOfEtcd(answered.signal)]);
    } catch (thrown) {
      if (httpStatusOf(thrown) === 404 && messageOf(thrown).includes('"kube-system" not found'))
        throw etcdEmptyFailure(this.server);
      if (!(thrown instanceof Failure) || thrown.reason !== 'forbidden') throw thrown;
      const starting = await stillStartingFailure(this.config, answered.signal);
      if (starting !== undefined) throw starting;
      // It may have finished starting between the two requests.
      return await this.#inspect();
    } finally {
      answered.abort();
    }
  }

  /** Rejects if the API server reports that etcd is down. Never resolves. */
  async #silenceOfEtcd(answered: AbortSignal): Promise<never> {
    await this.asking;
    await sleep(doubtAfterMs, undefined, { signal: answered });
    if (await isEtcdFailing(this.config, answered))
      throw etcdUnresponsiveFailure(this.server, 'its own check of etcd fails');
    return new Promise(() => undefined);
  }

  async #inspect(): Promise<DiscoveredCluster> {
    const [uid, nodes, pods] = await Promise.all([this.uid(), this.controlPlane(), this.agentPods()]);
    const views = [...nodes].map(([name, node]) => nodeView(name, node, pods));
    const unsupported =
      nodes.size === 0
        ? noControlPlaneRefusal(await this.#someNodes())
        : unsupportedClusterFailure([...nodes.values()]);
    return {
      uid,
      // Agents that already run may be used and updated, whatever the nodes look like.
      unsupported: views.every(({ agent }) => agent === undefined) ? unsupported : undefined,
      name: await clusterNameOf(pods),
      nodes: views.sort((one, other) => compareNames(one.name, other.name)),
    };
  }

  async controlPlane(): Promise<ReadonlyMap<string, Node>> {
    const labelled = await Promise.all(
      controlPlaneLabels.map((label) => this.get('list nodes', `/api/v1/nodes?labelSelector=${label}`, nodeList)),
    );
    return new Map(labelled.flatMap((list) => list.items).map((node) => [node.metadata?.name ?? '', node]));
  }

  /** Empty if they can't be listed, since they only serve to improve a message. */
  async #someNodes(): Promise<readonly Node[]> {
    const listed = await catchFailure(this.get('list nodes', '/api/v1/nodes?limit=10', nodeList));
    return listed instanceof Failure ? [] : listed.items;
  }

  async nodeKinds(): Promise<NodePlatform[]> {
    const nodes = await this.controlPlane();
    return await Promise.all(
      [...nodes].map(async ([name, { status }]) => {
        const pods = await this.get('list pods', `/api/v1/pods?fieldSelector=spec.nodeName=${name}`, podList);
        const staticPods = pods.items.filter(
          ({ metadata }) => metadata?.annotations?.[staticPodAnnotation] !== undefined,
        );
        return {
          name,
          kubeletReports: kubeletReports({ status }),
          machine: status?.nodeInfo?.architecture ?? '',
          system: status?.nodeInfo?.osImage ?? '',
          images: status?.images?.flatMap(({ names = [] }) => names) ?? [],
          ofStaticPods: staticPods.flatMap(({ spec }) => spec?.containers.flatMap(({ image }) => image ?? []) ?? []),
        };
      }),
    );
  }

  async uid(): Promise<string> {
    const path = '/api/v1/namespaces/kube-system';
    return (await this.get('get the namespace kube-system', path, namespace)).metadata?.uid ?? '';
  }

  async agentPods(): Promise<Pod[]> {
    const path = `${namespacePath}/pods?labelSelector=${agentSelector}`;
    return (await this.get(`list pods in the namespace ${agentNamespace}`, path, podList)).items;
  }

  /** A pod's phase, and the kubelet's explanation. */
  async podState(inNamespace: string, name: string): Promise<{ readonly phase: string; readonly why: string }> {
    const pod = await this.get(`get the pod ${name}`, `/api/v1/namespaces/${inNamespace}/pods/${name}`, podObject);
    return { phase: pod.status?.phase ?? 'Pending', why: describePod(pod) };
  }

  /** Reads the install settings from the DaemonSet, so it works even if no pod has started. */
  async installed(): Promise<InstalledSettings | undefined> {
    const template = (await ignoreNotFound(this.#daemonSet()))?.spec.template;
    if (template === undefined) return undefined;
    const { containers } = template.spec;
    const valueOf = (variable: string) =>
      containers.flatMap(({ env }) => env).find(({ name }) => name === variable)?.value;
    return {
      name: template.metadata?.annotations?.[clusterNameAnnotation],
      template: template.metadata?.labels?.[podTemplateLabelKey],
      program: template.metadata?.labels?.[agentBinaryLabelKey],
      image: containers[0]?.image,
      at: valueOf('KUBECTL_ETCD_INSTALLED'),
      autoEnroll: valueOf(autoEnrollVariable) === 'true',
      declaration: template.metadata?.annotations?.[declarationAnnotation],
    };
  }

  /** Whether all agent pods are ready and use the DaemonSet's newest template. */
  async isRolledOut(): Promise<boolean> {
    const { metadata, status } = await this.#daemonSet();
    const wanted = status.desiredNumberScheduled;
    return (
      status.observedGeneration === metadata.generation &&
      status.updatedNumberScheduled === wanted &&
      status.numberReady === wanted
    );
  }

  /** The message of the DaemonSet's latest FailedCreate event, if any. */
  async whyNoPod(): Promise<string | undefined> {
    const selector = `involvedObject.kind=DaemonSet,involvedObject.name=${agentDaemonSet},reason=FailedCreate`;
    const path = `${namespacePath}/events?fieldSelector=${selector}`;
    const { items } = await this.get(`list events in the namespace ${agentNamespace}`, path, eventList);
    const at = ({ lastTimestamp, eventTime }: (typeof items)[number]) =>
      Date.parse(lastTimestamp ?? eventTime ?? '') || 0;
    return items.sort((one, other) => at(other) - at(one))[0]?.message;
  }

  /** Detects OpenShift by the ClusterRole for one of its security context constraints. */
  async isOpenShift(): Promise<boolean> {
    const metadata = { name: 'system:openshift:scc:privileged' };
    return await this.exists({ apiVersion: 'rbac.authorization.k8s.io/v1', kind: 'ClusterRole', metadata });
  }

  /** The exec target that runs `bridge` in an agent's pod. */
  async bridgeTarget(pod: string, node: string): Promise<ExecTarget> {
    return await this.execTarget(pod, node, bridgeCommand);
  }

  /** The WebSocket address of a command in an agent's pod, with the credentials of the kubeconfig. */
  async execTarget(
    pod: string,
    node: string,
    command: readonly string[],
    inNamespace = agentNamespace,
  ): Promise<ExecTarget> {
    const url = new URL(
      `${this.server.replace(/\/$/, '')}/api/v1/namespaces/${inNamespace}/pods/${encodeURIComponent(pod)}/exec`.replace(
        /^http/,
        'ws',
      ),
    );
    for (const argument of command) url.searchParams.append('command', argument);
    const streams = { stdin: 'true', stdout: 'true', stderr: 'true', tty: 'false' };
    for (const [name, value] of Object.entries({ container: agentContainer, ...streams }))
      url.searchParams.set(name, value);
    const options = {};
    await this.config.applyToHTTPSOptions(options);
    return { url: url.href, options, node };
  }

  async #daemonSet() {
    const path = `/apis/apps/v1/namespaces/${agentNamespace}/daemonsets/${agentDaemonSet}`;
    return await this.get("get the agents' DaemonSet", path, agentsDaemonSet);
  }
}

/** The name that the agents' pods were given. With kustomize, only the declaration has it. */
async function clusterNameOf(pods: readonly Pod[]): Promise<string | undefined> {
  const valuesOf = (annotation: string) => pods.flatMap(({ metadata }) => metadata?.annotations?.[annotation] ?? []);
  const given = valuesOf(clusterNameAnnotation).find((name) => v.is(clusterName, name));
  const [declaration] = valuesOf(declarationAnnotation);
  if (given !== undefined || declaration === undefined) return given;
  return (await import('../../../core/access/declared-name.ts')).declaredClusterName(declaration);
}

function nodeView(name: string, node: Node, pods: readonly Pod[]): ClusterNodeInfo {
  const addresses = (node.status?.addresses ?? [])
    .filter(({ type }) => type !== 'Hostname')
    .map(({ address }) => address);
  const pod = pods
    .filter((candidate) => candidate.spec?.nodeName === name && candidate.metadata?.deletionTimestamp === undefined)
    .sort((one, other) => Number(isReady(other)) - Number(isReady(one)))[0];
  if (pod?.metadata?.name === undefined) return { name, addresses };
  return {
    name,
    addresses,
    agent: {
      pod: pod.metadata.name,
      ready: isReady(pod),
      version: pod.metadata.labels?.[versionLabel],
      template: pod.metadata.labels?.[podTemplateLabelKey],
      program: pod.metadata.labels?.[agentBinaryLabelKey],
      ...(isReady(pod) ? {} : { reason: describePod(pod) }),
    },
  };
}

function describePod({ status }: Pod): string {
  const state = status?.containerStatuses?.[0]?.state;
  const { reason = status?.phase ?? 'not ready', message = status?.message } =
    state?.waiting ?? state?.terminated ?? {};
  return message === undefined ? reason : `${reason}: ${message}`;
}
