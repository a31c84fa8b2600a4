/** What a node has for a member that is to run there: asked of its agent, and of one whose member is well. Changes nothing. */
import { defined } from '../../../core/defined.ts';
import { exitCode, refusal, type Failure } from '../../../core/failure.ts';
import { memberPath } from '../../../core/operation/member-requests.ts';
import { memberSite, memberTemplate } from '../../../core/operation/member-site.ts';
import type {
  ConfigurationDraft,
  MemberSite,
  MemberTemplate,
  TemplateRequest,
} from '../../../core/operation/member-site.ts';
import type { NodeSurvey } from '../../../core/operation/messages.ts';
import { failureFrom } from '../../../core/protocol/failure-record.ts';
import { hostOf, isLoopback } from '../../../core/url.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { nodeNamed, type Reach } from '../../connect/agent/reach.ts';
import { membersOf, readMembership, type MembersLook } from './membership.ts';
import { planSetup, type NodeSetup } from './plan-setup.ts';
import { configurationFile, notSetUp } from './rejoining-node.ts';

export interface SiteOptions {
  readonly node: string;
  /** The node whose member leaves for this one; undefined where it is its own. */
  readonly replaces?: string | undefined;
  /** Where it is to be reached, where a person says so. */
  readonly peerUrls?: readonly string[] | undefined;
  readonly clientUrls?: readonly string[] | undefined;
  /** Members that will not be there when it joins. */
  readonly leaving: readonly string[];
  readonly signal: AbortSignal;
}

export interface Site {
  /** The look with the node as its member would find it. */
  readonly look: MembersLook;
  readonly parked: MemberSite['parked'];
  readonly furnishing: NodeSetup;
}

/** @throws {Failure} why nothing can be said of it; what furnish throws. */
export async function lookAtSite(reach: Reach, look: MembersLook, options: SiteOptions): Promise<Site> {
  const { node, signal } = options;
  const unreached = look.unreached.get(node);
  if (unreached !== undefined) throw notReached(node, unreached);
  const { through } = readMembership(look, options.replaces ?? node);
  const found = await askSite(reach, node, {}, signal);
  assertAddressesApply(options, found);
  const json = newMember(reach, look, found, options);
  const template = await askAgent(
    reach,
    nodeNamed(reach, through.node),
    { target: memberPath.template, schema: memberTemplate, send: { method: 'POST', json } },
    signal,
  );
  // Where nothing is set up the node is looked at once more, as if what will be brought there were in its place.
  const draft = found.survey.etcd === undefined ? draftFor(found.survey, template, through.node) : undefined;
  const { survey, certificates, parked } = draft === undefined ? found : await askSite(reach, node, { draft }, signal);
  if (survey.etcd === undefined) throw notSetUp(survey);
  return {
    look: { ...look, surveys: [...look.surveys.filter((each) => each.node !== node), survey] },
    parked,
    furnishing: planSetup({
      node,
      template,
      from: through.node,
      now: new Date(),
      draft: draft?.text,
      site: { certificates, etcd: survey.etcd },
    }),
  };
}

/** Existing configurations keep their addresses. @throws {Failure} `address-in-manifest` if the command's flags have others. */
export function assertAddressesApply(
  { node, peerUrls = [], clientUrls = [] }: Pick<SiteOptions, 'node' | 'peerUrls' | 'clientUrls'>,
  { survey: { etcd, workloads, fencedBy }, parked }: Pick<MemberSite, 'survey' | 'parked'>,
): void {
  if (etcd === undefined) return;
  const said = [
    { flag: '--peer-url', given: peerUrls, has: etcd.peerUrls },
    { flag: '--client-url', given: clientUrls, has: etcd.advertisedClientUrls },
  ].filter(({ given, has }) => given.some((url) => !has.includes(url)));
  if (said.length === 0) return;
  const flags = said.map(({ flag }) => flag).join(' and ');
  const file = configurationFile({ etcd, workloads, parked, fencedBy });
  throw refusal({
    reason: 'address-in-manifest',
    node,
    what: `${flags} would have no effect: the node's etcd configuration already sets its addresses`,
    why: `${file} has ${said.flatMap(({ has }) => has).join(', ')}`,
    next: `nothing was touched; change the addresses in ${file}, or omit ${flags}`,
  });
}

/** Who it is to be, and beside whom. */
function newMember(
  reach: Reach,
  look: MembersLook,
  found: MemberSite,
  { node, replaces, leaving, peerUrls, clientUrls }: SiteOptions,
): TemplateRequest {
  // One that was stopped and is not there any more may be named by its members alone.
  const own = membersOf(readMembership(look, node).members, node);
  const [listed] = own;
  const { members } = readMembership(look, replaces ?? node);
  const others = members.filter(({ id }) => !leaving.includes(id) && !own.some((each) => each.id === id));
  return {
    member: listed?.name === undefined || listed.name === '' ? node : listed.name,
    ...urlsFor('peerUrls', peerUrls ?? listed?.peerUrls),
    ...urlsFor('clientUrls', clientUrls ?? listed?.clientUrls),
    ...addressOf(reach, node, found),
    others: others.map(({ name, peerUrls: urls }) => ({ name, peerUrls: [...urls] })),
  };
}

/** What a manifest from another node cures. */
const curedByManifest = new Set(['etcd-not-found', 'etcd-external']);

/** @throws {Failure} where nothing that could be brought would help, or the other node has nothing to go by. */
function draftFor(survey: NodeSurvey, { draft, noDraft }: MemberTemplate, from: string): ConfigurationDraft {
  if (!curedByManifest.has(survey.noEtcd?.reason ?? '')) throw notSetUp(survey);
  if (draft !== undefined) return draft;
  const record = {
    reason: 'host-not-supported',
    what: 'no configuration to start from',
    ...noDraft,
    exit: exitCode.refused,
  };
  throw failureFrom(record, from);
}

async function askSite(reach: Reach, node: string, json: object, signal: AbortSignal): Promise<MemberSite> {
  const request = { target: memberPath.site, schema: memberSite, send: { method: 'POST', json } as const };
  return await askAgent(reach, nodeNamed(reach, node), request, signal);
}

function urlsFor(name: 'peerUrls' | 'clientUrls', urls: readonly string[] | undefined) {
  return urls === undefined || urls.length === 0 ? {} : { [name]: [...urls] };
}

/** Where its API server says that it is reached, else as the cluster knows it. */
function addressOf(reach: Reach, node: string, { survey: { apiServer } }: MemberSite): { readonly address?: string } {
  const advertised = apiServer === undefined || isLoopback(apiServer.url) ? undefined : hostOf(apiServer.url);
  const address = advertised ?? nodeNamed(reach, node).addresses[0];
  return defined({ address });
}

function notReached(node: string, failure: Failure): Failure {
  return refusal({
    reason: 'node-not-reached',
    node,
    what: 'its agent does not answer, and the member is to run there',
    why: failure.message,
    next: `nothing was touched; ${failure.next ?? 'kubectl etcd install adds the agent to new nodes'}`,
  });
}
