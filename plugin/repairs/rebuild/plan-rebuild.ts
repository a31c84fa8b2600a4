/** Plans a restore onto new machines, followed by the start of the control plane. Pure. */
import { posix } from 'node:path';
import { commonMarks } from '../../../core/data/kubernetes/node.ts';
import { stagedManifestsFolder } from '../../../core/cluster/operation/paths.ts';
import type { ApiServerEndpoint, Phase, Plan, Step, StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { type Workload, isEtcd } from '../../../core/cluster/operation/workload.ts';
import { withGuardRecorded, createPhase } from '../../operation/plan-parts.ts';
import { newCaFollowUp, publishPhase } from '../restore/new-control-plane.ts';
import { planRestore, withOldDataSavedLast, type RestorePlanInput } from '../restore/plan-restore.ts';
import { stepsOnEachNode, workloadsWithStashPaths } from '../restore/restorable-node.ts';
import { controlPlaneComponents } from './machine-files.ts';
import { storedClusterConfiguration, storedKubeletConfiguration } from './kubeadm-configuration.ts';
import type { Machine } from './machine.ts';
import { bracketIfIpv6, type BackedUpNode } from './old-node.ts';
import type { ClusterInSnapshot } from './recorded-cluster.ts';
import { criSocketOf, listLostNodes } from './successors.ts';
import type { MachineAddress } from './target.ts';

export interface RebuildPlanInput extends RestorePlanInput {
  readonly machines: readonly (MachineAddress & Partial<Pick<Machine, 'destination'>>)[];
  readonly oldNode: BackedUpNode;
  readonly snapshotCluster: ClusterInSnapshot;
  readonly endpoint: string;
  /** The shared keys that had to be generated: see `ClusterKeys`. Absent if a recovery bundle has all keys. */
  readonly newKeys?: readonly string[] | undefined;
  readonly isRehearsal?: boolean;
  /** Set if the user continues even though the old cluster's agents still answer. */
  readonly isOriginalRunning?: boolean;
  /** The text of etcd's manifest, by node, for the nodes that don't have it yet. */
  readonly drafts: ReadonlyMap<string, string>;
}

export function planRebuild(input: RebuildPlanInput): Plan {
  const { cluster, snapshot, machines } = input;
  // The old machines aren't fenced, because new machines may take their names. A copy of a running cluster doesn't
  // watch for the old members either, because its agents must never advise stopping the original cluster.
  const isCopy = input.isRehearsal === true || input.isOriginalRunning === true;
  const newPeerUrls = input.nodes.flatMap(({ etcd }) => etcd.peerUrls);
  const formerMembers = (isCopy ? [] : (snapshot.members ?? []))
    .filter(({ peerUrls }) => !peerUrls.some((url) => newPeerUrls.includes(url)))
    .map(({ id, name, peerUrls }) => ({ node: name || id, id, name, peerUrls: [...peerUrls] }));
  const restorePlan = planRestore({ ...input, formerMembers });
  // Don't stop units that haven't started yet, because a rollback would then start them.
  const skippedPhases = ['stop-control-plane', 'start-api-server', 'start-control-plane', 'record'];
  // Usually there is no etcd to stop. It is already running only on machines that an earlier version of this tool has
  // set up.
  if (!input.nodes.some(({ places }) => places.hasMember)) skippedPhases.push('stop-etcd');
  const stopAssumptions = restorePlan.phases.find(({ name }) => name === 'stop-etcd')?.assumes ?? [];
  const adaptPhase = (phase: Phase): Phase => {
    if (phase.name === 'prepare') return withDrafts(phase, input);
    const isFirstMutatingPhase = phase.name === 'exchange' && skippedPhases.includes('stop-etcd');
    return isFirstMutatingPhase ? { ...phase, assumes: [...stopAssumptions, ...(phase.assumes ?? [])] } : phase;
  };
  const sortedMachines = machines.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  const plan: Plan = {
    ...restorePlan,
    title: `rebuild ${cluster.name} from ${posix.basename(snapshot.file)}`,
    isRebuild: true,
    aftermath: [
      ...(restorePlan.aftermath ?? []),
      // Omit the advice about the new CA in a rehearsal, because the user's kubeconfig must keep pointing to the
      // original cluster.
      ...(input.newKeys?.includes('ca') === true && input.isRehearsal !== true
        ? [newCaFollowUp(machines[0]?.destination)]
        : []),
    ],
    phases: withOldDataSavedLast([
      ...restorePlan.phases.filter(({ name }) => !skippedPhases.includes(name)).map(adaptPhase),
      ...controlPlanePhases(sortedMachines, input),
    ]),
  };
  // The nodes were inspected before they had an API server.
  const nodeStates = input.nodes.flatMap(({ name, nodeState }) =>
    sortedMachines.flatMap((machine) =>
      machine.name === name ? { ...nodeState, apiServer: apiServerOf(machine, input.oldNode) } : [],
    ),
  );
  return withGuardRecorded(plan, nodeStates);
}

/** Writes etcd's manifests first, outside the kubelet's folder, so that the `rehearse` step can try editing them. */
function withDrafts(preparePhase: Phase, { id, nodes, drafts }: RebuildPlanInput): Phase {
  const draftSteps = stepsOnEachNode(nodes, ({ name, nodeState }) => {
    const text = drafts.get(name);
    const workload = workloadsWithStashPaths(id, nodeState).find(isEtcd);
    return text === undefined || workload === undefined ? [] : [{ kind: 'draft-configuration', workload, text }];
  });
  return {
    ...preparePhase,
    steps: [...createPhase(preparePhase.name, preparePhase.what, draftSteps).steps, ...preparePhase.steps],
  };
}

const servingPhaseOptions = { touches: true, servesNewData: true };

function controlPlanePhases(machines: RebuildPlanInput['machines'], input: RebuildPlanInput): Phase[] {
  const [firstMachine, ...otherMachines] = machines;
  if (firstMachine === undefined) throw new Error('a rebuild needs at least one machine');
  const apiServer = apiServerOf(firstMachine, input.oldNode);
  const recordsStep = updateRecordsStep(machines, apiServer, input);
  const startStep = (machine: Pick<Machine, 'name' | 'address'>, components: readonly string[]) => ({
    node: machine.name,
    does: {
      kind: 'start',
      workloads: components.map((component) => stagedWorkload(component, machine.name, input.oldNode)),
      ...(components.includes('kube-apiserver') ? { apiServer: apiServerOf(machine, input.oldNode) } : {}),
    } satisfies Step,
  });
  return [
    createPhase(
      'start-api-server',
      `the ${otherMachines.length === 0 ? '' : 'first '}API server, until it is ready`,
      [startStep(firstMachine, ['kube-apiserver'])],
      servingPhaseOptions,
    ),
    ...recreatePhases(firstMachine.name, recordsStep, input),
    createPhase(
      'start-control-plane',
      `${otherMachines.length === 0 ? '' : 'the other API servers, '}controller-manager and scheduler; a write and a read`,
      [
        ...otherMachines.map((machine) => startStep(machine, ['kube-apiserver'])),
        ...machines.map((machine) => startStep(machine, controlPlaneComponents.slice(1))),
        { node: firstMachine.name, does: { kind: 'canary', apiServer } },
      ],
      servingPhaseOptions,
    ),
    ...publishPhases(firstMachine.name, apiServer, input),
    createPhase(
      'update-records',
      "nodes, endpoints and kubeadm's ConfigMaps name these machines",
      [{ node: firstMachine.name, does: recordsStep }],
      servingPhaseOptions,
    ),
  ];
}

/**
 * Recreates the Nodes that keep their name but have a lost machine's provider ID. A provider ID can't be changed, and
 * the cloud controller would delete such a Node. So we delete the Node first, and restart its kubelet, which registers
 * only at startup.
 */
function recreatePhases(
  node: string,
  recordsStep: StepOfKind<'update-records'>,
  { snapshotCluster }: RebuildPlanInput,
): Phase[] {
  const { kind, apiServer, nodes, joined } = recordsStep;
  const recreatedNodes = snapshotCluster.nodes.flatMap(({ name, providerId }) =>
    providerId !== undefined && joined.includes(name) ? name : [],
  );
  if (recreatedNodes.length === 0) return [];
  const removeNodesStep: Step = { kind, apiServer, nodes, gone: recreatedNodes, joined: [], labels: {}, taints: [] };
  const restartSteps = recreatedNodes.map((name) => ({ node: name, does: { kind: 'restart-kubelet' } as const }));
  return [
    createPhase(
      'remove-nodes',
      "the Nodes that have a lost machine's provider ID",
      [{ node, does: removeNodesStep }],
      servingPhaseOptions,
    ),
    createPhase('register-nodes', 'their kubelets register again', restartSteps, servingPhaseOptions),
  ];
}

/**
 * Publishes new keys or a new endpoint. This must come before `update-records`, which erases the old address. Changes
 * to the Nodes are left to `update-records`.
 */
function publishPhases(node: string, apiServer: ApiServerEndpoint, input: RebuildPlanInput): Phase[] {
  const { snapshotCluster, machines, oldNode, endpoint, newKeys } = input;
  if (newKeys === undefined && endpoint === oldNode.endpoint) return [];
  const nodesToKeep = [...snapshotCluster.nodes.filter(({ isControlPlane }) => isControlPlane), ...machines].map(
    ({ name }) => name,
  );
  return [
    publishPhase({
      node,
      step: { apiServer, nodes: [], keep: nodesToKeep, hasNewTokenKey: newKeys?.includes('sa') === true, endpoint },
    }),
  ];
}

/**
 * A component that set-up.sh keeps from starting, by parking its static pod manifest or adding a drop-in to its unit.
 */
function stagedWorkload(component: string, node: string, { units }: BackedUpNode): Workload {
  const unit = units.find((unit) => unit.component === component)?.name;
  if (unit !== undefined) {
    return { by: 'systemd', component, unit, mark: `${stagedManifestsFolder}/${component}.service` };
  }
  return {
    by: 'static-pod',
    component,
    container: component,
    namespace: 'kube-system',
    pod: `${component}-${node}`,
    file: `/etc/kubernetes/manifests/${component}.yaml`,
    aside: `${stagedManifestsFolder}/${component}.yaml`,
  };
}

function apiServerOf({ address }: Pick<Machine, 'address'>, { port, kubeletClient }: BackedUpNode): ApiServerEndpoint {
  return { url: `https://${bracketIfIpv6(address)}:${port}`, ...kubeletClient };
}

function updateRecordsStep(
  machines: RebuildPlanInput['machines'],
  apiServer: ApiServerEndpoint,
  { snapshotCluster, oldNode, endpoint }: RebuildPlanInput,
): StepOfKind<'update-records'> {
  const target = { cluster: snapshotCluster, oldNode, machines, endpoint };
  const oldControlPlane = snapshotCluster.nodes.filter(
    ({ isControlPlane, name }) => isControlPlane || name === oldNode.name,
  );
  const oldNames = new Set(oldControlPlane.map(({ name }) => name));
  const newNames = machines.map(({ name }) => name);
  // Without kubeadm, control-plane nodes often have no role label, so a machine is new only if no Node in the snapshot
  // has its name.
  const isNew = (name: string) =>
    !oldNames.has(name) && (oldNode.units.length === 0 || !snapshotCluster.nodes.some((node) => node.name === name));
  const isRecreated = (name: string) =>
    oldControlPlane.some((node) => node.name === name && node.providerId !== undefined);
  const labelsAndTaintsOf = (nodes: typeof oldControlPlane) => {
    const { labels, taints } = commonMarks(nodes.length > 0 ? nodes : oldControlPlane);
    return { labels, taints: [...taints] };
  };
  const predecessorByName = new Map(listLostNodes(target).map(({ name, successor }) => [successor?.name, name]));
  const [ClusterConfiguration, kubelet] = [
    storedClusterConfiguration(target).text,
    storedKubeletConfiguration(target).text,
  ];
  return {
    kind: 'update-records',
    apiServer,
    nodes: machines.map((machine) => ({
      name: machine.name,
      address: machine.address,
      port: oldNode.port,
      marks: labelsAndTaintsOf(oldControlPlane.filter(({ name }) => name === predecessorByName.get(machine.name))),
      criSocket: criSocketOf(machine),
    })),
    joined: oldNode.kubeletConf === undefined ? [] : newNames.filter((name) => isNew(name) || isRecreated(name)),
    ...labelsAndTaintsOf(oldControlPlane),
    configMaps: [
      ...(snapshotCluster.kubeadm === undefined ? [] : [{ name: 'kubeadm-config', data: { ClusterConfiguration } }]),
      ...(snapshotCluster.kubeletConfigMap === undefined
        ? []
        : [{ name: snapshotCluster.kubeletConfigMap, data: { kubelet } }]),
    ],
    gone: [...oldNames].filter((name) => !newNames.includes(name)),
    ...(endpoint === oldNode.endpoint ? {} : { endpoint: { from: oldNode.endpoint, to: endpoint } }),
  };
}
