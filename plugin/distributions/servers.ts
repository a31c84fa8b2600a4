/** Converts node surveys into the input for an installer's guide. Pure. */
import { defined } from '../../core/defined.ts';
import type { NodeSurvey } from '../../core/operation/messages.ts';
import type { HandoverSite } from '../../core/protocol/distributions.ts';
import type { FoundEtcd, Installer } from '../../core/protocol/messages.ts';
import type { Server } from './guide.ts';

/** The installer that manages etcd, if any. One node reporting it is enough. */
export function installerOf(etcds: readonly (Pick<FoundEtcd, 'managedBy'> | undefined)[]): Installer | undefined {
  return etcds.flatMap((etcd) => etcd?.managedBy ?? [])[0];
}

export interface KnownNode {
  readonly name: string;
  readonly addresses: readonly string[];
}

export function serverOf(
  { name, addresses }: KnownNode,
  surveys: readonly NodeSurvey[],
  sites: ReadonlyMap<string, HandoverSite>,
): Server {
  const site = sites.get(name);
  const own = surveys.find(({ node }) => node === name)?.etcd;
  const member = surveys
    .flatMap(({ members }) => members ?? [])
    .find((each) => each.name === (own?.name ?? name) || each.peerUrls.some((url) => addresses.includes(hostOf(url))));
  const [peerUrl] = member?.peerUrls ?? own?.peerUrls ?? [];
  return {
    name,
    addresses,
    ...defined({ site }),
    ...(member === undefined ? {} : { memberId: member.id }),
    ...(peerUrl === undefined ? {} : { peerHost: hostOf(peerUrl) }),
  };
}

/** Finds a member's node by member ID. */
export function nodeOfMember(id: string, surveys: readonly NodeSurvey[]): string | undefined {
  const member = surveys.flatMap(({ members }) => members ?? []).find((each) => each.id === id);
  return surveys.find(({ etcd, raft }) => raft?.memberId === id || (member !== undefined && etcd?.name === member.name))
    ?.node;
}

function hostOf(url: string): string {
  return URL.canParse(url) ? new URL(url).hostname.replace(/^\[(.*)\]$/, '$1') : '';
}

/**
 * Picks the server to start with: one whose agent answers, preferably not configured to join another. Undefined if no
 * agent answers.
 */
export function firstOf(servers: readonly Server[]): Server | undefined {
  const rank = ({ site }: Server) => (site === undefined ? 2 : Number(site.joins !== undefined));
  return servers
    .filter(({ site }) => site !== undefined)
    .toSorted((one, other) => rank(one) - rank(other) || (one.name < other.name ? -1 : 1))[0];
}
