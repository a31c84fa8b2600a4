import { Failure, catchFailure } from '../../../core/failure.ts';
import {
  clusterQueryParam,
  foundBackupsPath,
  foundBackupsReply,
  scopeQueryParam,
  type SearchScope,
} from '../../../core/protocol/found-backups.ts';
import { fetchClusterIdentifiers } from '../../cluster/cluster-marks.ts';
import { reachableNodes } from '../../cluster/facts.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';

/** An agent searches for 5 s, and verifies for 20 s. */
const answersWithinMs = 35_000;

/** Adds the backups that the agents find on their nodes, and the searches that failed. */
export async function addNodeBackupsToInspection(
  inspection: Inspection,
  {
    connection,
    scope,
    signal,
  }: { readonly connection: ClusterConnection; readonly scope: SearchScope; readonly signal: AbortSignal },
): Promise<Inspection> {
  const names = reachableNodes(inspection).map(({ name }) => name);
  const { uid } = inspection.cluster;
  const query = new URLSearchParams({ [scopeQueryParam]: scope, [clusterQueryParam]: uid ?? '' });
  const target = `${foundBackupsPath.search}?${query.toString()}`;
  const request = { target, schema: foundBackupsReply, withinMs: answersWithinMs };
  const answers = await Promise.all(
    names.map(async (node) => {
      const answer = await catchFailure(askAgent(connection, getNodeByName(connection, node), request, signal));
      return { node, answer };
    }),
  );
  signal.throwIfAborted();
  const nodes = answers.flatMap(({ node, answer }) => (answer instanceof Failure ? [] : [{ node, ...answer }]));
  // The finding about older agents already names this check.
  const unsearched = answers.flatMap(({ node, answer }) =>
    answer instanceof Failure && answer.reason !== 'unknown-request' ? [{ node, failure: answer }] : [],
  );
  const needsMarks = uid === undefined && nodes.some(({ backups }) => backups.length > 0);
  const marks = needsMarks ? await fetchClusterIdentifiers(connection, names, signal) : [];
  const clusterUids = uid === undefined ? marks.flatMap((each) => each.uid ?? []) : [uid];
  return {
    ...inspection,
    foundBackups: { nodes, unsearched, clusterUids, authorities: marks.flatMap((each) => each.authorities) },
  };
}
