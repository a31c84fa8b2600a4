/** Tells a cluster's own earlier names from the name of a copy, such as staging, which has the same UID. */
import { readAuthorityOrigin } from '../../../core/access/certificates.ts';
import { accessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { Failure } from '../../../core/failure.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';

export interface NamingHistory {
  /** The names that this installation has had. */
  readonly names: readonly string[];
  /** When the agents' CA was created. Nothing is known about earlier names. Undefined if the agents have no CA. */
  readonly sinceMs: number | undefined;
}

export async function fetchNamingHistory(
  connection: ClusterConnection,
  nodes: readonly string[],
  signal: AbortSignal,
): Promise<NamingHistory> {
  const asked = { ...connection, nodes: connection.nodes.filter(({ name }) => nodes.includes(name)) };
  const answers = await askEachAgent(asked, { target: accessApiPaths.state, schema: accessState }, signal);
  const states = [...answers.values()].flatMap((state) => (state instanceof Failure ? [] : state));
  const [failure] = answers.values();
  // Without an answer, an enrolled cluster would pass for a cluster that has never been named.
  if (states.length === 0 && failure instanceof Failure) throw failure;
  // Older versions recorded no former names, but the CA has the first name.
  const [origin] = states.flatMap(({ authority }) => (authority ? readAuthorityOrigin(authority.certificate) : []));
  const recorded = states.flatMap(({ register: { cluster } }) =>
    cluster === undefined ? [] : [cluster.name, ...(cluster.formerNames ?? [])],
  );
  return { names: [...recorded, ...(origin === undefined ? [] : [origin.clusterName])], sinceMs: origin?.createdMs };
}
