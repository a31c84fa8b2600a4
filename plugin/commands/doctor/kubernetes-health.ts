/** Asks the agents whether Kubernetes works. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, catchFailure } from '../../../core/failure.ts';
import {
  kubernetesHealth,
  kubernetesHealthPath,
  type KubernetesHealth,
} from '../../../core/protocol/kubernetes-health.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { reachableNodes } from '../../cluster/facts.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { mayLeasesRecover, takeoverSeconds } from '../../diagnosis/rules/kubernetes/leases.ts';
import { shouldKubernetesWork } from '../../diagnosis/rules/kubernetes/reports.ts';

/** The API server waits up to 30 s for a webhook. */
const request = { target: kubernetesHealthPath, schema: kubernetesHealth, withinMs: 45_000 };
const askAgainAfterMs = 2_000;

function nodesToAsk(inspection: Inspection): string[] {
  const serving = shouldKubernetesWork(inspection) ? reachableNodes(inspection).filter(hasReadyApiServer) : [];
  return serving.filter(({ details }) => details.kubeadm === undefined).map(({ name }) => name);
}

/** Asks every node whose API server is ready, because a webhook may be unreachable from only one of them. */
export async function fetchKubernetesHealth(
  inspection: Inspection,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<ReadonlyMap<string, KubernetesHealth>> {
  const answers = nodesToAsk(inspection).map(async (node): Promise<[string, KubernetesHealth]> => {
    const answer = await catchFailure(askAgent(connection, getNodeByName(connection, node), request, signal));
    return [node, answer instanceof Failure ? { writes: [], leaders: [], unchecked: answer.what } : answer];
  });
  return new Map(await Promise.all(answers));
}

/** Asks again while an expired lease may be about to be renewed. Returns at once on a healthy cluster. */
export async function onceLeasesSettle(
  first: Inspection,
  { connection, signal, waiting }: { connection: ClusterConnection; signal: AbortSignal; waiting: () => void },
): Promise<Inspection> {
  const endMs = performance.now() + takeoverSeconds * 1000;
  let inspection = first;
  // An API server may have become ready during the inspection.
  const hasUnasked = () => nodesToAsk(inspection).some((node) => inspection.kubernetes?.has(node) !== true);
  while (hasUnasked() || (mayLeasesRecover(inspection) && performance.now() < endMs)) {
    waiting();
    if (!hasUnasked()) await sleep(askAgainAfterMs, undefined, { signal });
    inspection = { ...first, kubernetes: await fetchKubernetesHealth(first, connection, signal) };
  }
  return inspection;
}
