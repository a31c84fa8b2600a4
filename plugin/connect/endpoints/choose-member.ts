/** Chooses among the given endpoints. */
import { MemberClient, type MemberEndpoint } from '../../../core/cluster/etcd/member-client.ts';
import type { StatusReply } from '../../../core/cluster/etcd/messages.ts';
import type { ConnectionBy } from '../agent/connection.ts';

const statusTimeoutMs = 5_000;

/** Prefers a voter that has a leader. */
export async function chooseMember({ endpoints }: ConnectionBy<'endpoints'>): Promise<MemberEndpoint> {
  const members = endpoints.flatMap(({ member }) => member ?? []);
  for (const member of members.length > 1 ? members : []) {
    const status = await statusOf(member);
    if (status !== undefined && status.leader !== '0' && !status.learner) return member;
  }
  if (members[0] === undefined) throw new TypeError('the connection has no member');
  return members[0];
}

/** Undefined if the member doesn't answer, or shows its status only to root. */
export async function statusOf(member: MemberEndpoint): Promise<StatusReply | undefined> {
  using client = new MemberClient(member);
  return await client.status(statusTimeoutMs).catch(() => undefined);
}
