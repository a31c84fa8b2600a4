/** Building blocks for all kinds of plans. Pure. */
import { posix } from 'node:path';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import type { NodeState } from '../../core/cluster/operation/messages.ts';
import {
  allSteps,
  type DataDirectories,
  type EtcdFlags,
  type Phase,
  type Plan,
  type NodeStep,
  type Step,
} from '../../core/cluster/operation/plan.ts';
import { type Workload, isApiServer, isEtcd } from '../../core/cluster/operation/workload.ts';
import { renderTable } from '../report/table.ts';

/**
 * A short grace period is enough, because all acknowledged writes are in etcd's write-ahead log. With a longer period,
 * open streams would delay the shutdown until it ran out.
 */
export const stopGracePeriodSeconds = 2;

export const mutatingPhaseOptions = { touches: true };

export type PhaseSteps = readonly { readonly node: string; readonly does: Step }[];

/** Who asks for an operation, when, and on which cluster. */
export interface PlanOrigin {
  readonly id: string;
  readonly now: Date;
  readonly by: string;
  readonly cluster: { readonly name: string; readonly uid?: string | undefined };
}

export function planHeader(
  kind: Plan['kind'],
  title: string,
  { id, now, by: requestedBy, cluster: { name, uid } }: PlanOrigin,
) {
  const cluster = { name, ...omitUndefined({ uid }) };
  return { format: 1, id, kind, title, cluster, createdAt: now.toISOString(), by: requestedBy } as const;
}

/**
 * Builds a phase and assigns its step IDs. They have the form `PHASE.NODE.KIND`, and are unique as long as the phase
 * names are unique.
 */
export function createPhase(
  name: string,
  description: string,
  steps: PhaseSteps,
  options: Pick<Phase, 'touches' | 'servesNewData' | 'inTurn' | 'undoneInTurn'> = {},
): Phase {
  const stepCounts = new Map<string, number>();
  const toNodeStep = ({ node, does: step }: PhaseSteps[number]): NodeStep => {
    const previousCount = stepCounts.get(`${node} ${step.kind}`) ?? 0;
    stepCounts.set(`${node} ${step.kind}`, previousCount + 1);
    return { id: `${name}.${node}.${step.kind}${previousCount === 0 ? '' : previousCount + 1}`, node, does: step };
  };
  return { name, what: description, steps: steps.map(toNodeStep), ...options };
}

/** Whether an operation can change etcd's flags, in its static pod manifest or its unit's environment. */
export function hasEditableEtcdFlags(workload: Workload): boolean {
  if (!isEtcd(workload) || workload.by === 'process') return false;
  return workload.by === 'static-pod' || workload.configuration !== undefined;
}

/**
 * The flag changes for starting etcd on a new cluster's data, as far as we can edit the flags. We set --initial-cluster
 * and --initial-cluster-state so that etcd fails on an empty directory; with kubeadm's flags, it would start a new
 * cluster there. We remove a leftover --force-new-cluster, because the member would expel all the others.
 */
export function newClusterFlags({ workloads, etcd }: NodeState, initialCluster: string): { etcdFlags?: EtcdFlags } {
  const etcdFlags = {
    ...(workloads.some(hasEditableEtcdFlags)
      ? { 'initial-cluster': initialCluster, 'initial-cluster-state': 'existing' }
      : {}),
    ...(etcd?.initial?.forcesNewCluster === true ? { 'force-new-cluster': null } : {}),
  };
  return Object.keys(etcdFlags).length === 0 ? {} : { etcdFlags };
}

/**
 * The phase that writes etcd's flags to kubeadm-config, from which `kubeadm upgrade` generates the manifests. It has no
 * step unless a node runs both an API server and a static pod of etcd.
 * @param again the command with which to retry, for the warning if the step fails.
 */
export function recordSettingsPhase(etcdFlags: EtcdFlags, again: string, nodeStates: readonly NodeState[]): Phase {
  const steps = nodeStates.flatMap(({ node, etcd, apiServer }) =>
    etcd?.host === 'static-pod' && apiServer !== undefined
      ? { node, does: { kind: 'record-settings', apiServer, etcdFlags, again } as const }
      : [],
  );
  return createPhase('record', 'update kubeadm-config, so that upgrades keep the settings', steps.slice(0, 1));
}

/**
 * Adds a last phase to a plan that sets --initial-cluster-state in a manifest. Without it, the next `kubeadm upgrade`
 * would remove that flag, and a node that loses its data could start an empty cluster again.
 */
export function withGuardRecorded(plan: Plan, nodeStates: readonly NodeState[]): Plan {
  const steps = allSteps(plan);
  const setsGuard = steps.some(
    ({ does }) =>
      does.kind === 'draft-configuration' ||
      (does.kind === 'start' && does.etcdFlags?.['initial-cluster-state'] === 'existing'),
  );
  if (!setsGuard) return plan;
  // Prefer an API server that the plan has seen ready. One that the plan leaves stopped can't be used.
  const lastStepOf = ({ node }: NodeState) =>
    steps.findLast(
      (step) =>
        step.node === node &&
        (step.does.kind === 'start' || step.does.kind === 'stop') &&
        step.does.workloads.some(isApiServer),
    )?.does.kind;
  const participants = nodeStates.filter(({ node }) => plan.nodes.includes(node));
  const phase = recordSettingsPhase(
    { 'initial-cluster-state': 'existing' },
    'kubectl etcd config set initial-cluster-state=existing',
    [
      ...participants.filter((state) => lastStepOf(state) === 'start'),
      ...participants.filter((state) => lastStepOf(state) === undefined && state.status !== undefined),
    ],
  );
  return phase.steps.length === 0
    ? plan
    : { ...plan, phases: [...plan.phases, { ...phase, touches: true, servesNewData: true }] };
}

/** Gives the workload's set-aside manifest or unit configuration a path specific to this operation. */
export function withOperationStashPath(id: string, workload: Workload): Workload {
  const operationSpecificPath = (stashPath: string) =>
    posix.join(posix.dirname(stashPath), id, posix.basename(stashPath));
  const { configuration } = workload;
  const configurationField = configuration && {
    configuration: { ...configuration, aside: operationSpecificPath(configuration.aside) },
  };
  return {
    ...workload,
    ...(workload.by === 'static-pod' && workload.isHeld !== true
      ? { aside: operationSpecificPath(workload.aside) }
      : {}),
    ...configurationField,
  };
}

/** Adds the paths of this operation's folders, which are next to the data directories. */
export function operationDirectories(
  id: string,
  { dataDir, walDir, besideData, besideWal }: NonNullable<NodeState['places']>,
): DataDirectories {
  return {
    dataDir,
    ...omitUndefined({ walDir }),
    besideData: posix.join(besideData, id),
    ...(besideWal === undefined ? {} : { besideWal: posix.join(besideWal, id) }),
  };
}

/** One line per phase, shown before the confirmation prompt. */
export function renderPhaseTable({ phases }: Pick<Plan, 'phases'>): string[] {
  const rows = phases.map(({ name, what, steps }, index) => ({
    phase: `${index + 1} ${name}`,
    nodes: [...new Set(steps.map(({ node }) => node))].join(' '),
    what,
  }));
  return renderTable(
    [
      { header: 'phase', cell: (row: (typeof rows)[number]) => row.phase },
      { header: 'on', cell: (row) => row.nodes },
      { header: 'what', cell: (row) => row.what },
    ],
    rows,
  );
}
