/** From what was looked at to what an installer's guide is told. Pure. */
import { defined } from '../../core/defined.ts';
import type { NodeSurvey } from '../../core/operation/messages.ts';
import type { HandoverSite } from '../../core/protocol/distributions.ts';
import type { FoundEtcd, Installer } from '../../core/protocol/messages.ts';
import type { Server } from './guide.ts';

/** The installer that manages etcd itself; undefined where none does. A node of which that is not known does not contradict the others. */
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

/** Members are named by their id as well. */
export function nodeOfMember(id: string, surveys: readonly NodeSurvey[]): string | undefined {
  const member = surveys.flatMap(({ members }) => members ?? []).find((each) => each.id === id);
  return surveys.find(({ etcd, raft }) => raft?.memberId === id || (member !== undefined && etcd?.name === member.name))
    ?.node;
}

function hostOf(url: string): string {
  return URL.canParse(url) ? new URL(url).hostname.replace(/^\[(.*)\]$/, '$1') : '';
}

/** The server to begin with: its agent answers, and it does not join another one when it starts. Undefined if there is none. */
export function firstOf(servers: readonly Server[]): Server | undefined {
  const rank = ({ site }: Server) => (site === undefined ? 2 : Number(site.joins !== undefined));
  return servers
    .filter(({ site }) => site !== undefined)
    .toSorted((one, other) => rank(one) - rank(other) || (one.name < other.name ? -1 : 1))[0];
}
