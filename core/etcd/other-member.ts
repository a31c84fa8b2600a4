/** Clients for other nodes' members, at their client URLs. */
import { omitUndefined } from '../encoding/defined.ts';
import { messageOf } from '../errors/failure.ts';
import { isReadConfirmedByQuorum, MemberClient, type MemberEndpoint } from './member-client.ts';

const requestTimeoutMs = 2_000;

/** Uses the local member's credentials, but not its TLS server name, which doesn't apply to other members. */
export function peerMemberEndpoint(url: string, ownEndpoint: MemberEndpoint): MemberEndpoint {
  if (ownEndpoint.given !== undefined) {
    if (url === ownEndpoint.url) return ownEndpoint;
    throw new Error(`${url} is not among the given endpoints`);
  }
  const { ca, certificate, key } = ownEndpoint.credentials;
  return { url, credentials: omitUndefined({ ca, certificate, key }) };
}

export function createPeerMemberClient(url: string, ownEndpoint: MemberEndpoint): MemberClient {
  return new MemberClient(peerMemberEndpoint(url, ownEndpoint));
}

/**
 * Checks that a member responds, has a leader, and can serve a linearizable read.
 * @param expected the member that should answer. Another one may, for example at a loopback URL or after a move.
 * @returns the problem, if any, as a clause to follow the member's name.
 */
export async function whyNotServing(
  url: string,
  ownEndpoint: MemberEndpoint,
  { id, name }: { readonly id?: string | undefined; readonly name?: string } = {},
): Promise<string | undefined> {
  try {
    using client = createPeerMemberClient(url, ownEndpoint);
    const [status, readCheck, memberList] = await Promise.all([
      client.status(requestTimeoutMs),
      client.confirmRead(requestTimeoutMs),
      // A learner doesn't list the members.
      name === undefined ? undefined : client.members(requestTimeoutMs).catch(() => undefined),
    ]);
    const expectedIds =
      id === undefined
        ? (memberList?.members ?? []).flatMap((member) => (member.name === name ? member.id : []))
        : [id];
    if (expectedIds.length > 0 && !expectedIds.includes(status.header.memberId)) {
      return `does not answer at ${url}: member ${status.header.memberId} answers there instead`;
    }
    if (status.leader === '0') return 'has no leader yet';
    return isReadConfirmedByQuorum(readCheck) ? undefined : `does not confirm reads yet: ${readCheck.unconfirmed}`;
  } catch (error) {
    return `does not answer yet: ${messageOf(error)}`;
  }
}
