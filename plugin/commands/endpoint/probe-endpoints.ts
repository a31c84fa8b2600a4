import { agentApi } from '../../../core/endpoints/agent.ts';
import { Failure } from '../../../core/failure.ts';
import type { MembersReply, MemberStatus } from '../../../core/protocol/messages.ts';
import { askAnyAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';

export interface AnsweringEndpoint {
  readonly endpoint: string;
  readonly clusterId: string;
  readonly memberId: string;
  readonly status: MemberStatus;
}

export type ProbedEndpoint = AnsweringEndpoint | { readonly endpoint: string; readonly error: string };

/** Asks each endpoint for its status. Needs no quorum. */
export async function probeEndpoints({
  open,
  context: { terminal, signal },
}: CommandInput<{ readonly allMembers?: boolean }>): Promise<ProbedEndpoint[]> {
  using _progress = new Progress(terminal, 'connecting to etcd');
  return await probeThroughAgents(await open(), signal);
}

const membersRequest = () => agentApi.members.request({ query: { allowRemote: true } });

/** Each agent asks all members. Use the reply that reached the most, in case a node is cut off or runs alone. */
async function probeThroughAgents(connection: ClusterConnection, signal: AbortSignal): Promise<ProbedEndpoint[]> {
  const replies = [...(await askEachAgent(connection, membersRequest(), signal)).values()];
  const countAnswers = ({ members }: MembersReply) => members.filter(({ status }) => status !== undefined).length;
  const [bestReply] = replies
    .flatMap((reply) => (reply instanceof Failure ? [] : reply))
    .sort((a, b) => b.members.length - a.members.length || countAnswers(b) - countAnswers(a));
  const { etcdClusterId: clusterId, members } = bestReply ?? (await askAnyAgent(connection, membersRequest(), signal));
  // A member that has never started has no endpoint.
  return members.flatMap(({ id: memberId, clientUrls: [endpoint], status, error = 'it does not answer' }) => {
    if (endpoint === undefined) return [];
    return status === undefined ? { endpoint, error } : { endpoint, clusterId, memberId, status };
  });
}
