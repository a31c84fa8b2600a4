/** Plans a certificate renewal from the inspection, or explains why it is refused. Pure. */
import { votersOf } from '../../../core/cluster-view/member-groups.ts';
import { memberGroupOfNode } from '../../../core/cluster-view/view.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { advise } from '../../../core/failure.ts';
import type { Phase, Plan } from '../../../core/operation/plan.ts';
import type { Step, StepOfKind } from '../../../core/operation/steps.ts';
import { isApiServer, isEtcd, isHeldPod, type Workload } from '../../../core/operation/workload.ts';
import { quorumSize } from '../../../core/quorum.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { withPreconditions, votersServingAssumptions } from '../../operation/assumptions.ts';
import { createPhase, mutatingPhaseOptions, withOperationStashPath, planHeader } from '../../operation/plan-parts.ts';
import { electionWaitPhases } from '../member/settle-first.ts';
import { participatingNodes } from '../participating-nodes.ts';
import { withAddOnRestarts } from '../restart-add-ons.ts';
import { apiServerNodes } from './external-etcd.ts';
import { findLeftStopped, findSecondCluster } from './left-stopped.ts';
import { extendedKubernetesCa, renewalFollowUps } from './renew-aftermath.ts';
import { assertFaultTolerance, planNodeRenewals, type NodeRenewal, type RenewPlanInput } from './renewed-nodes.ts';

/**
 * With a quorum, renews one node at a time, the leader last. Without one, renews all at once, because members with
 * expired certificates reject each other.
 * @throws {Failure} exit code 5; nothing was touched.
 */
export function planRenew(facts: RenewPlanInput): Plan {
  const { id, now, by, inspection, all } = facts;
  const takesPart = participatingNodes(inspection);
  const chosen = planNodeRenewals(facts);
  const names = chosen.map(({ node }) => node.name);
  const rolling = inspection.quorum === 'kept';
  if (rolling) assertFaultTolerance(chosen, inspection);
  const second = rolling ? undefined : findSecondCluster(facts);
  const leftStopped = rolling ? [] : findLeftStopped(chosen, facts, second);
  const leftOf = ({ node }: NodeRenewal) => leftStopped.find((each) => each.node === node.name);
  // An etcd that is unsafe to start must be stopped, whatever else is wrong with it.
  const nodes = chosen.map((each) => (leftOf(each) === undefined ? each : { ...each, alsoNeeds: undefined }));
  const started = nodes.filter((each) => leftOf(each) === undefined);
  const keptDown = nodes.filter((each) => leftOf(each)?.isForGood);
  const needed = second?.needed ?? votersNeeded(started, facts);
  const restart = { started, keptDown, awaited: reachableQuorum(started, needed) };
  const origin = { id, now, by, cluster: inspection.identity };
  const plan: Plan = {
    ...planHeader(
      'certs-renew',
      `renew ${all === true ? 'all' : 'the etcd'} certificates on ${names.toSorted().join(', ')}`,
      origin,
    ),
    nodes: takesPart,
    ...(rolling ? {} : { beganWithoutQuorum: true }),
    phases: [
      ...preparePhases(nodes),
      ...(rolling ? stillSpare(nodes, inspection) : []),
      createPhase(
        'keep-stopped',
        'etcd, where it is not safe to start',
        onEach(keptDown, (renewed) => workloadStopSteps(id, renewed, isEtcd, false)),
        mutatingPhaseOptions,
      ),
      createPhase(
        'kubelets',
        "replace the kubelets' certificates and restart them; pods keep running",
        onEach(nodes, kubeletRenewalSteps),
        mutatingPhaseOptions,
      ),
      ...(rolling ? oneByOne(facts, nodes) : allAtOnce(facts, nodes, restart)),
      ...(rolling || restart.awaited !== undefined ? publish(started.filter(mayServe), rolling) : []),
    ].filter(({ steps }) => steps.length > 0),
    aftermath: [
      ...leftStopped.map(({ note }) => note),
      ...(needed === undefined && started.filter(hasEtcd).some(mayServe) ? [quorumNotChecked] : []),
      ...nodes.flatMap(({ node, alsoNeeds }) =>
        alsoNeeds === undefined
          ? []
          : {
              what: `etcd on ${node.name} cannot start until its ${alsoNeeds} is repaired too`,
              next: advise`$ kubectl etcd doctor --fix`,
            },
      ),
      ...renewalFollowUps(facts, nodes),
      ...nodes
        .filter((each) => !hasEtcd(each) && each.pairs.length === 0 && each.node.details.certificates.length > 0)
        .map(({ node: { name: node } }) => ({
          what: `the API server's client certificate for etcd on ${node} was not renewed: no etcd machine that answers has the CA's key`,
        })),
    ],
  };
  return withAddOnRestarts(plan, facts.nodeStates);
}

function mayServe({ alsoNeeds }: NodeRenewal): boolean {
  return alsoNeeds === undefined;
}

function hasEtcd({ node }: NodeRenewal): boolean {
  return node.details.etcd !== undefined;
}

/**
 * The phases that stage the new files. If a node issues certificates for other nodes, the extended CAs are staged in an
 * earlier phase, before those nodes send their requests.
 */
function preparePhases(nodes: readonly NodeRenewal[]): Phase[] {
  const steps = onEach(nodes, certificateStagingSteps);
  const issuers = [...new Set(nodes.flatMap(({ pairs }) => pairs.flatMap(({ issuedOn }) => issuedOn ?? [])))];
  const early = issuers.length === 0 ? [] : steps.filter(({ does }) => does.kind === 'stage-authorities');
  const where = issuers.length === 0 ? 'the node' : `the node or on ${issuers.join(', ')}`;
  return [
    createPhase(
      'copy-keys',
      'the lost keys, from another node',
      onEach(nodes, ({ keyCopy }) => (keyCopy ? [keyCopy] : [])),
    ),
    createPhase('extend', 'the extended CAs, beside the old ones', early),
    createPhase(
      'prepare',
      `new keys and certificates, signed by the CA on ${where}, beside the old ones`,
      steps.filter((step) => !early.includes(step)),
    ),
  ];
}

function onEach(nodes: readonly NodeRenewal[], stepsOf: (renewed: NodeRenewal) => readonly Step[]) {
  return nodes.flatMap((renewed) => stepsOf(renewed).map((does) => ({ node: renewed.node.name, does })));
}

/** Uses the first API server. If the cluster was down, any node's member may stay out, so every node tries. */
function publish(nodes: readonly NodeRenewal[], rolling: boolean): Phase[] {
  const certificate = extendedKubernetesCa(nodes);
  if (certificate === undefined) return [];
  const steps = onEach(nodes, (renewed) => {
    const { apiServer } = renewed.nodeState;
    const mayBeOut = !rolling && hasEtcd(renewed) ? { unlessMemberIsOut: true } : {};
    return apiServer === undefined ? [] : [{ kind: 'publish-authority', apiServer, certificate, ...mayBeOut }];
  });
  const options = { ...mutatingPhaseOptions, ...(rolling ? {} : { inTurn: true }) };
  return [
    createPhase('publish', 'put the extended CA into cluster-info', rolling ? steps.slice(0, 1) : steps, options),
  ];
}

/** The nodes that a renewal without a quorum starts again. */
interface Restart {
  readonly started: readonly NodeRenewal[];
  /** The nodes whose etcd is stopped first, so that neither a revived kubelet nor a rollback starts it. */
  readonly keptDown: readonly NodeRenewal[];
  /** The number of voters to wait for. Undefined if the plan must not wait for etcd to serve. */
  readonly awaited: number | undefined;
}

/** The size of the quorum, if enough voters with usable data are started to form it. */
function reachableQuorum(started: readonly NodeRenewal[], needed: number | undefined): number | undefined {
  const canVote = ({ nodeState: { noRaft, data } }: NodeRenewal) =>
    (noRaft === undefined || noRaft.reason === 'data-in-use') &&
    data?.own?.members?.find(({ id }) => id === data.own?.memberId)?.learner !== true;
  return needed !== undefined && started.filter(hasEtcd).filter(mayServe).filter(canVote).length >= needed
    ? needed
    : undefined;
}

/**
 * The size of a quorum, from a member that answers or else from the disks. Undefined if no member list is readable:
 * the number of nodes says nothing, because a member's machine may have no agent, and a node may have no member.
 */
function votersNeeded(started: readonly NodeRenewal[], { view, inspection }: RenewPlanInput): number | undefined {
  if (inspection.main !== undefined) return inspection.needed;
  const groups = started.map(
    ({ nodeState: { node, members = [] } }) => view.cluster ?? memberGroupOfNode(node, view) ?? { members },
  );
  const voters = Math.max(0, ...groups.map((group) => votersOf(group).length));
  return voters === 0 ? undefined : quorumSize(voters);
}

const quorumNotChecked = {
  what: "etcd's member list is unreadable, so the renewal does not check that a quorum forms",
  next: advise`$ kubectl etcd doctor`,
};

/**
 * Checks the other members before the first voter is stopped, unless that voter is already down. Runs on another node,
 * since the voter's own certificates may be broken.
 */
function stillSpare([first]: readonly NodeRenewal[], { members, answering }: Cluster): Phase[] {
  const own = members.find(({ node }) => node === first?.node.name);
  const through = answering.find(({ name }) => name !== own?.node) ?? answering[0];
  if (own?.status === undefined || own.learner || through === undefined) return [];
  const others = members.filter((member) => member !== own);
  return electionWaitPhases(
    through.name,
    others.map((member) => ({ ...member, isWell: member.status !== undefined })),
  );
}

/**
 * Assumes that the other voters keep serving while this node's voter is stopped, unless it is already down. Checked
 * from another node, since this node's certificates may be broken.
 */
function othersKeepServing(own: string, { members, answering }: Cluster) {
  const stopped = members.find(({ node }) => node === own);
  if (stopped?.status === undefined || stopped.learner) return [];
  const through = answering.find(({ name }) => name !== own)?.name;
  return votersServingAssumptions(
    through,
    members.filter((member) => member !== stopped && !member.learner && member.status !== undefined),
  );
}

function oneByOne({ id, all, inspection }: RenewPlanInput, nodes: readonly NodeRenewal[]): Phase[] {
  const others = all === true ? 'the control plane' : 'the API server';
  const phases = nodes.map((renewed, at) => {
    const { node } = renewed;
    // Check the previously renewed nodes first; this also covers a rollback or a resume days later. Skip it if this
    // node's member is down: it can't query the others, and stopping it costs nothing.
    const asks = at > 0 && hasEtcd(renewed) && inspection.answering.some(({ name }) => name === node.name);
    const before: Step[] = asks
      ? [{ kind: 'settle', endpoints: endpointsOf(nodes.slice(0, at), inspection), whenUndone: true }]
      : [];
    return createPhase(
      `renew-${at + 1}`,
      renewed.nodeState.workloads.some(isApiServer) || apiServerNodes(inspection).length === 0
        ? hasEtcd(renewed)
          ? `stop etcd and ${others}, replace the certificates; start both and wait for them`
          : `stop ${others}, replace the certificates; start it and wait for it`
        : 'stop etcd, replace the certificates; start it and wait for it',
      [
        ...before,
        ...stopAndReplaceCertsSteps(id, renewed),
        ...workloadStartSteps(id, renewed, isEtcd),
        ...(hasEtcd(renewed) && mayServe(renewed)
          ? [{ kind: 'settle' as const, endpoints: endpointsOf(nodes.slice(0, at + 1), inspection) }]
          : []),
        ...workloadStartSteps(id, renewed, isApiServer, 'wait'),
        ...workloadStartSteps(id, renewed, isController),
      ].map((does) => ({ node: node.name, does })),
      mutatingPhaseOptions,
    );
  });
  return withPreconditions(phases, (_, at) => othersKeepServing(nodes[at]?.node.name ?? '', inspection));
}

function allAtOnce(facts: RenewPlanInput, nodes: readonly NodeRenewal[], restart: Restart): Phase[] {
  const { id, all } = facts;
  const { started, keptDown, awaited } = restart;
  const each = (stepsOf: (renewed: NodeRenewal) => readonly Step[]) => onEach(started, stepsOf);
  const serves = awaited !== undefined;
  // A member may be down for another reason too. That must not fail a renewal that brings the cluster back.
  const including = facts.inspection.members.filter(({ standing }) => standing === 'voting').map(({ name }) => name);
  const settle = (size: number): Step => ({
    kind: 'settle',
    endpoints: endpointsOf(started, facts.inspection),
    quorum: { size, including },
  });
  return [
    createPhase(
      'exchange',
      nodes.some(mayServe)
        ? `stop etcd and ${all === true ? 'the control plane' : 'the API server'}, replace the certificates`
        : 'replace the certificates',
      onEach(nodes, (renewed) => stopAndReplaceCertsSteps(id, renewed, keptDown.includes(renewed))),
      mutatingPhaseOptions,
    ),
    createPhase(
      'start-etcd',
      started.length === nodes.length ? 'etcd, on all of them' : 'etcd, except where that is not safe',
      each((renewed) => workloadStartSteps(id, renewed, isEtcd, 'wait unless its member is out')),
      mutatingPhaseOptions,
    ),
    ...(serves
      ? [
          createPhase(
            'settle',
            'wait until a quorum is ready, and briefly for the other members',
            started.slice(0, 1).map(({ node }) => ({ node: node.name, does: settle(awaited) })),
            mutatingPhaseOptions,
          ),
        ]
      : []),
    createPhase(
      'start-api-server',
      'API servers',
      each((renewed) =>
        workloadStartSteps(id, renewed, isApiServer, serves ? 'wait unless its member is out' : undefined),
      ),
      mutatingPhaseOptions,
    ),
    createPhase(
      'start-controllers',
      'controller-managers and schedulers',
      each((renewed) => workloadStartSteps(id, renewed, isController)),
      mutatingPhaseOptions,
    ),
  ];
}

/** The members that serve now, plus those already renewed at this point of the plan. */
function endpointsOf(renewed: readonly NodeRenewal[], { members }: Cluster): StepOfKind<'settle'>['endpoints'] {
  const done = renewed.filter(mayServe);
  const listed = members
    .filter(
      ({ learner, node, status }) => !learner && (status !== undefined || done.some((each) => each.node.name === node)),
    )
    .flatMap(({ name, clientUrls: [url] }) => (url === undefined ? [] : [{ name, url }]));
  if (listed.length > 0) return listed;
  // No member list is available, so use the manifests.
  return done.flatMap(({ nodeState: { etcd } }) =>
    etcd === undefined ? [] : [{ name: etcd.name, url: etcd.advertisedClientUrls[0] ?? etcd.clientUrl }],
  );
}

// The steps that renew one node. Pure.

/** Lets an API server close its client connections cleanly, while another one takes over. */
const graceSeconds = 5;

const isController = (workload: Workload) => !isEtcd(workload) && !isApiServer(workload);

/** Stages all new files. The CAs come first, because the other certificates are issued by the extended CAs. */
function certificateStagingSteps({ authorities, pairs, controlPlane }: NodeRenewal): Step[] {
  const kubeconfigs = controlPlane?.kubeconfigs ?? [];
  return [
    ...(authorities.length === 0 ? [] : [{ kind: 'stage-authorities', authorities } as const]),
    { kind: 'issue-certificates', pairs: [...pairs, ...(controlPlane?.pairs ?? [])] },
    ...(kubeconfigs.length === 0 ? [] : [{ kind: 'issue-kubeconfigs', kubeconfigs } as const]),
  ];
}

/**
 * Renew the kubelet first: with an expired certificate it exits, and could not restart anything that we stop. It also
 * gets the extended CAs, which it needs to verify the API server.
 */
function kubeletRenewalSteps(renewed: NodeRenewal): Step[] {
  if (!hasKubelet(renewed)) return [];
  return [
    { kind: 'exchange-files', files: [...authorityFiles(renewed), ...(renewed.controlPlane?.kubeletFiles ?? [])] },
    { kind: 'restart-kubelet', readyFor: renewed.nodeState.workloads },
  ];
}

function workloadStopSteps(
  id: string,
  renewed: NodeRenewal,
  which: (workload: Workload) => boolean,
  startsAgain: boolean,
): Step[] {
  const workloads = restartedWorkloads(id, renewed).filter(which);
  return workloads.length === 0 ? [] : [{ kind: 'stop', workloads, graceSeconds, startsAgain }];
}

/** @param isEtcdStopped true if an earlier step has stopped etcd for good. */
function stopAndReplaceCertsSteps(id: string, renewed: NodeRenewal, isEtcdStopped = false): Step[] {
  const files = [...(hasKubelet(renewed) ? [] : authorityFiles(renewed)), ...(renewed.controlPlane?.otherFiles ?? [])];
  return [
    ...workloadStopSteps(id, renewed, (each) => !(isEtcdStopped && isEtcd(each)), true),
    { kind: 'exchange-certificates', pairs: renewed.exchanged },
    ...(files.length === 0 ? [] : [{ kind: 'exchange-files', files } as const]),
  ];
}

function workloadStartSteps(
  id: string,
  renewed: NodeRenewal,
  which: (workload: Workload) => boolean,
  wait?: 'wait' | 'wait unless its member is out',
): Step[] {
  const workloads = restartedWorkloads(id, renewed).filter(which);
  if (workloads.length === 0) return [];
  const { apiServer, etcd } = renewed.nodeState;
  if (wait === undefined || renewed.alsoNeeds !== undefined) return [{ kind: 'start', workloads }];
  const awaited = omitUndefined({ apiServer: workloads.some(isApiServer) ? apiServer : undefined });
  const mayBeOut = wait !== 'wait' && etcd !== undefined;
  return [{ kind: 'start', workloads, ...awaited, ...(mayBeOut ? { unlessMemberIsOut: true } : {}) }];
}

/** The workloads to restart. The controller-manager and scheduler read their kubeconfigs only at startup. */
function restartedWorkloads(id: string, { nodeState, controlPlane, alsoNeeds }: NodeRenewal): Workload[] {
  // Nothing can start at the old address, and `readdress` restarts all of them.
  if (alsoNeeds === 'address') return [];
  return nodeState.workloads
    .filter((each) => alsoNeeds === undefined || !isEtcd(each))
    .filter((each) => controlPlane !== undefined || !isController(each) || isHeldPod(each))
    .map((each) => withOperationStashPath(id, each));
}

function hasKubelet({ controlPlane }: NodeRenewal): boolean {
  return (controlPlane?.kubeletFiles.length ?? 0) > 0;
}

function authorityFiles({ authorities }: NodeRenewal) {
  return authorities.map(({ file }) => ({ file, had: true }));
}
