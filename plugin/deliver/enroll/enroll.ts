import { createCertificateAuthority, type CertificateAndKey } from '../../../core/access/certificates.ts';
import { accessState, caTransferMessage, type AccessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import {
  emptyRegistry,
  mergeRegistries,
  activeNodeRecords,
  agentRegistry as registerSchema,
  upsertClusterRecord,
  upsertNodeRecord,
  type ApiServerRecord,
  type AgentRegistry,
} from '../../../core/access/register.ts';
import { Failure, refusalFailure } from '../../../core/failure.ts';
import { agentReport, membersReply } from '../../../core/protocol/messages.ts';
import { membersFromAnyEndpointPath, agentApiPath } from '../../../core/protocol/paths.ts';
import { askAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { departedNodes } from './departed-nodes.ts';
import { reusesFencedNodeName, unfenceReplacedMachines } from './new-machines.ts';

export interface Enrollment {
  /** The CA certificate. */
  readonly authority: string;
  /** The register that all responding agents now share. */
  readonly register: AgentRegistry;
  /** Nodes that received the CA in this run. */
  readonly added: readonly string[];
  /** Why the other nodes could not be enrolled. */
  readonly failures: ReadonlyMap<string, Failure>;
}

/**
 * Gives the installation's CA to every responding agent, creating one if no agent has it. Running it again only enrols
 * new nodes. The CA key passes through this process's memory, but is stored only on the nodes.
 * @param reach must use the nodes' sockets, through the API server or locally.
 * @throws {Failure} `two-authorities`.
 */
export async function enrol(options: {
  readonly reach: ClusterConnection;
  readonly clusterName: string;
  readonly apiServer: ApiServerRecord | undefined;
  /** False if `reach` covers only some control-plane nodes. The nodes that it doesn't cover then stay enrolled. */
  readonly isWhole?: boolean;
  /** Called before unknown nodes receive the CA key. Throw `not-confirmed` to exclude them. */
  readonly confirmNew?: ((nodes: readonly string[]) => Promise<void>) | undefined;
  readonly signal: AbortSignal;
}): Promise<Enrollment> {
  const { reach: connection, isWhole = true, confirmNew, signal } = options;
  const states = await askEachAgent(connection, { target: accessApiPaths.state, schema: accessState }, signal);
  const failures = new Map<string, Failure>();
  for (const [node, state] of states) if (state instanceof Failure) failures.set(node, state);
  const answering = [...states].flatMap(([node, state]) => (state instanceof Failure ? [] : [{ node, state }]));
  const enrolled = answering.filter(({ state }) => state.authority !== undefined);
  refuseTwoAuthorities(enrolled);

  const [first] = enrolled;
  const authority =
    first === undefined
      ? createCertificateAuthority({ clusterName: options.clusterName })
      : await askAgent(
          connection,
          getNodeByName(connection, first.node),
          { target: accessApiPaths.authority, schema: caTransferMessage },
          signal,
        );
  const known = enrolled.reduce((all, { state }) => mergeRegistries(all, state.register), emptyRegistry);
  const named = withThisCluster(known, { ...options, connection });
  let register = isWhole ? await withoutLeft(named, connection, signal) : named;

  const without = answering.filter(({ state }) => state.authority === undefined).map(({ node }) => node);
  const enrolledBefore = new Set(activeNodeRecords(known).map(({ name }) => name));
  const unknown = first === undefined ? [] : without.filter((node) => !enrolledBefore.has(node));
  if (unknown.length > 0)
    await confirmNew?.(unknown).catch((thrown: unknown) => {
      if (!(thrown instanceof Failure) || thrown.reason !== 'not-confirmed') throw thrown;
      for (const node of unknown) failures.set(node, thrown);
    });
  const added = without.filter((node) => !failures.has(node));
  if (reusesFencedNodeName(register, added)) {
    const asked = { ...connection, nodes: connection.nodes.filter(({ name }) => !failures.has(name)) };
    const answers = await askEachAgent(asked, { target: agentApiPath.members, schema: membersReply }, signal);
    const members = new Map([...answers].flatMap(([node, reply]) => (reply instanceof Failure ? [] : [[node, reply]])));
    // Lift fences before the new agents get the register, because they would enforce them at once.
    register = unfenceReplacedMachines(register, { added, members, at: new Date() });
  }
  // Go one node at a time, so that if the first node refuses, there is nothing to undo on the other nodes.
  for (const node of added) {
    const state = await deliver(connection, node, { authority, register }, signal).catch((thrown: unknown) => {
      signal.throwIfAborted();
      if (!(thrown instanceof Failure)) throw thrown;
      failures.set(node, thrown);
    });
    if (state !== undefined) register = mergeRegistries(register, state.register);
  }
  // Every node has now reported its address, so distribute the complete register.
  const told = await askEachAgent(
    { ...connection, nodes: connection.nodes.filter(({ name }) => !failures.has(name)) },
    { target: accessApiPaths.register, schema: registerSchema, send: { method: 'PUT', json: register } },
    signal,
  );
  for (const [node, reply] of told) {
    if (reply instanceof Failure) failures.set(node, reply);
    else register = mergeRegistries(register, reply);
  }
  return { authority: authority.certificate, register, added: added.filter((node) => !failures.has(node)), failures };
}

async function deliver(
  connection: ClusterConnection,
  node: string,
  { authority, register }: { readonly authority: CertificateAndKey; readonly register: AgentRegistry },
  signal: AbortSignal,
): Promise<AccessState> {
  const json = { certificate: authority.certificate, key: authority.key, register };
  const send = { method: 'PUT', json } as const;
  return askAgent(
    connection,
    getNodeByName(connection, node),
    { target: accessApiPaths.authority, schema: accessState, send },
    signal,
  );
}

function withThisCluster(
  register: AgentRegistry,
  {
    connection,
    clusterName: name,
    apiServer,
  }: { connection: ClusterConnection; clusterName: string; apiServer: ApiServerRecord | undefined },
): AgentRegistry {
  const before = register.cluster;
  const others = (before?.apiServers ?? []).filter(({ url }) => url !== apiServer?.url);
  const apiServers = apiServer === undefined ? others : [...others, apiServer];
  const { uid } = connection.cluster;
  const wanted = { name, ...(uid === undefined ? {} : { uid }), apiServers };
  const same =
    before?.name === name && before.uid === uid && JSON.stringify(before.apiServers) === JSON.stringify(apiServers);
  return same ? register : upsertClusterRecord(register, wanted);
}

/** Marks the nodes that have left the cluster as removed, so that nothing waits for them. */
async function withoutLeft(
  register: AgentRegistry,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<AgentRegistry> {
  const unlisted = activeNodeRecords(register).filter(
    ({ name }) => !connection.nodes.some((node) => node.name === name),
  );
  if (unlisted.length === 0) return register;
  const [reports, lists] = await Promise.all([
    askEachAgent(connection, { target: agentApiPath.agent, schema: agentReport }, signal),
    askEachAgent(connection, { target: membersFromAnyEndpointPath, schema: membersReply }, signal),
  ]);
  return departedNodes(unlisted, {
    nodes: connection.nodes,
    reports: [...reports.values()],
    lists: [...lists.values()],
  }).reduce(
    (all, { name, addresses, port }) => upsertNodeRecord(all, { name, addresses, port, removed: true }),
    register,
  );
}

function refuseTwoAuthorities(enrolled: readonly { readonly node: string; readonly state: AccessState }[]): void {
  const nodesOf = new Map<string, string[]>();
  for (const { node, state } of enrolled) {
    const fingerprint = state.authority?.fingerprint ?? '';
    nodesOf.set(fingerprint, [...(nodesOf.get(fingerprint) ?? []), node]);
  }
  if (nodesOf.size < 2) return;
  const groups = [...nodesOf].sort(([, one], [, other]) => one.length - other.length);
  throw refusalFailure({
    reason: 'two-authorities',
    what: 'the agents belong to different kubectl-etcd installations',
    why: groups.map(([fingerprint, nodes]) => `${nodes.join(', ')}: CA ${fingerprint.slice(0, 16)}`).join('; '),
    next: 'give all of them a new CA, which invalidates all access files: kubectl etcd access replace-ca',
  });
}
