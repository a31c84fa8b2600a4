/** Clients for other nodes' members, at their client URLs. */
import { omitUndefined } from '../../core/defined.ts';
import { messageOf } from '../../core/failure.ts';
import { isReadConfirmedByQuorum, MemberClient, type MemberEndpoint } from './member-client.ts';

const answerWithinMs = 2_000;

/** Uses the local member's credentials, but not its TLS server name, which doesn't apply to other members. */
export function peerMemberEndpoint(
  url: string,
  { credentials: { ca, certificate, key } }: MemberEndpoint,
): MemberEndpoint {
  return { url, credentials: omitUndefined({ ca, certificate, key }) };
}

export function createPeerMemberClient(url: string, own: MemberEndpoint): MemberClient {
  return new MemberClient(peerMemberEndpoint(url, own));
}

/**
 * Checks that a member answers, knows a leader and confirms a read.
 * @param id its expected ID.
 * @returns the problem, if any, as a clause to follow the member's name.
 */
export async function whyNotServing(url: string, own: MemberEndpoint, id?: string): Promise<string | undefined> {
  try {
    using client = createPeerMemberClient(url, own);
    const [status, read] = await Promise.all([client.status(answerWithinMs), client.confirmRead(answerWithinMs)]);
    if (id !== undefined && status.header.memberId !== id)
      return `does not answer at ${url}: member ${status.header.memberId} answers there instead`;
    if (status.leader === '0') return 'has no leader yet';
    return isReadConfirmedByQuorum(read) ? undefined : `does not confirm reads yet: ${read.unconfirmed}`;
  } catch (thrown) {
    return `does not answer yet: ${messageOf(thrown)}`;
  }
}
