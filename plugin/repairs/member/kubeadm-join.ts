/** Brings back a control-plane node that kubeadm had set up, and that was reinstalled or reset. See DESIGN.md. */
import { emptyMachineStep } from '../../../core/base/errors/system-advice.ts';
import { isIP } from 'node:net';
import { formerMemberOn } from '../../../core/cluster/view/bare-machines.ts';
import { memberApi } from '../../../core/api/routes/members.ts';
import { inLines, type AdviceStep, type Message } from '../../../core/base/errors/advice.ts';
import { advise, catchFailure, Failure, nothingTouched, refusalFailure } from '../../../core/base/errors/failure.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import {
  adminConf,
  deleteTokenCommand,
  joiningKubeletFlags,
  joiningMarks,
  kubeadmJoinCommands,
  mostSimilarAddress,
  urlAt,
  type JoinTemplate,
  type KubeadmJoin,
} from '../../../core/cluster/operation/kubeadm-join.ts';
import type { Phase, Plan } from '../../../core/cluster/operation/plan.ts';
import { nodeCommand } from '../../../core/base/text/shell.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { inspect } from '../../cluster/inspect.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { guessSshDestinations } from '../../connect/ssh/guess-destinations.ts';
import {
  endpointsOf,
  membershipAssumptions,
  sameMemberAssumptions,
  withPreconditions,
} from '../../operation/assumptions.ts';
import { createPhase, planHeader, renderPhaseTable, type PlanOrigin } from '../../operation/plan-parts.ts';
import type { OperationDraft } from '../../operation/propose.ts';
import { newPlanOrigin } from '../drafts.ts';
import { abandonedClusterIds, assertMayJoinEmpty } from './check-rejoin.ts';
import {
  filterMembersByNode,
  otherNodesOfJoin,
  readMembership,
  type MemberOnNode,
  type Membership,
} from './membership.ts';
import { memberRemovalPhase, watchPhases } from './plan-remove.ts';
import { initialClusterEntry, planInitialClusterUpdate } from './update-initial-cluster.ts';

export interface KubeadmJoinRequest {
  readonly kind: 'replace' | 'member-add';
  readonly node: string;
  readonly peerUrl?: string | undefined;
  readonly connection: ClusterConnection;
  readonly inspection: Cluster;
  readonly signal: AbortSignal;
}

/** Whether another node runs both etcd and an API server as static pods, as kubeadm sets them up. */
export function hasStackedPeer(node: string, { nodeStates }: Cluster): boolean {
  return nodeStates.some(
    (state) => state.node !== node && state.etcd?.host === 'static-pod' && state.apiServer !== undefined,
  );
}

/** Whether the node lacks more than etcd: its kubelet has not joined the cluster either. */
export async function needsKubeadmJoin({ node, connection, inspection, signal }: KubeadmJoinRequest): Promise<boolean> {
  const state = inspection.nodeStates.find((candidate) => candidate.node === node);
  if (state?.noEtcd?.reason !== 'etcd-not-found' || !hasStackedPeer(node, inspection)) return false;
  const nodes = [getNodeByName(connection, node)];
  const [report] = (await inspect({ ...connection, nodes }, ['controlPlane'], { signal })).nodes;
  return report?.controlPlane?.wasReset === true;
}

/** @throws {Failure} exit code 5. */
export async function draftKubeadmJoin(request: KubeadmJoinRequest): Promise<OperationDraft> {
  const { kind, node, connection, inspection } = request;
  const membership = readMembership(inspection, node);
  assertMayJoinEmpty(node, inspection, { membership, mayHaveMember: kind === 'replace' });
  const join = await describeJoin(request, membership);
  const plan = planKubeadmJoin(join, { ...request, membership, origin: newPlanOrigin(kind, connection) });
  return {
    is: 'operation',
    connection,
    plan,
    cluster: inspection,
    consent: { abandonedClusterIds: abandonedClusterIds(membership, inspection) },
    lines: formatPlan(plan, join, membership),
    warning: [
      `This makes ${node} a control-plane node, and gives it the cluster's private keys.`,
      ...outageWarnings(join, membership),
    ].join('\n'),
  };
}

async function describeJoin(request: KubeadmJoinRequest, membership: Membership): Promise<KubeadmJoin> {
  const { node, inspection, connection, peerUrl } = request;
  const { from, template, member } = await fetchJoinTemplate(request, membership);
  const ownAddresses = (
    inspection.nodeStates.find((state) => state.node === node)?.bare?.addresses ??
    getNodeByName(connection, node).addresses
  ).filter((address) => isIP(address) > 0);
  const oldMember =
    filterMembersByNode(membership.members, node)[0] ??
    formerMemberOn(node, registryOf(from, inspection), ownAddresses);
  const address =
    peerUrl === undefined
      ? chooseAddress(ownAddresses, oldMember?.peerUrls.map(hostOf) ?? [], hostOf(template.server))
      : hostOf(peerUrl);
  if (address === undefined || isIP(address) === 0) {
    throw refusalFailure({
      reason: 'machine-not-ready',
      what: "the machine's IP address is unknown",
      node,
      next: advise`${nothingTouched}; add --peer-url https://ADDRESS:2380`,
    });
  }
  return { kind: 'kubeadm-join', from, template, name: node, address, addresses: ownAddresses, member };
}

/** Prefers the old member's address, and then the address that is most like the surviving node's. Pure. */
export function chooseAddress(own: readonly string[], old: readonly string[], survivor: string): string | undefined {
  return own.find((address) => old.includes(address)) ?? mostSimilarAddress(own, survivor) ?? old[0];
}

/** Asks the healthy members' nodes in turn, because one may lack a key or a working API server. */
async function fetchJoinTemplate(
  { node, connection, signal }: KubeadmJoinRequest,
  { members, viaNode }: Membership,
): Promise<Pick<KubeadmJoin, 'from' | 'member'> & { readonly template: JoinTemplate }> {
  const candidates = members.flatMap(({ node: from = node, isHealthy, clientUrls: [url] }) =>
    from === node || from === viaNode.node || !isHealthy || url === undefined ? [] : { node: from, url },
  );
  let firstFailure: Failure | undefined;
  for (const { node: from, url } of [viaNode, ...candidates]) {
    const request = memberApi.joinTemplate.request();
    const template = await catchFailure(askAgent(connection, getNodeByName(connection, from), request, signal));
    if (!(template instanceof Failure)) return { from, template, member: { url, sizeBytes: viaNode.dbSizeBytes } };
    firstFailure ??= template;
  }
  throw firstFailure ?? new Error('no node was asked for a template');
}

function registryOf(node: string, { nodes }: Cluster) {
  return nodes.find(({ name }) => name === node)?.access?.register;
}

/** The plan can be rolled back until the others restart: the old member had no data left, so nothing needs it back. Pure. */
export function planKubeadmJoin(
  join: KubeadmJoin,
  input: Pick<KubeadmJoinRequest, 'kind' | 'inspection'> & { membership: Membership; origin: PlanOrigin },
): Plan {
  const { kind, inspection, membership, origin } = input;
  const { name: node, from, address } = join;
  const { members, viaNode, leader } = membership;
  const oldMembers = filterMembersByNode(members, node);
  const newMember = { name: node, peerUrls: [urlAt(address, '2380')], clientUrls: [urlAt(address, '2379')] };
  const finalMembers = [...members.filter((member) => !oldMembers.includes(member)), newMember];
  const otherStates = otherNodesOfJoin(node, inspection, members);
  const update = planInitialClusterUpdate({
    id: origin.id,
    before: members,
    members: finalMembers.map(initialClusterEntry),
    nodeStates: otherStates.filter((state) => filterMembersByNode(members, state.node).length > 0),
    areAllHealthy: true,
    leader: members.find(({ id }) => id === leader)?.node,
  });
  const viaNodeStates = otherStates.filter((state) => state.node === viaNode.node);
  const phases = [
    { ...memberRemovalPhase(viaNode.node, oldMembers), servesNewData: false },
    createPhase('join', `delete the old Node; kubeadm joins through ${from}`, [{ node, does: join }], {
      touches: true,
    }),
    createPhase('settle', 'all members serve', [
      { node: viaNode.node, does: { kind: 'settle', endpoints: endpointsOf(finalMembers) } },
    ]),
    ...watchPhases(
      { members: membersElsewhere(join, membership), nodeState: undefined },
      { by: origin.by, viaNodeStates },
    ),
    ...update.phases,
  ];
  const leavingIds = oldMembers.map(({ id }) => id);
  // The join changes the member list, and may be resumed after that, so it only assumes the same cluster.
  const assumptionsOf = ({ name }: Phase) => {
    if (name === 'remove') return membershipAssumptions(viaNode.node, membership, leavingIds);
    return name === 'join' ? viaNodeStates.flatMap(sameMemberAssumptions) : [];
  };
  return {
    ...planHeader(kind, `join ${node} with kubeadm`, origin),
    nodes: [node, ...otherStates.map((state) => state.node)].sort(),
    phases: withPreconditions(
      phases.filter(({ steps }) => steps.length > 0),
      assumptionsOf,
    ),
    aftermath: [
      ...otherManifestsNotes(join).map((what) => ({ what })),
      ...(finalMembers.length > 2 ? update.aftermath : []),
    ],
  };
}

/** The node's old members at other addresses. Their machines may still exist. */
function membersElsewhere({ name, address }: KubeadmJoin, { members }: Membership): MemberOnNode[] {
  return filterMembersByNode(members, name).filter(({ peerUrls }) => !peerUrls.map(hostOf).includes(address));
}

function otherManifestsNotes({ from, name, template: { otherManifests } }: KubeadmJoin): string[] {
  return otherManifests.map((file) => `${from} also runs ${file}: if ${name} needs that pod, add it yourself`);
}

/** A second voter is needed for the quorum from the moment that it is added. */
export function outageWarnings({ name, template }: KubeadmJoin, { members }: Pick<Membership, 'members'>): string[] {
  const otherVoters = members.filter(({ node, learner }) => node !== name && !learner);
  if (template.addsVoter !== true || otherVoters.length > 1) return [];
  return [
    `This kubeadm adds no learner, so the cluster stops until etcd runs on ${name}. If it doesn't start, the cluster needs another recovery.`,
  ];
}

function formatPlan(plan: Plan, join: KubeadmJoin, membership: Membership): string {
  const { name, from, address, template } = join;
  const otherFiles = template.files.filter(
    (file) => !/\/(?:(?:front-proxy-)?ca\.(?:crt|key)|sa\.(?:key|pub)|admin\.conf|manifests\/.*)$/.test(file),
  );
  const { flags, dropped } = joiningKubeletFlags(join);
  const lines = [
    ...renderPhaseTable(plan),
    '',
    `${name} gets the PRIVATE KEYS of the cluster's CAs and service accounts from ${from}, as kubeadm needs them there.`,
    `It also gets the manifests of ${from}${otherFiles.length === 0 ? '' : `, and ${otherFiles.join(', ')}`}.`,
    ...(flags.size === 0
      ? []
      : [`Its kubelet gets these flags: ${[...flags].map(([flag, value]) => `--${flag}=${value}`).join(' ')}`]),
    ...dropped.map((flag) => `warning: only what suits ${name} is kept of the kubelet's ${flag} on ${from}`),
    template.marks?.[name] === undefined
      ? 'The Node gets the labels and taints that the other control-plane Nodes share.'
      : "The Node gets the old Node's labels and taints, except for those that describe the old machine.",
    ...outageWarnings(join, membership).map((warning) => `warning: ${warning}`),
    ...membersElsewhere(join, membership).map(
      ({ peerUrls }) =>
        `warning: the old member was at ${peerUrls.join(', ')}: make sure that its machine is gone, or stays off`,
    ),
    ...(template.minor < 27 ? [`warning: before 1.27, kubeadm also needs ${template.endpoint} to answer`] : []),
    ...otherManifestsNotes(join).map((note) => `warning: ${note}`),
  ];
  const title = `Join ${name} (${address}) to ${plan.cluster.name} as a control-plane node`;
  return [title, '', ...lines.map((line) => line && `  ${line}`), '', ''].join('\n');
}

/** What to do about a node whose agent doesn't answer, if it was reinstalled. Undefined if kubeadm can't bring it back. */
export async function reinstalledNodeAdvice(request: KubeadmJoinRequest): Promise<Message | undefined> {
  const { node, connection, inspection } = request;
  if (!hasStackedPeer(node, inspection)) return undefined;
  const membership = readMembership(inspection, node);
  const oldMembers = filterMembersByNode(membership.members, node);
  if (oldMembers.some(({ isHealthy }) => isHealthy)) return undefined;
  const join = await catchFailure(describeJoin(request, membership));
  if (join instanceof Failure) return undefined;
  const ssh = guessSshDestinations([join.from, node].map((name) => getNodeByName(connection, name)));
  return inLines([
    { when: 'if it was reinstalled', args: ['member', 'replace', node, '--ssh', ssh] },
    'or, without SSH, take these steps as root:',
    ...stepsByHand(join, oldMembers.length > 0),
  ]);
}

/** The same join as the agents', for a user who can't let us log in. Pure. */
export function stepsByHand(join: KubeadmJoin, hasOldMember: boolean): AdviceStep[] {
  const { name, from, template } = join;
  const archive = '/root/kubeadm-join.tar';
  const kubectlFlags = ['--kubeconfig', adminConf, '--server', template.server];
  const labels = Object.entries(joiningMarks(join)?.labels ?? {}).map((label) => label.join('='));
  const onNewNode = (step: AdviceStep) => ({ ...step, on: name });
  return [
    ...(hasOldMember ? [{ note: 'remove the old member', args: ['member', 'remove', name] }] : []),
    {
      on: from,
      note: 'delete the old Node',
      run: nodeCommand`kubectl ${kubectlFlags} delete node ${name} --ignore-not-found`,
    },
    {
      on: from,
      note: 'pack the private keys and files that a control-plane node needs',
      run: nodeCommand`(umask 077 && tar -chPf ${archive} ${template.files})`,
    },
    { note: `move ${archive} from ${from} to ${name}, and leave no copy anywhere else` },
    onNewNode({ note: 'unpack them', run: nodeCommand`(umask 077 && tar -xkPf ${archive}) && rm ${archive}` }),
    ...(template.addsVoter === true && template.etcdImage !== undefined
      ? [
          onNewNode({
            note: "pull etcd's image, or the join may cost the quorum",
            run: nodeCommand`crictl pull ${template.etcdImage}`,
          }),
        ]
      : []),
    ...[...kubeadmJoinCommands(join), deleteTokenCommand].map(onNewNode),
    ...(labels.length === 0
      ? []
      : [
          {
            on: from,
            note: 'label the new Node',
            run: nodeCommand`kubectl ${kubectlFlags} label --overwrite node ${name} ${labels}`,
          },
        ]),
    ...otherManifestsNotes(join).map((note) => ({ note })),
    { note: 'enroll its agent', args: ['install'] },
    { when: 'if the join fails, and before you print these steps again', ...emptyMachineStep(name) },
  ];
}
