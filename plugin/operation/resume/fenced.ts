import { accessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { activeFences, type FenceRecord } from '../../../core/access/register.ts';
import { type Message, joinAdvice } from '../../../core/advice.ts';
import { advise, Failure } from '../../../core/failure.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';

/** Lists the nodes that must not run etcd, according to the first agent that answers. Empty if none answers. */
export async function listFences(connection: ClusterConnection, signal: AbortSignal): Promise<FenceRecord[]> {
  try {
    const { register } = await askAnyAgent(connection, { target: accessApiPaths.state, schema: accessState }, signal);
    return activeFences(register);
  } catch (thrown) {
    signal.throwIfAborted();
    if (!(thrown instanceof Failure)) throw thrown;
    return [];
  }
}

/** Describes a fenced node and how to bring it back. */
export function describeFencedNode({ node, operation, at }: FenceRecord): Message {
  return joinAdvice(
    [
      `${operation}   ${node} has been fenced since ${at}: its agent keeps etcd and the API server stopped, and the old data untouched. `,
      advise`Reinstalling the agent does not lift a fence. To bring it back: $ kubectl etcd member rejoin ${node}`,
    ],
    '',
  );
}
