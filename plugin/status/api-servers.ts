import { advise, exitCode, Failure } from '../../core/failure.ts';
import { apiServerReply, controlPlanePath } from '../../core/protocol/control-plane.ts';
import { queryNodeAgent } from '../cluster/ask-agent.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { StatusAssessment } from './assess.ts';

/** True only if every node says so. Asks nobody if the agents were reached through an API server. */
export async function areAllApiServersDown(connection: ClusterConnection, signal: AbortSignal): Promise<boolean> {
  const isDirect = [connection.access, connection.fromNode, connection.ssh].some((way) => way !== undefined);
  if (!isDirect || connection.etcd !== undefined) return false;
  const settled = new AbortController();
  const answers = await Promise.all(
    connection.nodes.map(async (node) => {
      const answer = await queryNodeAgent(
        connection,
        node,
        AbortSignal.any([signal, settled.signal]),
        (session, stop) => session.get(controlPlanePath.apiServer, apiServerReply, { timeoutMs: 3_000, signal: stop }),
      );
      if (answer instanceof Failure || answer.isReady === true) settled.abort();
      return answer instanceof Failure ? undefined : answer.isReady;
    }),
  );
  return !settled.signal.aborted && answers.includes(false);
}

/** `health` describes only etcd, and stays as it is. So does the exit code, which scripts rely on. */
export function withApiServerDownProblem({ document, exit }: StatusAssessment): StatusAssessment {
  const problem = { node: null, what: 'no API server works', next: advise`$ kubectl etcd doctor` };
  // If etcd is in trouble too, its problems are the cause.
  const problems = exit === exitCode.done ? [problem, ...document.problems] : document.problems;
  return { document: { ...document, noApiServer: true, problems }, exit };
}
