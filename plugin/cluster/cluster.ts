/** The model of an inspected cluster, shared by rules, planners and guards. Pure. */
import { activeFences } from '../../core/cluster/access/register.ts';
import type { MemberGroup } from '../../core/cluster/view/member-groups.ts';
import { nodeOfMember } from '../../core/cluster/view/node-of-member.ts';
import type { NodeObservation } from '../../core/cluster/view/observation.ts';
import type { QuorumState, VoterState } from '../../core/cluster/view/quorum.ts';
import {
  observationFromDetails,
  nodeDataFromState,
  withDiskData,
  observationFromMembers,
  observationFromReport,
} from '../../core/cluster/view/read-observation.ts';
import { clusterViewFromStates, buildClusterView, type ClusterView, quorumOf } from '../../core/cluster/view/view.ts';
import { compareNames } from '../../core/base/text/compare-names.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import type { FactName, Facts } from '../../core/api/facts.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import type { AddressMappings } from '../../core/cluster/operation/address-moves.ts';
import type { NodeState, PartialNodeState } from '../../core/cluster/operation/messages.ts';
import type { PublicationReport } from '../../core/base/protocol/certificates.ts';
import type { FoundBackupsReply } from '../../core/base/protocol/found-backups.ts';
import type { KeySpaceHash, NodeDetails } from '../../core/base/protocol/inspection.ts';
import {
  type MembersReply,
  type ListedMember,
  type MemberStatus,
  type SelfCheck,
} from '../../core/base/protocol/messages.ts';
import { programBuild } from '../../core/base/versions/version.ts';
import { type ClusterConnection, type ClusterNodeInfo, shouldAgentsBeEnrolled } from '../connect/agent/connection.ts';
import type { BrokenLink } from './agent-links.ts';
import type { InspectedWorker } from './inspect-workers.ts';
import { AbandonedClusterFailure, type MissedFence, missedFencesOf, nodesAwaitingFence } from './missed-fences.ts';
import { returnedMembers } from './returned-members.ts';
import { strangers } from './strangers.ts';

/**
 * The facts read from one node. If a fact couldn't be read, its failure is in `unread`. A fact with neither a value nor
 * a failure wasn't requested.
 */
export type InspectedNode = { readonly [Name in Exclude<FactName, 'state'>]?: Facts[Name] | undefined } & {
  readonly name: string;
  /** See `ClusterNodeInfo.sshToTry`. */
  readonly sshToTry?: string | undefined;
  /** See `ClusterNodeInfo.sshDestination`. */
  readonly sshDestination?: string | undefined;
  /** IP addresses and host names, as the cluster knows them. */
  readonly addresses: readonly string[];
  readonly agent?: ClusterNodeInfo['agent'] | undefined;
  readonly unread: { readonly [Name in FactName]?: Failure | undefined };
  /** Includes the node's `data`, and the process from its `report`, if those were asked for. */
  readonly state?: NodeState | undefined;
  /** Measured along with `details`. */
  readonly clock?: ClockOffset | undefined;
  readonly hash?: KeySpaceHash | undefined;
  /** Set if `hash` was asked for, but the request timed out or failed. */
  readonly hashFailure?: Failure | undefined;
  /** What the agent has noticed about its own member. Only `status` asks for it, instead of `details` and `data`. */
  readonly selfCheck?: SelfCheck | undefined;
  /** The agent's build. Absent if unknown. */
  readonly agentVersion?: string | undefined;
  /** Set if this machine remembers a fence of the node, which its agent has never heard of. */
  readonly missedFence?: MissedFence | undefined;
};

/** A node whose agent answered. */
export type ReachableNode = InspectedNode & { readonly details: NodeDetails };

export interface MemberObservation extends ListedMember {
  /** Undefined if the member isn't on any known node. */
  readonly node: string | undefined;
  readonly started: boolean;
  /** Undefined if no agent got an answer from the member. */
  readonly status: MemberStatus | undefined;
  /** Whether the member is voting, as far as we know; undefined for a learner. */
  readonly standing: VoterState | undefined;
  /** See `KnownMember.isUnreached`. */
  readonly isUnreached?: boolean | undefined;
}

/** How far a node's clock is ahead of ours, with an uncertainty of half the round trip. */
export interface ClockOffset {
  readonly aheadMs: number;
  readonly uncertaintyMs: number;
}

export interface ExpiredKubeconfigCredential {
  /** The certificate's subject, such as `O=kubeadm:cluster-admins, CN=kubernetes-admin`. */
  readonly subject: string;
  readonly expiredAt: string;
  /** The path of the kubeconfig, if that file contains nothing but this login. */
  readonly soleFile: string | undefined;
}

/** Why the user's `kubectl` can't reach a working API server. */
export type KubeconfigProblem =
  | { readonly trouble: 'none'; readonly isRestricted: boolean }
  | { readonly trouble: 'missing' }
  | {
      readonly trouble: 'unusable';
      readonly files: readonly string[];
      readonly failure: Failure;
      readonly isOnNode?: boolean;
    }
  | {
      readonly trouble: 'silent';
      readonly server: string;
      readonly why: string;
      /** The cluster's name in the kubeconfig. */
      readonly cluster: string;
      /** The value of --kubeconfig. */
      readonly file: string | undefined;
      /** A server that answers from this machine. */
      readonly workingServer: string | undefined;
    };

/** The raw results of an inspection. */
interface InspectionResults {
  readonly identity: { readonly name: string; readonly uid: string | undefined };
  /** The value of `--etcd`, if an etcd other than the API server's was inspected. */
  readonly etcd?: string | undefined;
  /** The control-plane nodes. */
  readonly nodes: readonly InspectedNode[];
  /** The nodes and members that the user has declared dead. */
  readonly deadNodes?: readonly string[];
  /**
   * IDs of larger clusters that the user has agreed to give up with `--drop-cluster`, so that their members may join
   * another cluster.
   */
  readonly droppedClusterIds?: readonly string[];
  /** A second member list from a few seconds later, taken if a member was far behind or its data may differ. */
  readonly laterMemberList?: MembersReply | undefined;
  /** Backup files found by searching the nodes. Absent if the nodes were not searched. */
  readonly foundBackups?: {
    readonly nodes: readonly (FoundBackupsReply & { readonly node: string })[];
    /** The nodes where the search failed. */
    readonly unsearched?: readonly { readonly node: string; readonly failure: Failure }[];
    /** The cluster's kube-system UID, or else the UIDs found in the nodes' files. Empty if unknown. */
    readonly clusterUids: readonly string[];
    /** The Kubernetes CAs on the nodes. Read only if the UID is unknown. */
    readonly authorities?: readonly string[];
  };
  /** Set by `doctor` if an API server answers. `sshTargets` has the control-plane machines in --ssh. */
  readonly publication?: PublicationReport & { readonly sshTargets: readonly string[] };
  /** Set if the request for `publication` timed out. */
  readonly publicationFailure?: Failure | undefined;
  /** Set by `doctor` if --ssh names workers. */
  readonly ssh?: {
    /** The control-plane machines in --ssh. */
    readonly nodes: readonly string[];
    readonly workers: readonly InspectedWorker[];
    /** The addresses that `readdress` has moved the control plane away from. */
    readonly abandonedAddresses: AddressMappings;
  };
  /** Set by `doctor` if the user's kubeconfig is for this cluster, and its certificate has expired. */
  readonly expiredLogin?: ExpiredKubeconfigCredential | undefined;
  readonly ownKubeconfig?: KubeconfigProblem | undefined;
  /** Set if there are no agents to ask. */
  readonly apiServerView?: ClusterConnection['apiServerView'];
  /** The access file in use, if any. */
  readonly accessFile?: ClusterConnection['access'];
  readonly localAccess?: ClusterConnection['localAccess'];
  /** Whether the cluster should be reachable without its API server. False in local mode, which has no API server. */
  readonly expectsEnrolment?: boolean;
  readonly nowMs: number;
  /** The plugin's build. */
  readonly pluginVersion: string;
  /** Set by `doctor` while the cluster has a quorum. */
  readonly brokenLinks?: readonly BrokenLink[];
  /** Set by `doctor`: the control-plane machines in --ssh. */
  readonly sshLogins?: readonly string[] | undefined;
  /** Set by `doctor`: the machines in --ssh that don't answer, and aren't known nodes. */
  readonly unidentifiedMachines?: readonly string[] | undefined;
}

/** The raw results, and the fields derived from them. After changing `nodes` or `deadNodes`, call `clusterOf` again. */
export interface Cluster extends InspectionResults {
  /** The state of each node that reported one. */
  readonly nodeStates: readonly NodeState[];
  /** The nodes whose agent didn't answer, each with its failure. */
  readonly unreachableNodes: ReadonlyMap<string, Failure>;
  /** The member lists that are known, by node. */
  readonly memberLists: ReadonlyMap<string, MembersReply>;
  /** Which members form the cluster, and whether it has a quorum. */
  readonly view: ClusterView;
  /** The group of members that forms the cluster. Undefined if it is unclear which group that is. */
  readonly main: MemberGroup | undefined;
  readonly members: readonly MemberObservation[];
  /** Nodes whose etcd answers and belongs to the cluster, among those whose `details` are known. */
  readonly respondingNodes: readonly ReachableNode[];
  /**
   * The number of voting members. If `main` is undefined, this and `quorumSize` are estimated from the number of nodes.
   */
  readonly voters: number;
  readonly quorumSize: number;
  /** The number of voters that respond, even if only to their peers. */
  readonly aliveVoters: number;
  /** Voters that answer and know a leader. */
  readonly activeVoters: number;
  readonly quorum: QuorumState;
}

export function clusterOf<Input extends InspectionResults>(readings: Input): Input & Cluster {
  const { nodes, deadNodes = [] } = readings;
  const installedUid = readings.identity.uid;
  const nodeStates = nodes.flatMap(({ state }) => (state === undefined ? [] : { ...state, installedUid }));
  const unreachableNodes = new Map(
    nodes.flatMap(({ name, unread: { details, state } }) => {
      const failure = details ?? (state?.reason === 'role-forbids' ? undefined : state);
      return failure === undefined ? [] : [[name, failure] as const];
    }),
  );
  const observations = markFencedNodes(
    nodes.flatMap((node) => observationOf(node, deadNodes) ?? []),
    nodes,
  );
  const statesWithFences = nodes.flatMap(({ state, missedFence }) =>
    state === undefined ? [] : { ...state, installedUid, fencedBy: state.fencedBy ?? missedFence?.fence.operation },
  );
  const view =
    observations.length > 0
      ? buildClusterView(observations, installedUid)
      : clusterViewFromStates(statesWithFences, unreachableNodes);
  return {
    ...readings,
    nodeStates,
    unreachableNodes,
    memberLists: new Map(
      nodes.flatMap(({ name, memberList }) => (memberList === undefined ? [] : [[name, memberList]])),
    ),
    ...membershipOf(view, readings, observations.length > 0 ? observations : view.observations),
  };
}

/** The cluster before any agent has been asked. */
export function emptyClusterOf(connection: ClusterConnection): Cluster {
  return clusterOf({
    identity: connection.cluster,
    etcd: connection.etcd,
    apiServerView: connection.apiServerView,
    accessFile: connection.access,
    localAccess: connection.localAccess,
    expectsEnrolment: connection.etcd === undefined && shouldAgentsBeEnrolled(connection),
    nowMs: Date.now(),
    pluginVersion: programBuild,
    nodes: connection.nodes.map((node) => ({ ...node, unread: {} })),
  });
}

/** For each fact, its value or the failure that prevented reading it. */
export type FactAnswers = { readonly [Name in FactName]?: Facts[Name] | Failure | undefined };

/** Adds answers that were collected without `inspect`. */
export function withAnswers(cluster: Cluster, answersOf: (node: string) => FactAnswers | undefined): Cluster {
  const nodes = cluster.nodes.map((node) => {
    const answers = Object.entries(omitUndefined(answersOf(node.name) ?? {}));
    const facts = Object.fromEntries(answers.filter(([, answer]) => !(answer instanceof Failure)));
    const unread = Object.fromEntries(answers.filter(([, answer]) => answer instanceof Failure));
    const { missedFences: [missedFence = node.missedFence] = [] } =
      Object.values(unread).find((failure) => failure instanceof AbandonedClusterFailure) ?? {};
    return { ...node, ...facts, ...omitUndefined({ missedFence }), unread: { ...node.unread, ...unread } };
  });
  return clusterOf({ ...cluster, nodes });
}

/** Builds a `Cluster` from node states alone, for example for a cluster that doesn't exist yet. */
export function clusterOfStates(identity: Cluster['identity'], states: readonly NodeState[]): Cluster {
  const nodes = states.map((state) => ({ name: state.node, addresses: [], unread: {}, state }));
  return clusterOf({ identity, nodes, nowMs: Date.now(), pluginVersion: programBuild });
}

/** The cluster as it would be if some of its nodes had these states. */
export function withStates(cluster: Cluster, states: readonly NodeState[]): Cluster {
  const nodes = cluster.nodes.map((node) => {
    const state = states.find((candidate) => candidate.node === node.name);
    return state === undefined ? node : { ...node, state, unread: { ...node.unread, state: undefined } };
  });
  return clusterOf({ ...cluster, nodes });
}

/**
 * Why the agent failed to provide a fact. A forbidden request doesn't count as a failure.
 */
export function factFailure({ unread }: InspectedNode, name: FactName): Failure | undefined {
  const failure = unread[name];
  return failure?.reason === 'role-forbids' ? undefined : failure;
}

export function reachableNodes({ nodes }: Pick<Cluster, 'nodes'>): ReachableNode[] {
  return nodes.filter((node): node is ReachableNode => node.details !== undefined);
}

export function reachableNode(cluster: Cluster, name: string | undefined): ReachableNode | undefined {
  return reachableNodes(cluster).find((node) => node.name === name);
}

/**
 * As much of each node's state as is known. Only administrators may read `state`, so parts of it are filled in from
 * other facts.
 */
export function partialStates({ nodes }: Cluster): PartialNodeState[] {
  return nodes.flatMap((node): PartialNodeState | [] => {
    const { name, details, state, data, backups } = node;
    if (details === undefined) return state ?? [];
    const { etcd, process, fencedBy, kubeadm, member } = details;
    const facts = {
      etcd,
      process,
      fencedBy,
      kubeadm,
      damage: backups?.damage,
      data,
      noData: factFailure(node, 'data'),
    };
    return { node: name, ...state, ...omitUndefined(facts), status: member?.status };
  });
}

function membershipOf(
  view: ClusterView,
  readings: InspectionResults,
  observations: readonly NodeObservation[],
): Omit<Cluster, keyof InspectionResults | 'nodeStates' | 'unreachableNodes' | 'memberLists'> {
  const { cluster: main, quorum } = view;
  if (main === undefined) {
    const { state, ...counts } = quorumOf(view);
    const commonFields = { view, main, members: [], respondingNodes: [], aliveVoters: 0, activeVoters: 0 };
    // If the nodes form several clusters, report the quorum as unknown, so that no lost-quorum repair is offered before
    // the user has chosen a cluster.
    return { ...commonFields, ...counts, quorum: view.verdict === 'divided' ? 'unknown' : state };
  }
  const members = main.members
    .map(({ learner = false, clientUrls = [], ...member }): MemberObservation => {
      const listedMember = { ...member, learner, clientUrls: [...clientUrls], peerUrls: [...member.peerUrls] };
      const { status } = member;
      const voterState = quorum.voters.find(({ id }) => id === member.id)?.standing;
      const hostNode = reachableNodes(readings).find(
        ({ name, details }) => main.nodes.includes(name) && details.member?.memberId === member.id,
      );
      const node = hostNode?.name ?? nodeOfMember(listedMember, observations);
      return {
        ...listedMember,
        node,
        started: member.name !== '' || status !== undefined,
        status,
        standing: voterState,
      };
    })
    .sort(compareByDisplayName);
  const voters = members.filter(({ learner }) => !learner);
  return {
    view,
    main,
    members,
    voters: voters.length,
    quorumSize: quorum.quorumSize,
    quorum: quorum.state,
    respondingNodes: reachableNodes(readings).filter(({ name }) => main.nodes.includes(name)),
    aliveVoters: voters.filter(({ standing }) => standing === 'voting' || standing === 'leaderless').length,
    activeVoters: voters.filter(({ standing }) => standing === 'voting').length,
  };
}

/**
 * Summarizes a node. Includes what the other members told this node's agent, because a member may be healthy even
 * though the agent on its node doesn't answer.
 */
function observationOf(node: InspectedNode, deadNodes: readonly string[]): NodeObservation | undefined {
  const { name, addresses, memberList, data, state, unread } = node;
  const details = node.details ?? unread.details;
  if (details === undefined) return (state ?? unread.state) === undefined ? quickObservationOf(node) : undefined;
  if (node.details === undefined && deadNodes.includes(name)) {
    return { node: name, addresses, etcd: { state: 'stopped', holds: 'nothing' } };
  }
  const observation = withDiskData(
    { ...observationFromDetails(name, details), addresses },
    data ?? (state && nodeDataFromState(state)),
  );
  const { etcd } = observation;
  return etcd.state === 'answering' && memberList?.memberId === etcd.memberId
    ? { ...observation, etcd: { ...etcd, members: memberList.members } }
    : observation;
}

/**
 * Summarizes a node without its `details`, from its member list and report. Undefined if the node wasn't asked, which
 * happens when its answer couldn't have changed the result.
 */
function quickObservationOf({
  name,
  addresses,
  memberList,
  report,
  data,
  unread,
}: InspectedNode): NodeObservation | undefined {
  const reply = memberList ?? unread.memberList;
  if (reply === undefined || unread.memberList?.reason === 'unknown-etcd') return undefined;
  const observation =
    reply instanceof Failure && report !== undefined
      ? observationFromReport(name, report, reply)
      : observationFromMembers(name, reply);
  return withDiskData({ ...observation, addresses }, data);
}

/**
 * Marks the nodes that this machine or any agent knows to be fenced, so that they are ignored when deciding which
 * members form the cluster. Otherwise a lone survivor might not be recognized as the cluster while the old machines are unreachable, and
 * would be outnumbered once they are back.
 */
function markFencedNodes(observations: readonly NodeObservation[], nodes: readonly InspectedNode[]): NodeObservation[] {
  const registries = nodes.flatMap(({ access }) => access?.register ?? []);
  const returnedNodes = new Set([
    ...nodesAwaitingFence({ nodes }),
    ...returnedMembers({ nodes }).map(({ machine }) => machine?.name),
    ...strangers({ nodes }).map(({ name }) => name),
  ]);
  const fencedNodes = new Set(registries.flatMap(activeFences).map(({ node }) => node));
  const abandonedIds = new Set(missedFencesOf({ nodes }).map(({ member }) => member.id));
  return observations.map((observation) => {
    const { node, etcd, isRemote } = observation;
    if (returnedNodes.has(node) || (fencedNodes.has(node) && etcd.state !== 'answering')) {
      return { ...observation, etcd: { state: 'left-out' } };
    }
    // A node without a member may be connected to the abandoned cluster.
    const isSecondHand = isRemote === true && etcd.state === 'answering' && abandonedIds.has(etcd.memberId);
    return isSecondHand ? { ...observation, etcd: { state: 'elsewhere' } } : observation;
  });
}

/** At this share of its quota, a database is about to raise the NOSPACE alarm. */
const nearQuotaRatio = 0.9;

export function isDatabaseNearQuota(node: ReachableNode): boolean {
  return (node.details.member?.status.dbSizeBytes ?? 0) >= nearQuotaRatio * (quotaBytesOf(node) ?? Infinity);
}

/** The quota in etcd's settings, or else the one that the member reports. */
export function quotaBytesOf({ details: { etcd, member } }: ReachableNode): number | undefined {
  return etcd?.quotaBytes ?? member?.quotaBytes;
}

/** Sorts by display name. etcd's own order is by ID, which means nothing to users. */
function compareByDisplayName(a: MemberObservation, b: MemberObservation): number {
  return compareNames(memberDisplayName(a), memberDisplayName(b));
}

/** A member's display name: its node, else its name, else its ID. */
export function memberDisplayName({ node, name, id }: Pick<MemberObservation, 'node' | 'name' | 'id'>): string {
  return node ?? (name === '' ? id : name);
}

/** Nodes that a snapshot can be taken from now, highest applied index first. */
export function snapshotSourceNodes({ respondingNodes }: Cluster): string[] {
  const appliedIndexOf = ({ details }: ReachableNode) => details.member?.status.raftAppliedIndex ?? 0;
  return respondingNodes
    .filter(({ details }) => details.member?.status.learner !== true)
    .toSorted((a, b) => appliedIndexOf(b) - appliedIndexOf(a))
    .map(({ name }) => name);
}

/**
 * The machines that don't answer, and that the user hasn't declared dead. A machine that was off when the agents were
 * installed is known only by its member's name.
 */
export function unreachableNodesNotMarkedDead(cluster: Cluster): string[] {
  const { nodes, deadNodes = [] } = cluster;
  const membersWithoutNode = cluster.members.filter(
    ({ node, name, status, learner }) => node === undefined && name !== '' && status === undefined && !learner,
  );
  return [...nodes.filter(({ details }) => details === undefined), ...membersWithoutNode]
    .map(({ name }) => name)
    .filter((name) => !deadNodes.includes(name));
}

/** The identities (see `caIdentityOf`) of the Kubernetes CAs on the nodes. */
export function kubernetesAuthorities(cluster: Cluster): string[] {
  return reachableNodes(cluster)
    .flatMap(({ details }) => details.controlPlane ?? [])
    .flatMap(({ role, facts }) => (role === 'kubernetes-ca' ? (facts?.identity ?? []) : []));
}
