import { Failure, catchFailure } from '../../../core/failure.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { reachableNodes } from '../../cluster/facts.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { lostControlPlaneNodes } from '../../repairs/certs/plan-publish.ts';
import { fetchPublicationReport } from '../../workers/reconnect.ts';

/** Adds whether the objects fit this control plane. */
export async function withPublication(
  inspection: Inspection,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Inspection> {
  const serving = reachableNodes(inspection).find(hasReadyApiServer);
  const asked = { ...connection, nodes: connection.nodes.filter(({ name }) => name === serving?.name) };
  const report = await catchFailure(fetchPublicationReport(asked, signal));
  signal.throwIfAborted();
  if (report instanceof Failure) return inspection;
  return { ...inspection, publication: { ...report, logins: connection.ssh?.nodes ?? [] } };
}

/** Drops the Nodes of a former control plane, so that no rule advises switching them on. */
export function withoutFormerNodes(inspection: Inspection): Inspection {
  if (inspection.publication === undefined) return inspection;
  const lost = lostControlPlaneNodes(
    inspection.publication,
    inspection.nodes.flatMap(({ state }) => state ?? []),
  );
  const nodes = inspection.nodes.filter(({ name, details }) => !(details instanceof Failure && lost.includes(name)));
  return { ...inspection, nodes };
}
