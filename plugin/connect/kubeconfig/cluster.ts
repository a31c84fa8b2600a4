import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { declarationAnnotation } from '../../../core/cluster/access/declaration.ts';
import { autoEnrollVariable, clusterNameAnnotation } from '../../../core/cluster/access/names.ts';
import { compareNames } from '../../../core/base/text/compare-names.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { advise, Failure, catchFailure, messageOf, refusalFailure } from '../../../core/base/errors/failure.ts';
import { ApiStatusError, httpStatusOf, ignoreNotFound } from '../../../core/data/kubernetes/api-status.ts';
import { clusterName } from '../../../core/base/protocol/names.ts';
import type { AgentDeployer, ClusterNodeInfo } from '../agent/connection.ts';
import type { ExecTarget } from '../agent/exec-stream.ts';
import { containerEngineOf, type ContainerEngine } from '../container-nodes.ts';
import { etcdEmptyFailure, etcdUnresponsiveFailure, isEtcdFailing } from '../api-server-etcd.ts';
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
import type { KubeConfig } from './client-node.ts';
import { KubernetesApi } from './kubernetes-api.ts';
import { requestJson } from './request-json.ts';

export const agentNamespace = 'kubectl-etcd';
const agentDaemonSetName = 'kubectl-etcd-agent';
export const agentSelector = 'app.kubernetes.io/name=kubectl-etcd-agent';
const namespacePath = `/api/v1/namespaces/${agentNamespace}`;
/** A label on the agents' pods, so that versions can be listed without asking each agent. */
export const versionLabel = 'app.kubernetes.io/version';
/** Identifies a pod's template, to tell old pods from new ones during a rollout. */
export const podTemplateLabelKey = 'kubectl-etcd.io/template';
/**
 * A label on agent pods whose image doesn't contain the agent. It identifies the binary that the pod waits for and then
 * runs.
 */
export const agentBinaryLabelKey = 'kubectl-etcd.io/program';
const etcdCheckDelayMs = 2_500;
const agentContainerName = 'agent';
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
  readonly containerEngine?: ContainerEngine | undefined;
  /**
   * Set if the agents' DaemonSet can't work on this kind of cluster. Explains why, and what to do instead. Always set
   * if `nodes` is empty.
   */
  readonly unsupported?: Failure | undefined;
}

/** The facts needed to start a pod on a control-plane node. */
export interface NodePlatform {
  readonly name: string;
  readonly kubeletReports: boolean;
  /** Whether the node is short of disk space or process IDs. Its kubelet then admits only critical pods. */
  readonly isUnderPressure?: boolean;
  /** The architecture, by its Go name: `amd64`. */
  readonly machine: string;
  /** The distribution, as /etc/os-release names it. */
  readonly system: string;
  /** All names of the images that the kubelet reports (the 50 largest). */
  readonly images: readonly string[];
  /** The images of the node's static pods, as named in their specs. */
  readonly staticPodImages: readonly string[];
}

/** Settings read from the agents' DaemonSet. */
export interface InstalledSettings {
  /** When the DaemonSet was created. */
  readonly createdAt?: string | undefined;
  readonly name: string | undefined;
  /** The value of the `podTemplateLabelKey` label on the DaemonSet's pods. */
  readonly template: string | undefined;
  /** The value of the `agentBinaryLabelKey` label on the DaemonSet's pods. */
  readonly program: string | undefined;
  readonly image: string | undefined;
  /** Time of installation, ISO 8601; undefined or empty if `install` didn't record it. */
  readonly installedAt: string | undefined;
  readonly autoEnroll: boolean;
  /** The environment variables that have a literal value. */
  readonly variables: ReadonlyMap<string, string>;
  /** The declared configuration, as YAML. Set if Helm or another tool deploys the DaemonSet. */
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
    const checkController = new AbortController();
    try {
      return await Promise.race([this.#inspect(), this.#rejectIfEtcdIsDown(checkController.signal)]);
    } catch (error) {
      if (httpStatusOf(error) === 404 && messageOf(error).includes('"kube-system" not found')) {
        throw etcdEmptyFailure(this.server);
      }
      if (!(error instanceof Failure) || error.reason !== 'forbidden') throw error;
      const startingFailure = await stillStartingFailure(this.config, checkController.signal);
      if (startingFailure !== undefined) throw startingFailure;
      // Retry, because the API server may have finished starting after it denied our first request.
      return await this.#inspect();
    } finally {
      checkController.abort();
    }
  }

  /** Rejects if the API server reports that etcd is down. Never resolves. */
  async #rejectIfEtcdIsDown(signal: AbortSignal): Promise<never> {
    await this.firstRequest;
    await sleep(etcdCheckDelayMs, undefined, { signal });
    if (await isEtcdFailing(this.config, signal)) {
      throw etcdUnresponsiveFailure(this.server, 'its own check of etcd fails');
    }
    return new Promise(() => undefined);
  }

  async #inspect(): Promise<DiscoveredCluster> {
    const [uid, nodes, pods] = await Promise.all([this.uid(), this.controlPlane(), this.agentPods()]);
    const nodeInfos = [...nodes].map(([name, node]) => toNodeInfo(name, node, pods));
    const unsupportedFailure =
      nodes.size === 0
        ? noControlPlaneRefusal(await this.#sampleNodes())
        : unsupportedClusterFailure([...nodes.values()]);
    return {
      uid,
      // Don't report the cluster as unsupported if it already has agents, so that they can still be used and updated.
      unsupported: nodeInfos.every(({ agent }) => agent === undefined) ? unsupportedFailure : undefined,
      name: await clusterNameOf(pods),
      containerEngine: containerEngineOf([...nodes.values()][0]?.spec?.providerID),
      nodes: nodeInfos.sort((a, b) => compareNames(a.name, b.name)),
    };
  }

  async controlPlane(): Promise<ReadonlyMap<string, Node>> {
    const nodeLists = await Promise.all(
      controlPlaneLabels.map((label) => this.get('list nodes', `/api/v1/nodes?labelSelector=${label}`, nodeList)),
    );
    return new Map(nodeLists.flatMap((list) => list.items).map((node) => [node.metadata?.name ?? '', node]));
  }

  /**
   * Lists up to ten nodes of any role. Returns an empty list on failure, because the nodes are only used to improve an
   * error message.
   */
  async #sampleNodes(): Promise<readonly Node[]> {
    const list = await catchFailure(this.get('list nodes', '/api/v1/nodes?limit=10', nodeList));
    return list instanceof Failure ? [] : list.items;
  }

  async nodePlatforms(): Promise<NodePlatform[]> {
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
          isUnderPressure: (status?.conditions ?? []).some(
            (condition) =>
              (condition.type === 'DiskPressure' || condition.type === 'PIDPressure') && condition.status === 'True',
          ),
          machine: status?.nodeInfo?.architecture ?? '',
          system: status?.nodeInfo?.osImage ?? '',
          images: status?.images?.flatMap(({ names = [] }) => names) ?? [],
          staticPodImages: staticPods.flatMap(({ spec }) => spec?.containers.flatMap(({ image }) => image ?? []) ?? []),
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
  async podState(podNamespace: string, name: string): Promise<{ readonly phase: string; readonly why: string }> {
    const pod = await this.get(`get the pod ${name}`, `/api/v1/namespaces/${podNamespace}/pods/${name}`, podObject);
    return { phase: pod.status?.phase ?? 'Pending', why: describePod(pod) };
  }

  /** Reads the install settings from the DaemonSet, so it works even if no pod has started. */
  async installedSettings(): Promise<InstalledSettings | undefined> {
    const daemonSet = await ignoreNotFound(this.#fetchDaemonSet());
    if (daemonSet === undefined) return undefined;
    const { template } = daemonSet.spec;
    const { containers } = template.spec;
    const variables = new Map(
      containers
        .flatMap(({ env }) => env)
        .flatMap(({ name, value }) => (value === undefined ? [] : [[name, value] as const])),
    );
    return {
      name:
        template.metadata?.annotations?.[clusterNameAnnotation] ??
        (variables.get('KUBECTL_ETCD_CLUSTER_NAME') || undefined),
      template: template.metadata?.labels?.[podTemplateLabelKey],
      program: template.metadata?.labels?.[agentBinaryLabelKey],
      image: containers[0]?.image,
      createdAt: daemonSet.metadata.creationTimestamp,
      installedAt: variables.get('KUBECTL_ETCD_INSTALLED'),
      autoEnroll: variables.get(autoEnrollVariable) === 'true',
      variables,
      declaration: template.metadata?.annotations?.[declarationAnnotation],
    };
  }

  /** Sets these variables of the agents' container, and its image if they name one. Changes nothing else. */
  async setAgentVariables(variables: ReadonlyMap<string, string>): Promise<void> {
    const env = [...variables].map(([name, value]) => ({ name, value }));
    const containers = [{ name: agentContainerName, image: variables.get('KUBECTL_ETCD_IMAGE'), env }];
    const metadata = { name: agentDaemonSetName, namespace: agentNamespace };
    const patch = { spec: { template: { spec: { containers } } } };
    await this.merge({ apiVersion: 'apps/v1', kind: 'DaemonSet', metadata }, patch, {
      dryRun: false,
      isStrategic: true,
    });
  }

  /** Whether all agent pods are ready and use the DaemonSet's newest template. */
  async isRolledOut(): Promise<boolean> {
    const { metadata, status } = await this.#fetchDaemonSet();
    const desiredCount = status.desiredNumberScheduled;
    return (
      status.observedGeneration === metadata.generation &&
      status.updatedNumberScheduled === desiredCount &&
      status.numberReady === desiredCount
    );
  }

  /** The message of the DaemonSet's latest FailedCreate event, if any. */
  async whyNoPod(): Promise<string | undefined> {
    const selector = `involvedObject.kind=DaemonSet,involvedObject.name=${agentDaemonSetName},reason=FailedCreate`;
    const path = `${namespacePath}/events?fieldSelector=${selector}`;
    const { items } = await this.get(`list events in the namespace ${agentNamespace}`, path, eventList);
    const timeOf = ({ lastTimestamp, eventTime }: (typeof items)[number]) =>
      Date.parse(lastTimestamp ?? eventTime ?? '') || 0;
    return items.sort((a, b) => timeOf(b) - timeOf(a))[0]?.message;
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
    podNamespace = agentNamespace,
  ): Promise<ExecTarget> {
    const url = new URL(
      `${this.server.replace(/\/$/, '')}/api/v1/namespaces/${podNamespace}/pods/${encodeURIComponent(pod)}/exec`.replace(
        /^http/,
        'ws',
      ),
    );
    for (const argument of command) url.searchParams.append('command', argument);
    const streams = { stdin: 'true', stdout: 'true', stderr: 'true', tty: 'false' };
    for (const [name, value] of Object.entries({ container: agentContainerName, ...streams })) {
      url.searchParams.set(name, value);
    }
    const options = {};
    await this.config.applyToHTTPSOptions(options);
    return { url: url.href, options, node };
  }

  async #fetchDaemonSet() {
    const path = `/apis/apps/v1/namespaces/${agentNamespace}/daemonsets/${agentDaemonSetName}`;
    return await this.get("get the agents' DaemonSet", path, agentsDaemonSet);
  }
}

/**
 * Reads the cluster name from the annotations of the agents' pods. With kustomize, the name appears only inside the
 * declaration annotation.
 */
async function clusterNameOf(pods: readonly Pod[]): Promise<string | undefined> {
  const annotationValues = (annotation: string) =>
    pods.flatMap(({ metadata }) => metadata?.annotations?.[annotation] ?? []);
  const annotatedName = annotationValues(clusterNameAnnotation).find((name) => v.is(clusterName, name));
  const [declaration] = annotationValues(declarationAnnotation);
  if (annotatedName !== undefined || declaration === undefined) return annotatedName;
  return (await import('../../../core/cluster/access/declared-name.ts')).declaredClusterName(declaration);
}

function toNodeInfo(name: string, node: Node, pods: readonly Pod[]): ClusterNodeInfo {
  const addresses = (node.status?.addresses ?? [])
    .filter(({ type }) => type !== 'Hostname')
    .map(({ address }) => address);
  const pod = pods
    .filter((candidate) => candidate.spec?.nodeName === name && candidate.metadata?.deletionTimestamp === undefined)
    .sort((a, b) => Number(isReady(b)) - Number(isReady(a)))[0];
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
      deployedBy: deployerOf(pod),
      ...(isReady(pod) ? {} : { reason: describePod(pod) }),
    },
  };
}

function deployerOf({ metadata }: Pod): AgentDeployer {
  if (metadata?.annotations?.[declarationAnnotation] !== undefined) return 'declaration';
  if (metadata?.labels?.[podTemplateLabelKey] === undefined) return 'manifests';
  return metadata.labels[agentBinaryLabelKey] === undefined ? 'image' : 'install';
}

function describePod({ status }: Pod): string {
  const state = status?.containerStatuses?.[0]?.state;
  const { reason = status?.phase ?? 'not ready', message = status?.message } =
    state?.waiting ?? state?.terminated ?? {};
  if (reason === 'Running') return 'its pod runs, but Kubernetes has not marked it as ready yet';
  return message === undefined ? reason : `${reason}: ${message}`;
}

const probeTimeoutMs = 4_000;

/**
 * Returns a failure if the API server is denying requests only because it is still starting.
 *
 * Until the server has read the RBAC roles from etcd, it denies everything to users outside system:masters, which
 * includes kubeadm's administrator since Kubernetes 1.29. If etcd is down, it stays in that state. Every user may
 * normally read `/readyz`, so a denial on that path reveals the state.
 * @returns undefined if the API server has started, or if we can't tell.
 */
async function stillStartingFailure(config: KubeConfig, signal: AbortSignal): Promise<Failure | undefined> {
  using deadline = new Deadline(probeTimeoutMs, signal);
  const result: unknown = await requestJson(config, '/readyz', { signal: deadline.signal }).catch(
    (error: unknown) => error,
  );
  if (!(result instanceof ApiStatusError)) return undefined;
  const { code, body } = result;
  // A denial for an anonymous user doesn't count, because a hardened cluster may always deny them /readyz.
  const isDenied = code === 403 && body.includes('cannot get path') && !body.includes('system:anonymous');
  if (!isDenied && !/^\[-\](?:informer-sync|poststarthook\/rbac)/m.test(body)) return undefined;
  return new Failure({
    reason: 'api-starting',
    what: `API server ${config.getCurrentCluster()?.server ?? ''} is still starting`,
    why: 'it denies requests until it has read the RBAC roles from etcd',
    next: advise`try again in a few seconds; if it stays like this, run on a control-plane node:\n$ sudo /var/lib/kubectl-etcd/program/current/kubectl-etcd doctor`,
  });
}

const labelKeysOf = (node: Node): string[] => Object.keys(node.metadata?.labels ?? {});
const kubeletVersionOf = (node: Node): string => node.status?.nodeInfo?.kubeletVersion ?? '';

/** Managed providers, recognized by a node's kubelet version or label. */
const managedProviders = [
  { name: 'Amazon EKS', version: /-eks-/, label: /^eks\.amazonaws\.com\// },
  { name: 'Google GKE', version: /-gke\./, label: /^cloud\.google\.com\/gke-/ },
  { name: 'Azure AKS', version: undefined, label: /^kubernetes\.azure\.com\/agentpool$/ },
] as const;

/**
 * Builds the failure for a cluster that lists no control-plane nodes.
 * @param workers a sample of the cluster's nodes, used to recognize the provider.
 */
function noControlPlaneRefusal(workers: readonly Node[] = []): Failure {
  const reason = 'no-control-plane-nodes';
  const provider = managedProviders.find(({ version, label }) =>
    workers.some(
      (node) => version?.test(kubeletVersionOf(node)) === true || labelKeysOf(node).some((key) => label.test(key)),
    ),
  );
  if (provider !== undefined) {
    return refusalFailure({
      reason,
      what: `this is a managed cluster (${provider.name}): the provider runs etcd, and gives nobody access to it`,
      next: "back up its objects through the Kubernetes API instead, with Velero or the provider's backup service",
    });
  }
  if (workers.some((node) => kubeletVersionOf(node).includes('+k0s'))) {
    return refusalFailure({
      reason,
      what: 'this is a k0s cluster whose controllers are not Kubernetes nodes, so no pod can run on them',
      next: advise`if they store their data in etcd, install the agents over SSH:\n$ kubectl etcd install --ssh root@CONTROLLER1,root@CONTROLLER2,root@CONTROLLER3`,
    });
  }
  return refusalFailure({
    reason,
    what: 'Kubernetes lists no control-plane nodes in this cluster',
    why: 'no node has the label node-role.kubernetes.io/control-plane or node-role.kubernetes.io/master; managed clusters hide theirs',
    next: advise`in a managed cluster the provider runs etcd. Otherwise label the nodes that run etcd, or install over SSH:\n$ kubectl etcd install --ssh root@HOST1,root@HOST2,root@HOST3`,
  });
}

/** Explains why agents can't work on these control-plane nodes. Undefined if there is no known obstacle. */
function unsupportedClusterFailure(nodes: readonly Node[]): Failure | undefined {
  if (nodes.length === 0) return undefined;
  if (nodes.every(({ status }) => status?.nodeInfo?.osImage?.startsWith('Talos') === true)) {
    return refusalFailure({
      reason: 'unsupported-cluster',
      what: 'the control-plane nodes run Talos, which allows no agent on the host',
      why: 'Talos runs etcd itself; kubectl etcd snapshot verify, objects and get can read its snapshots',
      next: advise`take a snapshot with Talos:\n$ talosctl -n IP etcd snapshot FILE`,
    });
  }
  // k3s labels every server that runs its embedded etcd.
  const lacksEtcd = (node: Node) =>
    kubeletVersionOf(node).includes('+k3s') && !labelKeysOf(node).includes('node-role.kubernetes.io/etcd');
  return nodes.every(lacksEtcd) ? k3sWithoutEtcdFailure(nodes) : undefined;
}

function k3sWithoutEtcdFailure(servers: readonly Node[]): Failure {
  // k3s records its flags (including those from configuration files) and its environment variables in these node
  // annotations.
  const settings = servers.flatMap(({ metadata }) =>
    ['k3s.io/node-args', 'k3s.io/node-env'].map((name) => metadata?.annotations?.[name] ?? ''),
  );
  if (settings.some((text) => /datastore[-_]endpoint/i.test(text))) {
    return refusalFailure({
      reason: 'unsupported-cluster',
      what: 'this k3s cluster uses an external datastore, not the embedded etcd',
      next: advise`back up a SQL database with its own tools. If it is etcd, install the agents on etcd's machines:\n$ kubectl etcd install --ssh root@ETCD1,root@ETCD2,root@ETCD3`,
    });
  }
  return refusalFailure({
    reason: 'unsupported-cluster',
    what: 'this k3s cluster has no etcd: it stores its data in SQLite',
    why: 'no server has the label node-role.kubernetes.io/etcd, or a --datastore-endpoint',
    next: 'back it up by copying db/ and token from /var/lib/rancher/k3s/server while k3s is stopped.\nTo move it to etcd instead, restart the server with --cluster-init, then install the agents',
  });
}
