/** Moves the nodes one at a time, while a quorum updates the member list. Every member keeps its data. Pure. */
import { omitUndefined } from '../../../core/defined.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import { applyAddressMappings } from '../../../core/operation/address-moves.ts';
import { formatInitialClusterFlag, type MemberIdentity } from '../../../core/operation/identity.ts';
import type { Phase, Step } from '../../../core/operation/plan.ts';
import { type Workload, isEtcd } from '../../../core/operation/workload.ts';
import { withPreconditions, nodeUnchangedAssumptions, votersServingAssumptions } from '../../operation/assumptions.ts';
import {
  stopGracePeriodSeconds,
  hasEditableEtcdFlags,
  createPhase,
  mutatingPhaseOptions,
} from '../../operation/plan-parts.ts';
import { workloadsWithStashPaths } from '../restore/ready-node.ts';
import { hasUnusableData } from '../unusable-data.ts';
import { isSameUrls, wantedPeerUrls } from './moves.ts';
import {
  nonEtcdWorkloads,
  addressReplacementSteps,
  withoutEtcdChanges,
  type NodeReaddressPlan,
} from './node-change.ts';

export interface RollingReaddressInput {
  readonly id: string;
  readonly changes: readonly NodeReaddressPlan[];
  readonly members: readonly MemberIdentity[];
  /** The nodes whose members serve now. Empty only if the cluster has a single member, or no usable data. */
  readonly serving: readonly string[];
}

/** @throws {Failure} `addresses-swapped`, exit code 5. */
export function rollingReaddressPhases(facts: RollingReaddressInput): Phase[] {
  const { id, members } = facts;
  const serving = new Set(facts.serving);
  const done = new Set<NodeReaddressPlan>();
  const urlOf = (change: NodeReaddressPlan) => {
    const { advertisedClientUrls, clientUrl } = done.has(change) ? change.etcd : change.node.etcd;
    return advertisedClientUrls[0] ?? clientUrl;
  };
  const all = members.map((member) => {
    const change = facts.changes.find((each) => findMemberOfNode(each, members) === member);
    return change === undefined ? member : { ...member, peerUrls: wantedPeerUrls(change.etcd, member.peerUrls) };
  });
  return ordered(facts).flatMap((whole) => {
    const { name, nodeState } = whole.node;
    const others = facts.changes.filter((each) => each !== whole && serving.has(each.node.name));
    const change = whole.restartsEtcd ? whole : withoutEtcdChanges(whole);
    const replace = addressReplacementSteps(id, change);
    const etcd = change.restartsEtcd ? workloadsWithStashPaths(id, nodeState).filter(isEtcd) : [];
    const controlPlane = replace.length > 0 ? nonEtcdWorkloads(id, change) : [];
    // Such a member won't serve at any address, and one without data would found a new cluster. Its own repair starts it.
    const staysStopped = hasUnusableData(nodeState);
    const stop = (workloads: Workload[]): Step[] =>
      workloads.length === 0
        ? []
        : [
            {
              kind: 'stop',
              workloads,
              graceSeconds: stopGracePeriodSeconds,
              startsAgain: !(staysStopped && workloads.some(isEtcd)),
            },
          ];
    const on = (node: string, steps: readonly Step[]) => steps.map((does) => ({ node, does }));
    const through = others[0]?.node.name ?? name;
    const update = createPhase(
      `update-member-${name}`,
      "its peer URLs in etcd's member list",
      on(through, memberUpdateSteps(change, members)),
      mutatingPhaseOptions,
    );
    const assumed = [
      ...nodeUnchangedAssumptions(nodeState),
      ...(etcd.length > 0 && serving.has(name)
        ? votersServingAssumptions(
            through,
            others.map((each) => ({ name: each.etcd.name, clientUrls: [urlOf(each)] })),
          )
        : []),
    ];
    const hasQuorum = serving.size > 0;
    done.add(whole);
    const mayServe =
      serving.has(name) || (!staysStopped && (nodeState.noRaft?.reason ?? 'data-in-use') === 'data-in-use');
    const settles = mayServe && (etcd.length > 0 || update.steps.length > 0);
    if (settles) serving.add(name);
    const canEdit = etcd.some((each) => each.by === 'process' || hasEditableEtcdFlags(each));
    const flags = canEdit ? { etcdFlags: { 'initial-cluster': formatInitialClusterFlag(all) } } : {};
    const move = createPhase(
      `move-${name}`,
      etcd.length > 0
        ? `stop, replace the addresses${staysStopped ? '' : ', start etcd'}`
        : 'stop the control plane, replace the addresses',
      on(name, [
        ...stop(controlPlane),
        ...stop(etcd),
        ...replace,
        ...(etcd.length > 0 && !staysStopped ? [{ kind: 'start', workloads: etcd, ...flags } satisfies Step] : []),
      ]),
      mutatingPhaseOptions,
    );
    const apiServer = mayServe ? nodeState.apiServer : undefined;
    const ready = omitUndefined({
      apiServer: apiServer && { ...apiServer, url: applyAddressMappings(apiServer.url, change.moves) },
    });
    const start = createPhase(
      `start-${name}`,
      controlPlane.length > 0 ? 'wait for etcd; API server, controller-manager, scheduler' : 'wait for etcd',
      on(name, [
        ...(settles
          ? [{ kind: 'settle', endpoints: [{ name: change.etcd.name, url: urlOf(whole) }] } satisfies Step]
          : []),
        ...(controlPlane.length > 0 && (hasQuorum || !staysStopped)
          ? [{ kind: 'start', workloads: controlPlane, ...ready } satisfies Step]
          : []),
      ]),
      mutatingPhaseOptions,
    );
    // A single member that is down can update the list only after it has started.
    const phases = [...(hasQuorum ? [update, move] : [move, update]), start].filter(({ steps }) => steps.length > 0);
    return withPreconditions(phases, (_, at) => (at === 0 ? assumed : []));
  });
}

export function findMemberOfNode(
  { node }: Pick<NodeReaddressPlan, 'node'>,
  members: readonly MemberIdentity[],
): MemberIdentity | undefined {
  const own = node.nodeState.raft?.memberId;
  return members.find(({ id, name }) => (own === undefined ? name === node.etcd.name : id === own));
}

export function memberUpdateSteps(change: NodeReaddressPlan, members: readonly MemberIdentity[]): Step[] {
  const listed = findMemberOfNode(change, members);
  if (listed === undefined) return [];
  const peerUrls = wantedPeerUrls(change.etcd, listed.peerUrls);
  if (isSameUrls(peerUrls, listed.peerUrls)) return [];
  return [{ kind: 'member-update', member: { id: listed.id, name: listed.name, peerUrls }, before: listed.peerUrls }];
}

/**
 * Orders the moves. Members that are down go first. Peer URLs must be unique, so a member moves only once no other
 * member has its new URL.
 */
function ordered({ changes, members, serving }: RollingReaddressInput): NodeReaddressPlan[] {
  const rank = (each: NodeReaddressPlan) => Number(serving.includes(each.node.name)) + Number(!each.restartsEtcd);
  let waiting = changes.toSorted((one, other) => rank(one) - rank(other));
  const order: NodeReaddressPlan[] = [];
  while (waiting.length > 0) {
    const holds = (holder: NodeReaddressPlan, { etcd }: NodeReaddressPlan) =>
      findMemberOfNode(holder, members)?.peerUrls.some((url) => etcd.peerUrls.includes(url)) === true;
    const next = waiting.find((each, _, all) => !all.some((other) => other !== each && holds(other, each)));
    if (next === undefined)
      throw refusalFailure({
        reason: 'addresses-swapped',
        what: "members would take each other's addresses while the cluster has quorum",
        why: 'etcd does not allow two members to have the same address',
        next: advise`give one of the nodes an unused address first, and move its member there: $ kubectl etcd readdress NODE=ADDRESS`,
      });
    order.push(next);
    waiting = waiting.filter((each) => each !== next);
  }
  return order;
}
