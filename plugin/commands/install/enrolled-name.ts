import { accessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { emptyRegistry, mergeRegistries } from '../../../core/access/register.ts';
import { Failure } from '../../../core/failure.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/reach.ts';

/** The name under which this cluster's agents are enrolled. After an install over SSH, Kubernetes doesn't know it. */
export async function fetchEnrolledName(reach: ClusterConnection, signal: AbortSignal): Promise<string | undefined> {
  const states = await askEachAgent(reach, { target: accessApiPaths.state, schema: accessState }, signal);
  const { cluster } = [...states.values()].reduce(
    (all, state) => (state instanceof Failure ? all : mergeRegistries(all, state.register)),
    emptyRegistry,
  );
  return cluster?.uid === undefined || cluster.uid === reach.cluster.uid ? cluster?.name : undefined;
}
