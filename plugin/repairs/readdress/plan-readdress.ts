/** Plans the move of nodes to new addresses. Pure. */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import { applyAddressMappings, type AddressMappings } from '../../../core/cluster/operation/address-moves.ts';
import type { NodeStep, Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { quotedCommand, withStartLimitReset } from '../../../core/base/text/shell.ts';
import { createPhase, mutatingPhaseOptions, type PhaseSteps, planHeader } from '../../operation/plan-parts.ts';
import { planRecover, type RecoverPlanInput } from '../recover/plan-recover.ts';
import type { RecoveryInput } from '../recover/refusals.ts';
import { withAddOnRestarts } from '../restart-add-ons.ts';
import type { RestorableNode } from '../restore/restorable-node.ts';
import { hasUnusableData } from '../unusable-data.ts';
import { rollingReaddressPhases, type RollingReaddressInput } from './rolling-readdress.ts';
import { addressReplacementSteps, type NodeReaddressPlan } from './node-change.ts';
import { addressReplacementSedScript } from './worker-moves.ts';

export interface ReaddressPlanInput extends RollingReaddressInput, Pick<RecoverPlanInput, 'now' | 'by' | 'cluster'> {
  /** The moves that apply to the whole cluster. */
  readonly moves: AddressMappings;
  /** Earlier moves that kubeadm's ConfigMaps still lack. */
  readonly unrecorded?: AddressMappings;
  /** Set if there is no quorum that could update the member list. */
  readonly recovery: RecoveryInput | undefined;
  /** Nodes whose agents don't answer. */
  readonly unreached: readonly string[];
}

export function planReaddress(input: ReaddressPlanInput): Plan {
  const { changes, recovery } = input;
  const recoveryPlan = recovery && planReaddressByRecovery(input, recovery);
  const stepsOnNodes = (stepsOf: (change: NodeReaddressPlan) => Step[]) =>
    changes.flatMap((change) => stepsOf(change).map((action) => ({ node: change.node.name, does: action })));
  const irreversibleOptions = { ...mutatingPhaseOptions, servesNewData: true };
  const { moves, unrecorded = [] } = input;
  const movesToRecord = [
    ...unrecorded.map(({ from, to }) => ({ from, to: applyAddressMappings(to, moves) })),
    ...moves,
  ];
  const stoppedChanges = recovery === undefined ? changes.filter(({ node }) => hasUnusableData(node.nodeState)) : [];
  const recordSteps = moveRecordsSteps(
    changes.filter((change) => !stoppedChanges.includes(change)),
    movesToRecord,
  );
  const leavesMovesUnrecorded = recordSteps.length === 0 && moveRecordsSteps(stoppedChanges, movesToRecord).length > 0;
  const phases = [
    createPhase(
      'prepare',
      'new certificates, beside the old ones',
      stepsOnNodes(({ pairs }) => (pairs.length === 0 ? [] : [{ kind: 'issue-certificates', pairs: [...pairs] }])),
    ),
    ...(recoveryPlan?.phases ?? rollingReaddressPhases(input)),
    createPhase('move-records', "kubeadm's ConfigMaps and kube-proxy", recordSteps, irreversibleOptions),
  ];
  const plan: Plan = {
    ...planHeader('readdress', 'move nodes to their new addresses', input),
    // A recovery also rejoins nodes that have nothing to move, such as one that serves a separate cluster.
    nodes: [...new Set([...changes.map(({ node }) => node.name), ...(recoveryPlan?.nodes ?? [])])].sort(),
    ...omitUndefined({ leftOut: recoveryPlan?.leftOut }),
    ...(recovery === undefined && input.servingNodes.length === 0 ? { beganWithoutQuorum: true } : {}),
    ...(leavesMovesUnrecorded ? { unrecordedMoves: movesToRecord } : {}),
    phases: phases.filter(({ steps }) => steps.length > 0),
    aftermath: [
      ...stoppedChanges.map(({ node }) => ({
        what: `etcd on ${node.name} stays stopped until its data is repaired`,
        next: advise`$ kubectl etcd doctor --fix`,
      })),
      ...(leavesMovesUnrecorded
        ? [
            {
              what: "once an API server works, update kubeadm's ConfigMaps and the workers",
              next: advise`$ kubectl etcd readdress`,
            },
          ]
        : []),
      ...(recoveryPlan?.aftermath ?? []),
      ...readdressFollowUps(input),
    ],
  };
  return withAddOnRestarts(
    plan,
    changes.map(({ node }) => node.nodeState),
  );
}

/** Builds a `recover` plan for the nodes' new configuration, and makes the edits while everything is stopped. */
function planReaddressByRecovery(input: ReaddressPlanInput, recovery: RecoveryInput): Plan {
  const { id, changes } = input;
  const withNewAddresses = <Node extends RestorableNode>(node: Node): Node => {
    const change = changes.find((change) => change.node.name === node.name);
    if (change === undefined) return node;
    const { etcd, moves } = change;
    const { apiServer } = node.nodeState;
    const apiServerField = omitUndefined({
      apiServer: apiServer && { ...apiServer, url: applyAddressMappings(apiServer.url, moves) },
    });
    return { ...node, etcd, nodeState: { ...node.nodeState, etcd, ...apiServerField } };
  };
  const plan = planRecover({
    ...input,
    ...recovery,
    survivor: withNewAddresses(recovery.survivor),
    others: recovery.others.map(withNewAddresses),
  });
  const steps = changes.flatMap((change) =>
    addressReplacementSteps(id, change).map((action) => ({ node: change.node.name, does: action })),
  );
  const replacePhase = createPhase(
    'replace-addresses',
    'in certificates, manifests and kubeconfigs',
    steps,
    mutatingPhaseOptions,
  );
  const restartedNodes = steps.filter(({ does }) => does.kind === 'restart-kubelet').map(({ node }) => node);
  const downNodes = changes.filter(({ node }) => node.nodeState.status === undefined).map(({ node }) => node.name);
  const adaptStep = ({ node, does: action }: NodeStep): Step => {
    if (action.kind === 'list-members' && restartedNodes.includes(node)) return { ...action, restartsKubelet: true };
    if (action.kind !== 'stop' || !downNodes.includes(node)) return action;
    // This etcd can't serve at its old address, so drop the fields that would make a rollback wait for it to serve.
    const { workloads, graceSeconds, startsAgain } = action;
    return { kind: 'stop', workloads, graceSeconds, startsAgain };
  };
  const phases = plan.phases
    .map((phase) => ({ ...phase, steps: phase.steps.map((step) => ({ ...step, does: adaptStep(step) })) }))
    .flatMap((phase) => (phase.name === 'stop-etcd' ? [phase, replacePhase] : [phase]));
  return { ...plan, phases };
}

function moveRecordsSteps(changes: readonly NodeReaddressPlan[], moves: AddressMappings): PhaseSteps {
  const apiServerChanges = changes.filter(({ node }) => node.nodeState.apiServer !== undefined);
  const change = apiServerChanges.find(({ restartsEtcd }) => restartsEtcd) ?? apiServerChanges[0];
  const oldApiServer = change?.node.nodeState.apiServer;
  if (change === undefined || oldApiServer === undefined || moves.length === 0) return [];
  const apiServer = { ...oldApiServer, url: applyAddressMappings(oldApiServer.url, change.moves) };
  return [{ node: change.node.name, does: { kind: 'move-records', apiServer, moves: [...moves] } }];
}

function readdressFollowUps({
  id,
  changes,
  moves,
  unreached,
  recovery,
}: ReaddressPlanInput): NonNullable<Plan['aftermath']> {
  if (moves.length === 0) return [];
  const isKubernetes = changes.some(({ node }) => node.nodeState.apiServer !== undefined);
  return [
    ...changes.flatMap(({ node, manualFiles }) =>
      manualFiles.map((file) => ({
        what: `${file} on ${node.name} may contain an old address`,
        next: 'correct any old address in that file, and restart the program that reads it',
      })),
    ),
    ...(recovery === undefined ? unreached : []).map((node) => ({
      what: `${node} was not reached, and its files may contain an old address`,
      next: `once it is back, run there: ${addressReplacementCommand(id, moves)}`,
    })),
    ...(isKubernetes
      ? [
          {
            what: 'workers that were not listed in --ssh may still use an old address',
            next: advise`$ kubectl etcd readdress --ssh root@WORKER,root@WORKER; or on each, as root: ${addressReplacementCommand(id, moves)}`,
          },
          {
            what: 'other kubeconfigs, DNS, a load balancer or the pod network may still use an old address',
            next: `replace ${moves.map(({ from, to }) => `${from} with ${to}`).join(', ')}`,
          },
          {
            what: 'access files on other machines still have the old addresses',
            next: advise`on each of those machines, once its kubeconfig works: $ kubectl etcd access save --overwrite`,
          },
        ]
      : []),
  ];
}

/**
 * A shell command that replaces the addresses in a node's kubelet.conf and hosts file, and keeps the originals. Running
 * it again doesn't repeat the edit.
 */
function addressReplacementCommand(operationId: string, moves: AddressMappings): string {
  const sedCommand = quotedCommand`sed -E ${`-i.${operationId}`} ${addressReplacementSedScript(moves)} /etc/kubernetes/kubelet.conf /etc/hosts`;
  return withStartLimitReset(
    'kubelet',
    `{ test -e /etc/hosts.${operationId} || ${sedCommand}; } && systemctl restart kubelet`,
  );
}
