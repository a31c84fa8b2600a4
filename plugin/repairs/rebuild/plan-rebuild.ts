/** Plans a restore onto new machines, followed by the start of the control plane. Pure. */
import { posix } from 'node:path';
import { commonMarks } from '../../../core/kubernetes/node.ts';
import { stagedManifestsFolder } from '../../../core/operation/paths.ts';
import type { ApiServerEndpoint, Phase, Plan, Step, StepOfKind } from '../../../core/operation/plan.ts';
import { type Workload, isEtcd } from '../../../core/operation/workload.ts';
import { createPhase } from '../../operation/plan-parts.ts';
import { newCaFollowUp, publishPhase } from '../restore/new-control-plane.ts';
import { planRestore, type RestorePlanInput } from '../restore/plan-restore.ts';
import { stepsOnEachNode, workloadsWithStashPaths } from '../restore/ready-node.ts';
import { controlPlaneComponents } from './files-for.ts';
import { storedClusterConfiguration, storedKubeletConfiguration } from './kubeadm-configuration.ts';
import type { Machine } from './machine.ts';
import { bracketIfIpv6, type BackedUpNode } from './old-node.ts';
import type { ClusterInSnapshot } from './recorded-cluster.ts';
import { criSocketOf, listLostNodes } from './successors.ts';
import type { MachineAddress } from './target.ts';

export interface RebuildPlanInput extends RestorePlanInput {
  readonly machines: readonly (MachineAddress & Partial<Pick<Machine, 'destination'>>)[];
  readonly old: BackedUpNode;
  readonly recorded: ClusterInSnapshot;
  readonly endpoint: string;
  /** The shared keys that had to be generated: see `ClusterKeys`. Absent if a recovery bundle has all keys. */
  readonly newKeys?: readonly string[] | undefined;
  readonly isRehearsal?: boolean;
  /** Set if the user goes on although the old cluster's agents answer. */
  readonly isOriginalRunning?: boolean;
  /** The text of etcd's manifest, by node, for the nodes that don't have it yet. */
  readonly drafts: ReadonlyMap<string, string>;
}

export function planRebuild(facts: RebuildPlanInput): Plan {
  const { cluster, snapshot, machines } = facts;
  // The old machines get no fence, because new ones may take their names. A copy doesn't even watch them: it must
  // never advise stopping the original.
  const isCopy = facts.isRehearsal === true || facts.isOriginalRunning === true;
  const taken = facts.nodes.flatMap(({ etcd }) => etcd.peerUrls);
  const formerMembers = (isCopy ? [] : (snapshot.members ?? []))
    .filter(({ peerUrls }) => !peerUrls.some((url) => taken.includes(url)))
    .map(({ id, name, peerUrls }) => ({ node: name || id, id, name, peerUrls: [...peerUrls] }));
  const restored = planRestore({ ...facts, formerMembers });
  // Don't stop units that haven't started yet, because a rollback would then start them.
  const skipped = ['stop-control-plane', 'start-api-server', 'start-control-plane'];
  // etcd runs only on machines that an earlier version has set up.
  if (!facts.nodes.some(({ places }) => places.hasMember)) skipped.push('stop-etcd');
  const unchanged = restored.phases.find(({ name }) => name === 'stop-etcd')?.assumes ?? [];
  const adapted = (phase: Phase): Phase => {
    if (phase.name === 'prepare') return withDrafts(phase, facts);
    const isFirstToTouch = phase.name === 'exchange' && skipped.includes('stop-etcd');
    return isFirstToTouch ? { ...phase, assumes: [...unchanged, ...(phase.assumes ?? [])] } : phase;
  };
  const sorted = machines.toSorted((one, other) => (one.name < other.name ? -1 : 1));
  return {
    ...restored,
    title: `rebuild ${cluster.name} from ${posix.basename(snapshot.file)}`,
    isRebuild: true,
    aftermath: [
      ...(restored.aftermath ?? []),
      // After a rehearsal, the user's kubeconfig must keep leading to the original.
      ...(facts.newKeys?.includes('ca') === true && facts.isRehearsal !== true
        ? [newCaFollowUp(machines[0]?.destination)]
        : []),
    ],
    phases: [
      ...restored.phases.filter(({ name }) => !skipped.includes(name)).map(adapted),
      ...controlPlanePhases(sorted, facts),
    ],
  };
}

/** Writes etcd's manifests first, out of the kubelet's sight, so that the rehearsal can try editing them. */
function withDrafts(prepare: Phase, { id, nodes, drafts }: RebuildPlanInput): Phase {
  const written = stepsOnEachNode(nodes, ({ name, nodeState }) => {
    const text = drafts.get(name);
    const workload = workloadsWithStashPaths(id, nodeState).find(isEtcd);
    return text === undefined || workload === undefined ? [] : [{ kind: 'draft-configuration', workload, text }];
  });
  return { ...prepare, steps: [...createPhase(prepare.name, prepare.what, written).steps, ...prepare.steps] };
}

const servesNewData = { touches: true, servesNewData: true };

function controlPlanePhases(machines: RebuildPlanInput['machines'], facts: RebuildPlanInput): Phase[] {
  const [first] = machines;
  if (first === undefined) throw new Error('a rebuild needs at least one machine');
  const apiServer = apiServerOf(first, facts.old);
  const records = updateRecords(machines, apiServer, facts);
  const start = (machine: Pick<Machine, 'name' | 'address'>, components: readonly string[]) => ({
    node: machine.name,
    does: {
      kind: 'start',
      workloads: components.map((component) => parked(component, machine.name, facts.old)),
      ...(components.includes('kube-apiserver') ? { apiServer: apiServerOf(machine, facts.old) } : {}),
    } satisfies Step,
  });
  return [
    createPhase(
      'start-api-server',
      machines.length === 1 ? 'the API server, until it is ready' : 'the API servers, until they are ready',
      machines.map((machine) => start(machine, ['kube-apiserver'])),
      servesNewData,
    ),
    ...recreatePhases(first.name, records, facts),
    createPhase(
      'start-control-plane',
      'controller-manager and scheduler; a write and a read',
      [
        ...machines.map((machine) => start(machine, controlPlaneComponents.slice(1))),
        { node: first.name, does: { kind: 'canary', apiServer } },
      ],
      servesNewData,
    ),
    ...publishPhases(first.name, apiServer, facts),
    createPhase(
      'update-records',
      "nodes, endpoints and kubeadm's ConfigMaps name these machines",
      [{ node: first.name, does: records }],
      servesNewData,
    ),
  ];
}

/**
 * A Node's provider ID can't be changed, and the cloud controller deletes a Node whose ID names a lost machine. So a
 * Node that keeps its name is deleted first. Its kubelet registers only at startup.
 */
function recreatePhases(node: string, records: StepOfKind<'update-records'>, { recorded }: RebuildPlanInput): Phase[] {
  const { kind, apiServer, nodes, joined } = records;
  const gone = recorded.nodes.flatMap(({ name, providerId }) =>
    providerId !== undefined && joined.includes(name) ? name : [],
  );
  if (gone.length === 0) return [];
  const does: Step = { kind, apiServer, nodes, gone, joined: [], labels: {}, taints: [] };
  const restarts = gone.map((name) => ({ node: name, does: { kind: 'restart-kubelet' } as const }));
  return [
    createPhase('remove-nodes', "the Nodes that have a lost machine's provider ID", [{ node, does }], servesNewData),
    createPhase('register-nodes', 'their kubelets register again', restarts, servesNewData),
  ];
}

/** Comes before `update-records`, which would erase the old address, and leaves the Nodes to that step. */
function publishPhases(node: string, apiServer: ApiServerEndpoint, facts: RebuildPlanInput): Phase[] {
  const { recorded, machines, old, endpoint, newKeys } = facts;
  if (newKeys === undefined && endpoint === old.endpoint) return [];
  const keep = [...recorded.nodes.filter(({ isControlPlane }) => isControlPlane), ...machines].map(({ name }) => name);
  return [
    publishPhase({
      node,
      step: { apiServer, nodes: [], keep, hasNewTokenKey: newKeys?.includes('sa') === true, endpoint },
    }),
  ];
}

/**
 * A component that set-up.sh keeps from starting, by parking its static pod manifest or adding a drop-in to its unit.
 */
function parked(component: string, node: string, { units }: BackedUpNode): Workload {
  const unit = units.find((each) => each.component === component)?.name;
  if (unit !== undefined)
    return { by: 'systemd', component, unit, mark: `${stagedManifestsFolder}/${component}.service` };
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

function updateRecords(
  machines: RebuildPlanInput['machines'],
  apiServer: ApiServerEndpoint,
  { recorded, old, endpoint }: RebuildPlanInput,
): StepOfKind<'update-records'> {
  const target = { cluster: recorded, old, machines, endpoint };
  const before = recorded.nodes.filter(({ isControlPlane, name }) => isControlPlane || name === old.name);
  const known = new Set(before.map(({ name }) => name));
  const names = machines.map(({ name }) => name);
  // Without kubeadm, control-plane nodes often have no role label.
  const isNew = (name: string) =>
    !known.has(name) && (old.units.length === 0 || !recorded.nodes.some((node) => node.name === name));
  const isRecreated = (name: string) => before.some((node) => node.name === name && node.providerId !== undefined);
  const marksOf = (nodes: typeof before) => {
    const { labels, taints } = commonMarks(nodes.length > 0 ? nodes : before);
    return { labels, taints: [...taints] };
  };
  const replaced = new Map(listLostNodes(target).map(({ name, successor }) => [successor?.name, name]));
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
      port: old.port,
      marks: marksOf(before.filter(({ name }) => name === replaced.get(machine.name))),
      criSocket: criSocketOf(machine),
    })),
    joined: old.kubeletConf === undefined ? [] : names.filter((name) => isNew(name) || isRecreated(name)),
    ...marksOf(before),
    configMaps: [
      ...(recorded.kubeadm === undefined ? [] : [{ name: 'kubeadm-config', data: { ClusterConfiguration } }]),
      ...(recorded.kubeletConfigMap === undefined ? [] : [{ name: recorded.kubeletConfigMap, data: { kubelet } }]),
    ],
    gone: [...known].filter((name) => !names.includes(name)),
    ...(endpoint === old.endpoint ? {} : { endpoint: { from: old.endpoint, to: endpoint } }),
  };
}
