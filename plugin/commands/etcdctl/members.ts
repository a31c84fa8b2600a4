/** etcdctl's `member` and `move-leader`. */
import { catchFailure, Failure, wrongUsage } from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { HiddenMembersFailure, MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { etcdVersionHasBehavior } from '../../../core/base/versions/etcd-versions.ts';
import type { GivenEndpoint } from '../../connect/agent/connection.ts';
import { statusOf } from '../../connect/endpoints/choose-member.ts';
import {
  changeMembers,
  startVariablesOf,
  type MemberChange,
  type MemberChangeResult,
} from '../../repairs/member/change-without-node.ts';
import {
  formatLikeEtcdctl,
  goQuote,
  memberJson,
  memberListResult,
  protoJson,
  toReplyHeader,
  withStyledIds,
} from '../../report/etcdctl-format.ts';
import { jsonText } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { etcdVersionOf, type EtcdctlCall } from './call.ts';

export async function listMembers(call: EtcdctlCall): Promise<void> {
  const { member, timeoutMs } = await call.target();
  using client = new MemberClient(member);
  const { header, members } = await (
    call.value('consistency') === 's' ? client.members(timeoutMs) : client.confirmedMembers(timeoutMs)
  ).catch((error: unknown) => {
    if (!(error instanceof HiddenMembersFailure)) throw error;
    call.context.terminal.note(`warning: ${error.what}, so this is a list of proxies`);
    return { header: { clusterId: '0', memberId: '0', revision: 0, raftTerm: 0 }, members: error.proxies };
  });
  const version = await etcdVersionOf(member);
  // The misspelling is etcdctl's.
  const urlsField = etcdVersionHasBehavior(version, 'hasEtcdctl36Output') ? 'clientURLs' : 'clientURLS';
  const oldHexJson = {
    header: { cluster_id: header.clusterId, member_id: header.memberId, raft_term: header.raftTerm },
    members: members.map(({ id, name, peerUrls, clientUrls }) => ({
      ID: id,
      name,
      peerURLs: peerUrls,
      [urlsField]: clientUrls.length === 0 ? null : clientUrls,
    })),
  };
  const [result, style] = [memberListResult(toReplyHeader(header), members), { version, isHex: call.has('hex') }];
  const hasOldHexJson = style.isHex && !etcdVersionHasBehavior(version, 'printsHexMembers');
  const json = hasOldHexJson ? oldHexJson : withStyledIds(result.json, style);
  call.context.terminal.print(formatLikeEtcdctl(call.format, { ...result, ...style, json }));
}

function readChange(call: EtcdctlCall, does: MemberChange['does']): MemberChange {
  const [operand = ''] = call.operands;
  const peerUrls = call.value('peer-urls')?.split(',') ?? [];
  if (/add|update/.test(does) && !call.value('peer-urls')) throw wrongUsage('member peer urls not provided');
  if (does === 'add') return { does, name: operand, peerUrls, isLearner: call.has('learner') };
  if (!/^[\da-f]{1,16}$/i.test(operand)) throw wrongUsage(`bad member ID arg "${operand}", expecting ID in Hex`);
  const choice = { member: operand, isId: true };
  return does === 'update' ? { does, ...choice, peerUrls } : { does, ...choice };
}

/** Our checks run before etcd's, but scripts look for etcd's error messages. */
const etcdErrors: Partial<Record<Reason, string>> = {
  'no-member-here': 'etcdserver: member not found',
  'peer-url-taken': 'etcdserver: Peer URLs already exists',
};

/** Also gives it exit code 1, as for any request that etcd refuses. */
function toEtcdFailure(failure: Failure): Failure {
  const { reason, what, why, advice: next } = failure;
  const text = etcdErrors[reason];
  return new Failure({ reason, what: text ?? what, why: text === undefined ? why : undefined, next, cause: failure });
}

export async function changeMember(call: EtcdctlCall, does: MemberChange['does']): Promise<void> {
  const { terminal, signal } = call.context;
  const change = readChange(call, does);
  const { endpoints } = await call.connect();
  if (does === 'move-leader') await assertLeaderIsGiven(endpoints);
  using progress = new Progress(terminal, 'changing the members');
  const result = await catchFailure(
    changeMembers(change, endpoints, {
      signal,
      progress: (text) => progress.wait(text),
      note: (message) => terminal.note(message),
      // etcdctl doesn't look at alarms, so they must not change its exit code.
      doubt: (message) => terminal.note(message),
    }),
  );
  progress.end();
  if (result instanceof Failure) throw toEtcdFailure(result);
  if (does === 'promote' && !result.changed) {
    throw new Failure({ reason: 'membership-refused', what: 'etcdserver: can only promote a learner member' });
  }
  for (const warning of result.warnings) terminal.note(`warning: ${warning}`);
  terminal.print(formatChange(call, does, result));
}

/** A script that drains a node counts on this refusal, to move the leader only if it is on that node. */
async function assertLeaderIsGiven(endpoints: readonly GivenEndpoint[]): Promise<void> {
  const statuses = await Promise.all(endpoints.flatMap(({ member }) => (member ? [statusOf(member)] : [])));
  if (statuses.some((status) => status !== undefined && status.leader === status.header.memberId)) return;
  const spellings = endpoints.map(({ spelling }) => spelling).join(' ');
  throw wrongUsage(`no leader endpoint given at [${spellings}]`, "add the leader's address to --endpoints");
}

function formatChange(call: EtcdctlCall, does: MemberChange['does'], result: MemberChangeResult): string {
  const { member, members, clusterId, viaId, leaderId, raftTerm, version } = result;
  if (does === 'move-leader') return `Leadership transferred from ${leaderId} to ${member.id}\n`;
  if (call.format === 'json') {
    const header = toReplyHeader({ clusterId, memberId: viaId, raftTerm });
    const added = does === 'add' ? memberJson({ ...member, name: '' }) : undefined;
    const json = protoJson({ header, member: added, members: members.map(memberJson) });
    return `${jsonText(withStyledIds(json, { version, isHex: call.has('hex') }))}\n`;
  }
  const role = member.learner && etcdVersionHasBehavior(version, 'hasEtcdctl36Output') ? ' as learner' : '';
  const verb = { add: `added${role} to`, remove: 'removed from', update: 'updated in', promote: 'promoted in' }[does];
  const sentence = `Member ${member.id.padStart(16)} ${verb} cluster ${clusterId.padStart(16)}\n`;
  if (does !== 'add') return sentence;
  const variables = { ...startVariablesOf(result), ETCD_INITIAL_ADVERTISE_PEER_URLS: call.value('peer-urls') ?? '' };
  const lines = Object.entries(variables).map(([name, value]) => `${name}=${goQuote(value)}\n`);
  return `${sentence}\n${lines.join('')}`;
}
