/** Checks and makes a change to the member list over etcd's API alone. Asks nothing and prints nothing. */
import { keepsQuorum, quorumSize } from '../../../core/cluster/view/majority.ts';
import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, messageOf, nothingTouched, refusalFailure, wrongUsage } from '../../../core/base/errors/failure.ts';
import { MemberClient, type MemberEndpoint } from '../../../core/cluster/etcd/member-client.ts';
import type { ListedMember } from '../../../core/cluster/etcd/messages.ts';
import {
  changeMembership,
  disarmAlarmsOf,
  findMemberByPeerUrls,
  memberRequestTimeoutMs,
  membershipChangeTimeoutMs as timeoutMs,
  transferLeadership,
} from '../../../core/api/member/membership.ts';
import type { GivenEndpoint } from '../../connect/agent/connection.ts';
import {
  surveyMembers,
  unknownHealthRefusal,
  type MemberSurvey,
  type SurveyedMember,
} from '../../connect/endpoints/survey-members.ts';
import { evenMemberCountWarning } from '../../report/even-count.ts';
import { combineRefusals } from '../../safety/refusals.ts';
import { canAddMember, learnerRestartBugWarnings } from './by-version.ts';
import { blockingMemberRefusals } from './check-rejoin.ts';
import { nameOf, quorumLossRefusal } from './membership.ts';
import { onlyMemberRefusal, unknownMemberFailure } from './plan-remove.ts';

interface MemberChoice {
  /** A name, or an ID in hexadecimal. */
  readonly member: string;
  /** Set if `member` must be an ID. A name such as `db2` looks like one. */
  readonly isId?: boolean;
}

export type MemberChange =
  | { readonly does: 'add'; readonly name: string; readonly peerUrls: readonly string[]; readonly isLearner: boolean }
  | (MemberChoice & { readonly does: 'update'; readonly peerUrls: readonly string[] })
  | (MemberChoice & { readonly does: 'remove' | 'promote' | 'move-leader' });

export interface CheckedChange {
  /** The member as it is after the change, or as it was before its removal. A new member has no ID yet. */
  readonly member: ListedMember;
  /** False if the member already votes, leads, or has these URLs. */
  readonly changed: boolean;
  readonly warnings: readonly string[];
}

/** All IDs are hexadecimal, without padding. */
export interface MemberChangeResult extends CheckedChange, Pick<MemberSurvey, 'clusterId' | 'viaId'> {
  /** The leader before the change. */
  readonly leaderId: string;
  /** The etcd version of the member `viaId`. */
  readonly version: string;
  readonly raftTerm: number | undefined;
  /** The list after the change, by ID. As in etcd, a new member has no name here until it starts. */
  readonly members: readonly ListedMember[];
}

type Members = readonly SurveyedMember[];

/** Pure. @throws {Failure} exit code 2 or 5. */
export function checkMemberChange(change: MemberChange, survey: Omit<MemberSurvey, 'endpoints'>): CheckedChange {
  const { members } = survey;
  if (change.does === 'add') return checkAdd(change, survey);
  const target = findMember(change, members);
  const member = toListedMember(target);
  if (change.does === 'update') return checkUpdate(target, checkPeerUrls(change.peerUrls, members, target.id), members);
  if (change.does === 'remove') return { member, changed: true, warnings: checkRemoval(target, members) };
  const isPromotion = change.does === 'promote';
  const changed = isPromotion ? target.learner : target.id !== survey.leaderId;
  const refusal = (reason: 'not-a-voter' | 'member-not-well', what: string, why?: string) =>
    refusalFailure({ reason, what: `${nameOf(target)} ${what}`, why, next: advise`$ kubectl etcd member list` });
  if (!isPromotion && target.learner) throw refusal('not-a-voter', 'is a learner and cannot lead');
  // etcd would promote a dead learner, if little has been written since it stopped.
  if (changed && !presumeHealthy(target).isHealthy) {
    throw refusal('member-not-well', `is unhealthy and cannot ${isPromotion ? 'vote' : 'lead'}`, target.error);
  }
  if (changed && isPromotion && target.isUnreached === true && !hasQuorum([...votersOf(members), target])) {
    throw unknownHealthRefusal(`promoting ${nameOf(target)}`, members);
  }
  return { member: { ...member, learner: false }, changed, warnings: [] };
}

function checkAdd(
  { name, peerUrls, isLearner }: Extract<MemberChange, { does: 'add' }>,
  { members, viaId }: Pick<MemberSurvey, 'members' | 'viaId'>,
): CheckedChange {
  const member = { id: '', name, peerUrls: checkPeerUrls(peerUrls, members), clientUrls: [], learner: isLearner };
  const voters = votersOf(members);
  if (!canAddMember(members.map(presumeHealthy), members.find(({ id }) => id === viaId)?.name ?? '')) {
    const refusals = voters.map(presumeHealthy).flatMap((voter) => blockingMemberRefusals(voter, false));
    throw combineRefusals('no member can be added', refusals);
  }
  if (isLearner || hasQuorum([...voters, { isHealthy: false }])) return { member, changed: true, warnings: [] };
  if (voters.length > 1) throw unknownHealthRefusal(`adding ${name}`, members);
  const warning = `etcd has no quorum until ${name} has started, and cannot remove it before that. --learner avoids this`;
  return { member, changed: true, warnings: [warning] };
}

/** @returns the warnings. */
function checkRemoval(target: SurveyedMember, members: Members): string[] {
  const voters = votersOf(members);
  const remainingVoters = voters.filter(({ id }) => id !== target.id);
  if (remainingVoters.length === 0) throw onlyMemberRefusal(nameOf(target));
  if (target.learner) return learnerRestartBugWarnings(remainingVoters);
  if (!keepsQuorum(voters.map(presumeHealthy), target.id)) throw lossRefusal(target, remainingVoters);
  if (!keepsQuorum(voters, target.id)) throw unknownHealthRefusal(`removing ${nameOf(target)}`, remainingVoters);
  return [
    ...learnerRestartBugWarnings(remainingVoters),
    ...(remainingVoters.length % 2 === 0 ? [`the remaining ${evenMemberCountWarning(remainingVoters.length)}`] : []),
  ];
}

/** Counts the member as down, because it must restart at its new URLs. Clusters of one or two can't spare a member. */
function checkUpdate(target: SurveyedMember, peerUrls: string[], members: Members): CheckedChange {
  const member = { ...toListedMember(target), peerUrls };
  const changed = findMemberByPeerUrls([target], peerUrls) === undefined;
  const voters = votersOf(members).map((voter) =>
    voter.id === target.id
      ? { ...voter, isHealthy: false, isUnreached: false, error: 'its address is changing' }
      : voter,
  );
  if (!changed || target.learner || voters.length === 1 || hasQuorum(voters)) return { member, changed, warnings: [] };
  if (voters.length > 2 && !hasQuorum(voters.map(presumeHealthy))) {
    throw lossRefusal(
      target,
      voters.filter(({ id }) => id !== target.id),
    );
  }
  if (voters.length > 2) throw unknownHealthRefusal(`moving ${nameOf(target)}`, voters);
  return { member, changed, warnings: [`etcd may lose quorum until ${nameOf(target)} listens on the new URLs`] };
}

function lossRefusal(target: SurveyedMember, remainingVoters: Members) {
  const options = { node: undefined, remedy: 'bring back or remove' } as const;
  return quorumLossRefusal(nameOf(target), remainingVoters.map(presumeHealthy), options);
}

/** @param ownId the member that may have these URLs already. @returns the URLs, sorted as etcd sorts them. */
function checkPeerUrls(peerUrls: readonly string[], members: Members, ownId?: string): string[] {
  const urls = peerUrls.map((url) => url.trim()).sort();
  if (urls.length === 0 || !urls.every((url) => /^(?:https?|unixs?):\/\/[^/@]+:\d+$/.test(url))) {
    throw wrongUsage(
      urls.length === 0 ? "--peer-urls must give the member's peer URLs" : `invalid peer URLs: ${urls.join()}`,
      'write them as https://HOST:PORT or http://HOST:PORT',
    );
  }
  const owner = members.find(({ id, peerUrls: taken }) => id !== ownId && taken.some((url) => urls.includes(url)));
  if (owner === undefined) return urls;
  throw refusalFailure({
    reason: 'peer-url-taken',
    what: `the cluster already has a member with the peer URL ${owner.peerUrls.join(', ')}`,
    why: `that member is ${nameOf(owner)}`,
    next: [advise`${nothingTouched}; check --peer-urls for a typo`, ...removalAdvice(owner)],
  });
}

/** Offers to remove a member that is in the way, but only if it is known to be unhealthy. */
function removalAdvice(member: SurveyedMember): Message[] {
  if (presumeHealthy(member).isHealthy) return [];
  return [advise`if ${nameOf(member)} is no longer needed, remove it: $ kubectl etcd member remove ${member.id}`];
}

/** What to do once etcd has refused another learner. We can't refuse earlier, because its limit is configurable. */
export function learnerLimitAdvice(members: Members): Message[] {
  return members
    .filter(({ learner }) => learner)
    .flatMap((learner) => [
      advise`${nameOf(learner)} at ${learner.peerUrls.join(', ')} is already a learner. Once it has started and caught up, promote it: $ kubectl etcd member promote ${learner.id}`,
      ...removalAdvice(learner),
    ]);
}

function findMember({ member: nameOrId, isId = false }: MemberChoice, members: Members): SurveyedMember {
  const hexId = nameOrId.toLowerCase().replace(/^0+/, '');
  const namesakes = members.filter(({ name }) => !isId && name !== '' && name === nameOrId);
  const member = members.find(({ id }) => id === hexId) ?? (namesakes.length === 1 ? namesakes[0] : undefined);
  if (member !== undefined) return member;
  if (namesakes.length === 0) throw unknownMemberFailure(nameOrId, members);
  throw wrongUsage(`several members are named ${nameOrId}`, `use an ID: ${namesakes.map(({ id }) => id).join(', ')}`);
}

function votersOf(members: Members): SurveyedMember[] {
  return members.filter(({ learner }) => !learner);
}

function hasQuorum(voters: readonly Pick<SurveyedMember, 'isHealthy'>[]): boolean {
  return voters.filter(({ isHealthy }) => isHealthy).length >= quorumSize(voters.length);
}

/** Counts members of unknown health as healthy, to distinguish a certain loss of quorum from a possible one. */
function presumeHealthy(member: SurveyedMember): SurveyedMember {
  return member.isUnreached === true ? { ...member, isHealthy: true } : member;
}

function toListedMember({ id, name, peerUrls, clientUrls, learner }: ListedMember): ListedMember {
  return { id, name, peerUrls, clientUrls, learner };
}

interface ChangeContext {
  readonly signal: AbortSignal;
  readonly progress: (text: string) => void;
  readonly note: (message: Message) => void;
  readonly doubt: (message: Message) => void;
}

/**
 * Checks the change against the members' current health, and makes it.
 * @throws {Failure} those of `surveyMembers`, `checkMemberChange` and `changeMembership`.
 */
export async function changeMembers(
  change: MemberChange,
  endpoints: readonly GivenEndpoint[],
  context: ChangeContext,
): Promise<MemberChangeResult> {
  using connections = new DisposableStack();
  const survey = await surveyMembers(endpoints, connections);
  const { clusterId, viaId, leaderId } = survey;
  const checked = checkMemberChange(change, survey);
  context.signal.throwIfAborted();
  const id = checked.changed ? await send(change.does, checked.member, survey, context) : checked.member.id;
  const member = { ...checked.member, id };
  // Don't ask etcd for the list again: it may have no quorum now, or our member may be the one that left.
  const members = survey.members.filter((other) => other.id !== id).map(toListedMember);
  if (change.does !== 'remove') members.push(change.does === 'add' ? { ...member, name: '' } : member);
  members.sort((a, b) => (a.id.padStart(16, '0') < b.id.padStart(16, '0') ? -1 : 1));
  const { version = '', raftTerm } = survey.members.find((each) => each.id === viaId)?.status ?? {};
  return { ...checked, member, members, clusterId, viaId, leaderId, version, raftTerm };
}

/** @returns the member's ID. */
async function send(
  does: MemberChange['does'],
  member: ListedMember,
  survey: MemberSurvey,
  changeContext: ChangeContext,
): Promise<string> {
  const { id, peerUrls } = member;
  const name = member.name || id;
  const via = chooseRecipient(does, id, survey);
  const retryAdvice = advise`see whether the change was made before you try again: $ kubectl etcd member list`;
  const context = { ...changeContext, node: via.name, etcd: () => Promise.resolve(via.target), retryAdvice };
  const leader = survey.endpoints.get(survey.leaderId);
  const change = (
    what: string,
    request: (client: MemberClient) => Promise<unknown>,
    isDone: (listed?: ListedMember) => boolean,
  ) =>
    changeMembership(
      { what, send: request, isDone: (members) => isDone(members.find((each) => each.id === id)) },
      context,
    );
  switch (does) {
    case 'add': {
      await changeMembership(
        {
          what: `adding ${name}`,
          send: (client) => client.addMember({ peerUrls, learner: member.learner }, timeoutMs),
          isDone: (members) => findMemberByPeerUrls(members, peerUrls) !== undefined,
          adviceFor: ({ message }) => (/too many learner/.test(message) ? learnerLimitAdvice(survey.members) : []),
        },
        context,
      );
      using client = new MemberClient(via.target);
      return findMemberByPeerUrls((await client.members(memberRequestTimeoutMs)).members, peerUrls)?.id ?? '';
    }
    case 'update':
      await change(
        `changing the peer URLs of ${name}`,
        (client) => client.updateMember(id, peerUrls, timeoutMs),
        (listed) => listed?.peerUrls.join() === peerUrls.join(),
      );
      return id;
    case 'promote':
      await change(
        `promoting ${name}`,
        (client) => client.promoteMember(id, timeoutMs),
        (listed) => listed?.learner === false,
      );
      return id;
    case 'remove':
      if (leader !== undefined && id === survey.leaderId && via.id !== id) await transferLeadership(leader, via, name);
      await change(
        `removing ${name}`,
        (client) => client.removeMember(id, timeoutMs),
        (listed) => listed === undefined,
      );
      if (via.id !== id) await clearLeftoverAlarms({ id, name }, context);
      return id;
    case 'move-leader':
      if (leader === undefined) {
        throw refusalFailure({
          reason: 'membership-refused',
          what: 'only the leader can transfer leadership, and it cannot be reached',
          next: advise`${nothingTouched}; add the leader's address to --endpoints; to see which member leads: $ kubectl etcd member list`,
        });
      }
      await transferLeadership(leader, member, via.name);
      return id;
  }
}

/** Never throws: the member is gone by now, and a script that sees a failure would try to remove it again. */
export async function clearLeftoverAlarms(
  { id, name }: Pick<ListedMember, 'id' | 'name'>,
  context: Pick<ChangeContext, 'note' | 'doubt'> & { readonly etcd: () => Promise<MemberEndpoint> },
): Promise<void> {
  try {
    for (const alarm of await disarmAlarmsOf(id, context)) {
      context.note(`cleared the ${alarm} alarm of ${name}, because etcd keeps the alarms of removed members`);
    }
  } catch (error) {
    context.doubt(
      advise`${name} was removed, but its alarms could not be checked or cleared (${messageOf(error)}): $ kubectl etcd alarm list`,
    );
  }
}

/**
 * Picks the member that gets the request. A leaving member stops, so it comes last. With authentication, a follower
 * can't pass a promotion on to the leader (etcd#20757).
 */
function chooseRecipient(
  does: MemberChange['does'],
  targetId: string,
  { members, endpoints, viaId, leaderId }: MemberSurvey,
): SurveyedMember & { readonly target: MemberEndpoint } {
  const preferredIds = does === 'promote' ? [viaId, leaderId] : [viaId];
  const rank = ({ id }: ListedMember) => (does === 'remove' && id === targetId ? -2 : preferredIds.lastIndexOf(id));
  const [recipient] = votersOf(members)
    .flatMap((member) => {
      const target = endpoints.get(member.id);
      return target !== undefined && (member.isHealthy || member.id === viaId) ? { ...member, target } : [];
    })
    .sort((a, b) => rank(b) - rank(a));
  if (recipient === undefined) throw new Error('the member that supplied the list is not a voter');
  return recipient;
}

/** The variables that a new member starts with, in etcdctl's order. */
export function startVariablesOf({ member, members }: MemberChangeResult): Readonly<Record<string, string>> {
  const entries = members.flatMap(({ id, name, peerUrls }) =>
    peerUrls.map((url) => `${id === member.id ? member.name : name}=${url}`),
  );
  return {
    ETCD_NAME: member.name,
    ETCD_INITIAL_CLUSTER: entries.join(),
    ETCD_INITIAL_ADVERTISE_PEER_URLS: member.peerUrls.join(),
    ETCD_INITIAL_CLUSTER_STATE: 'existing',
  };
}
