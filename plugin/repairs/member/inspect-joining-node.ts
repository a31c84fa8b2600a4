/**
 * Inspects the node where a member will be added, by asking its agent and the agent of a healthy member. Changes
 * nothing.
 */
import { omitUndefined } from '../../../core/defined.ts';
import { advise, exitCode, type Failure, refusalFailure, nothingTouched } from '../../../core/failure.ts';
import {
  memberHostReply,
  memberTemplate,
  type ConfigurationDraft,
  type MemberHostState,
  type MemberTemplate,
  type MemberTemplateRequest,
} from '../../../core/operation/member-host.ts';
import { memberPath } from '../../../core/operation/member-requests.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { isEtcd } from '../../../core/operation/workload.ts';
import { failureFromRecord } from '../../../core/protocol/failure-record.ts';
import type { Reason } from '../../../core/reasons.ts';
import { hostOf, isLoopback } from '../../../core/url.ts';
import { withStates, type Cluster } from '../../cluster/cluster.ts';
import { etcdProcessOf } from '../../cluster/inspect.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { filterMembersByNode, readMembership } from './membership.ts';
import { planJoiningNodeSetup, type NodeSetup } from './plan-setup.ts';
import { currentEtcdConfigPath, etcdNotConfiguredFailure } from './rejoining-node.ts';

export interface JoinOptions {
  readonly node: string;
  /** The node whose member is replaced; undefined if the joining node's old member is replaced. */
  readonly replaces?: string | undefined;
  /** The new member's URLs, if the user gave any. */
  readonly peerUrls?: readonly string[] | undefined;
  readonly clientUrls?: readonly string[] | undefined;
  /** Members that will have left by the time the new one joins. */
  readonly leaving: readonly string[];
  /** See `NodeSetupInput`. */
  readonly isNewMachine?: boolean;
  readonly signal: AbortSignal;
}

export interface JoiningNode {
  /** The inspection, updated with the node as it will be once set up. */
  readonly inspection: Cluster;
  readonly parked: MemberHostState['parked'];
  readonly setup: NodeSetup;
}

/** @throws {Failure} if the node can't be inspected; the errors of `planJoiningNodeSetup`. */
export async function inspectJoiningNode(
  connection: ClusterConnection,
  inspection: Cluster,
  options: JoinOptions,
): Promise<JoiningNode> {
  const { node, signal } = options;
  const unreached = inspection.unreached.get(node);
  if (unreached !== undefined) throw notReached(node, unreached);
  const { through } = readMembership(inspection, options.replaces ?? node);
  const found = await askHost(connection, node, {}, signal);
  assertUrlFlagsMatchConfig(options, found);
  const json = newMember(connection, inspection, found, options);
  const { template, from } = await templateWithKey(
    connection,
    { inspection, node, through: through.node, json },
    signal,
  );
  // If the node has no etcd configuration, draft one and inspect the node again as if the draft were installed.
  const draft = found.survey.etcd === undefined ? draftFor(found.survey, template, from) : undefined;
  const {
    survey: nodeState,
    certificates,
    parked,
  } = draft === undefined ? found : await askHost(connection, node, { draft }, signal);
  if (nodeState.etcd === undefined) throw etcdNotConfiguredFailure(nodeState);
  // The node's second answer doesn't repeat what is on its disk.
  const { data, noData } = inspection.nodeStates.find((each) => each.node === node) ?? {};
  const process =
    draft === undefined && mayRestart(found)
      ? etcdProcessOf(inspection.nodes.find(({ name }) => name === node))
      : undefined;
  return {
    inspection: withStates(inspection, [{ ...nodeState, data, noData, process }]),
    parked,
    setup: planJoiningNodeSetup({
      node,
      template,
      from,
      now: new Date(),
      draft: draft?.text,
      isNewMachine: options.isNewMachine,
      host: { certificates, etcd: nodeState.etcd },
    }),
  };
}

/**
 * Gets the configuration template, preferably from a member's node that has the CA's key. With external etcd, often
 * only the first machine has the key.
 */
export async function templateWithKey(
  connection: ClusterConnection,
  {
    inspection,
    node,
    through,
    json,
  }: { inspection: Cluster; node: string; through: string; json: MemberTemplateRequest },
  signal: AbortSignal,
): Promise<{ readonly template: MemberTemplate; readonly from: string }> {
  const request = { target: memberPath.template, schema: memberTemplate, send: { method: 'POST', json } as const };
  const ask = async (from: string) => ({
    from,
    template: await askAgent(connection, getNodeByName(connection, from), request, signal),
  });
  const lacksKey = ({ certificates }: MemberTemplate) =>
    certificates.some(({ role, facts }) => role === 'etcd-ca' && facts?.key !== 'matches');
  const first = await ask(through);
  if (!lacksKey(first.template)) return first;
  const clusterId = inspection.memberLists.get(through)?.etcdClusterId;
  for (const [other, { etcdClusterId }] of inspection.memberLists) {
    if (other === through || other === node || etcdClusterId !== clusterId) continue;
    const found = await ask(other).catch(() => undefined);
    if (found !== undefined && !lacksKey(found.template)) return found;
  }
  return first;
}

/**
 * An existing configuration keeps its addresses.
 * @throws {Failure} `address-in-manifest` if the flags give different ones.
 */
export function assertUrlFlagsMatchConfig(
  { node, peerUrls = [], clientUrls = [] }: Pick<JoinOptions, 'node' | 'peerUrls' | 'clientUrls'>,
  { survey: { etcd, workloads, fencedBy }, parked }: Pick<MemberHostState, 'survey' | 'parked'>,
): void {
  if (etcd === undefined) return;
  const said = [
    { flag: '--peer-url', given: peerUrls, has: etcd.peerUrls },
    { flag: '--client-url', given: clientUrls, has: etcd.advertisedClientUrls },
  ].filter(({ given, has }) => given.some((url) => !has.includes(url)));
  if (said.length === 0) return;
  const flags = said.map(({ flag }) => flag).join(' and ');
  const file = currentEtcdConfigPath({ etcd, workloads, parked, fencedBy });
  throw refusalFailure({
    reason: 'address-in-manifest',
    node,
    what: `${flags} would have no effect: the node's etcd configuration already sets its addresses`,
    why: `${file} has ${said.flatMap(({ has }) => has).join(', ')}`,
    next: advise`${nothingTouched}; change the addresses in ${file}, or omit ${flags}`,
  });
}

/** Describes the new member and its peers, for the template request. */
function newMember(
  connection: ClusterConnection,
  cluster: Cluster,
  found: MemberHostState,
  { node, replaces, leaving, peerUrls, clientUrls }: JoinOptions,
): MemberTemplateRequest {
  // If the node's configuration is gone, only the member list still has its name and URLs.
  const own = filterMembersByNode(readMembership(cluster, node).members, node);
  const [listed] = own;
  const { members } = readMembership(cluster, replaces ?? node);
  const others = members.filter(({ id }) => !leaving.includes(id) && !own.some((each) => each.id === id));
  return {
    member: listed?.name === undefined || listed.name === '' ? node : listed.name,
    ...urlsFor('peerUrls', peerUrls ?? listed?.peerUrls),
    ...urlsFor('clientUrls', clientUrls ?? listed?.clientUrls),
    ...addressOf(connection, node, found),
    others: others.map(({ name, peerUrls: urls }) => ({ name, peerUrls: [...urls] })),
  };
}

/** Problems that a manifest derived from another node's would fix. */
const curedByManifest = new Set<Reason | undefined>(['etcd-not-found', 'etcd-external']);

/**
 * The draft of an etcd configuration for a node that has none.
 * @throws {Failure} if a new configuration wouldn't help, or the other node has none to derive it from.
 */
function draftFor(nodeState: NodeState, { draft, noDraft }: MemberTemplate, from: string): ConfigurationDraft {
  if (!curedByManifest.has(nodeState.noEtcd?.reason)) throw etcdNotConfiguredFailure(nodeState);
  if (draft !== undefined) return draft;
  const record = {
    reason: 'host-not-supported',
    what: 'found no etcd configuration to copy for the new member',
    ...noDraft,
    exit: exitCode.refused,
  } as const;
  throw failureFromRecord(record, from);
}

async function askHost(
  connection: ClusterConnection,
  node: string,
  json: object,
  signal: AbortSignal,
): Promise<MemberHostState> {
  const request = { target: memberPath.host, schema: memberHostReply, send: { method: 'POST', json } as const };
  return await askAgent(connection, getNodeByName(connection, node), request, signal);
}

/** Whether we let etcd start. If we don't, its last error would stay even after the user has corrected the cause. */
function mayRestart({ survey, parked }: MemberHostState): boolean {
  return survey.fencedBy === undefined && !parked.some(isEtcd);
}

function urlsFor(name: 'peerUrls' | 'clientUrls', urls: readonly string[] | undefined) {
  return urls === undefined || urls.length === 0 ? {} : { [name]: [...urls] };
}

/** The address that the node's API server advertises, or else the node's first known address. */
function addressOf(
  connection: ClusterConnection,
  node: string,
  { survey: { apiServer } }: MemberHostState,
): { readonly address?: string } {
  const advertised = apiServer === undefined || isLoopback(apiServer.url) ? undefined : hostOf(apiServer.url);
  const address = advertised ?? getNodeByName(connection, node).addresses[0];
  return omitUndefined({ address });
}

function notReached(node: string, failure: Failure): Failure {
  return refusalFailure({
    reason: 'node-not-reached',
    node,
    what: 'its agent does not answer, so no member can be set up there',
    why: failure.message,
    next: advise`${nothingTouched}; ${failure.advice ?? advise`if the node is new, install its agent: $ kubectl etcd install`}`,
  });
}
