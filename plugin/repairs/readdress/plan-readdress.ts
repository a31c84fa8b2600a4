/** Plans the move of nodes to new addresses. Pure. */
import { omitUndefined } from '../../../core/defined.ts';
import { advise } from '../../../core/failure.ts';
import { applyAddressMappings, type AddressMappings } from '../../../core/operation/address-moves.ts';
import type { NodeStep, Plan, Step } from '../../../core/operation/plan.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { createPhase, mutatingPhaseOptions, type PhaseSteps, planHeader } from '../../operation/plan-parts.ts';
import { planRecover, type RecoverPlanInput } from '../recover/plan-recover.ts';
import type { RecoveryInput } from '../recover/refusals.ts';
import { withAddOnRestarts } from '../restart-add-ons.ts';
import type { RestorableNode } from '../restore/ready-node.ts';
import { hasUnusableData } from '../unusable-data.ts';
import { rollingReaddressPhases, type RollingReaddressInput } from './in-turn.ts';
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

export function planReaddress(facts: ReaddressPlanInput): Plan {
  const { changes, recovery } = facts;
  const recovered = recovery && byRecovery(facts, recovery);
  const each = (stepsOf: (change: NodeReaddressPlan) => Step[]) =>
    changes.flatMap((change) => stepsOf(change).map((does) => ({ node: change.node.name, does })));
  const final = { ...mutatingPhaseOptions, servesNewData: true };
  const { moves, unrecorded = [] } = facts;
  const toRecord = [...unrecorded.map(({ from, to }) => ({ from, to: applyAddressMappings(to, moves) })), ...moves];
  const stopped = recovery === undefined ? changes.filter(({ node }) => hasUnusableData(node.nodeState)) : [];
  const records = moveRecords(
    changes.filter((change) => !stopped.includes(change)),
    toRecord,
  );
  const isUnrecorded = records.length === 0 && moveRecords(stopped, toRecord).length > 0;
  const phases = [
    createPhase(
      'prepare',
      'new certificates, beside the old ones',
      each(({ pairs }) => (pairs.length === 0 ? [] : [{ kind: 'issue-certificates', pairs: [...pairs] }])),
    ),
    ...(recovered?.phases ?? rollingReaddressPhases(facts)),
    createPhase('move-records', "kubeadm's ConfigMaps and kube-proxy", records, final),
  ];
  const plan: Plan = {
    ...planHeader('readdress', 'move nodes to their new addresses', facts),
    // A recovery also rejoins nodes that have nothing to move, such as one that serves a separate cluster.
    nodes: [...new Set([...changes.map(({ node }) => node.name), ...(recovered?.nodes ?? [])])].sort(),
    ...omitUndefined({ leftOut: recovered?.leftOut }),
    ...(recovery === undefined && facts.serving.length === 0 ? { beganWithoutQuorum: true } : {}),
    ...(isUnrecorded ? { unrecordedMoves: toRecord } : {}),
    phases: phases.filter(({ steps }) => steps.length > 0),
    aftermath: [
      ...stopped.map(({ node }) => ({
        what: `etcd on ${node.name} stays stopped until its data is repaired`,
        next: advise`$ kubectl etcd doctor --fix`,
      })),
      ...(isUnrecorded
        ? [
            {
              what: "once an API server works, update kubeadm's ConfigMaps and the workers",
              next: advise`$ kubectl etcd readdress`,
            },
          ]
        : []),
      ...(recovered?.aftermath ?? []),
      ...aftermathOf(facts),
    ],
  };
  return withAddOnRestarts(
    plan,
    changes.map(({ node }) => node.nodeState),
  );
}

/** Builds a `recover` plan for the nodes' new configuration, and makes the edits while everything is stopped. */
function byRecovery(facts: ReaddressPlanInput, recovery: RecoveryInput): Plan {
  const { id, changes } = facts;
  const moved = <Node extends RestorableNode>(node: Node): Node => {
    const change = changes.find((each) => each.node.name === node.name);
    if (change === undefined) return node;
    const { etcd, moves } = change;
    const { apiServer } = node.nodeState;
    const place = omitUndefined({
      apiServer: apiServer && { ...apiServer, url: applyAddressMappings(apiServer.url, moves) },
    });
    return { ...node, etcd, nodeState: { ...node.nodeState, etcd, ...place } };
  };
  const plan = planRecover({
    ...facts,
    ...recovery,
    survivor: moved(recovery.survivor),
    others: recovery.others.map(moved),
  });
  const steps = changes.flatMap((change) =>
    addressReplacementSteps(id, change).map((does) => ({ node: change.node.name, does })),
  );
  const replace = createPhase(
    'replace-addresses',
    'in certificates, manifests and kubeconfigs',
    steps,
    mutatingPhaseOptions,
  );
  const restarted = steps.filter(({ does }) => does.kind === 'restart-kubelet').map(({ node }) => node);
  const down = changes.filter(({ node }) => node.nodeState.status === undefined).map(({ node }) => node.name);
  const adapted = ({ node, does }: NodeStep): Step => {
    if (does.kind === 'list-members' && restarted.includes(node)) return { ...does, restartsKubelet: true };
    if (does.kind !== 'stop' || !down.includes(node)) return does;
    // A rollback must not wait for this etcd to serve: it can't at its old address.
    const { workloads, graceSeconds, startsAgain } = does;
    return { kind: 'stop', workloads, graceSeconds, startsAgain };
  };
  const phases = plan.phases
    .map((phase) => ({ ...phase, steps: phase.steps.map((step) => ({ ...step, does: adapted(step) })) }))
    .flatMap((phase) => (phase.name === 'stop-etcd' ? [phase, replace] : [phase]));
  return { ...plan, phases };
}

function moveRecords(changes: readonly NodeReaddressPlan[], moves: AddressMappings): PhaseSteps {
  const serving = changes.filter(({ node }) => node.nodeState.apiServer !== undefined);
  const change = serving.find(({ restartsEtcd }) => restartsEtcd) ?? serving[0];
  const place = change?.node.nodeState.apiServer;
  if (change === undefined || place === undefined || moves.length === 0) return [];
  const apiServer = { ...place, url: applyAddressMappings(place.url, change.moves) };
  return [{ node: change.node.name, does: { kind: 'move-records', apiServer, moves: [...moves] } }];
}

function aftermathOf({ id, changes, moves, unreached, recovery }: ReaddressPlanInput): NonNullable<Plan['aftermath']> {
  if (moves.length === 0) return [];
  const isKubernetes = changes.some(({ node }) => node.nodeState.apiServer !== undefined);
  return [
    ...changes.flatMap(({ node, left }) =>
      left.map((file) => ({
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
            what: 'your kubeconfig, DNS, a load balancer or the pod network may still use an old address',
            next: advise`for the kubeconfig: $ kubectl config set-cluster CLUSTER --server https://NEW_ADDRESS:6443`,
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
function addressReplacementCommand(id: string, moves: AddressMappings): string {
  const edit = quotedCommand`sed -E ${`-i.${id}`} ${addressReplacementSedScript(moves)} /etc/kubernetes/kubelet.conf /etc/hosts`;
  return `{ test -e /etc/hosts.${id} || ${edit}; } && systemctl restart kubelet`;
}
