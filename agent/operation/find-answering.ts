/** Checks whether nodes that were declared dead still respond to this node, through their agent or their etcd. */
import { once } from 'node:events';
import { connect } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { Failure } from '../../core/failure.ts';
import type { AssumptionOfKind } from '../../core/operation/plan.ts';
import type { Reason } from '../../core/reasons.ts';

/** The timeout for a check. A machine that is off never responds, so checking it always takes this long. */
const answerWithinMs = 1_500;

/** Sends any request to another node's agent. @throws {Failure} that agent's error, or why it is unreachable. */
export type AgentProbeFn = (node: string, signal: AbortSignal) => Promise<unknown>;

const unreached = new Set<Reason>(['agent-unreachable', 'agent-silent', 'unknown-node', 'not-enrolled']);

/** @returns a description of which nodes respond and where; undefined if none does. */
export async function findRespondingNodes(
  nodes: AssumptionOfKind<'silent'>['nodes'],
  { node: from, askAgent }: { readonly node: string; readonly askAgent: AgentProbeFn },
): Promise<string | undefined> {
  const answers = await Promise.all(
    nodes.map(async ({ node, urls }) => {
      const [agent, ...etcd] = await Promise.all([
        agentAnswers(node, askAgent),
        ...urls.map(async (url) => ((await respondsAt(url)) ? url : undefined)),
      ]);
      const url = etcd.find((each) => each !== undefined);
      if (url !== undefined) return `${node} is considered dead, but its etcd answers ${from} at ${url}`;
      return agent ? `${node} is considered dead, but its agent answers ${from}` : undefined;
    }),
  );
  const found = answers.filter((answer) => answer !== undefined);
  return found.length === 0 ? undefined : found.join('\n');
}

async function agentAnswers(node: string, askAgent: AgentProbeFn): Promise<boolean> {
  try {
    await askAgent(node, AbortSignal.timeout(answerWithinMs));
    return true;
  } catch (thrown) {
    // A refusal is a response too.
    return thrown instanceof Failure && !unreached.has(thrown.reason);
  }
}

/** Whether anything responds there, even with a refusal. A connection alone proves nothing: the kernel also accepts it for a frozen process. */
async function respondsAt(url: string): Promise<boolean> {
  if (!URL.canParse(url)) return false;
  const { hostname, port, protocol } = new URL(url);
  const isTls = protocol === 'https:';
  const host = hostname.replace(/^\[|\]$/g, '');
  const at = { host, port: port === '' ? (isTls ? 443 : 80) : Number(port) };
  const socket = isTls ? connectTls({ ...at, rejectUnauthorized: false }) : connect(at);
  const signal = AbortSignal.timeout(answerWithinMs);
  let connected = false as boolean;
  socket.once('connect', () => {
    connected = true;
    if (!isTls) socket.write('GET /version HTTP/1.0\r\n\r\n');
  });
  try {
    await Promise.race([once(socket, isTls ? 'secureConnect' : 'data', { signal }), once(socket, 'close', { signal })]);
    return connected;
  } catch {
    // An error after connecting, such as a TLS alert, counts as a response. A refused connection doesn't.
    return connected && !signal.aborted;
  } finally {
    socket.on('error', () => undefined);
    socket.destroy();
  }
}
