import type { AccessState } from '../../core/access/messages.ts';
import { activeFences } from '../../core/access/register.ts';
import { advise } from '../../core/failure.ts';
import { recordedAdvice } from '../../core/protocol/failure-record.ts';
import type { AgentReport } from '../../core/protocol/messages.ts';
import type { Problem } from '../diagnosis/access.ts';

/** Reports nodes fenced by a restore, from the answering agent's register and from each node's own report. */
export function fencedNodeProblems(
  state: AccessState | undefined,
  reports: ReadonlyMap<string, AgentReport>,
): Problem[] {
  const known = state === undefined ? [] : standing(state);
  const own = [...reports].flatMap(([node, { keptStopped }]) =>
    keptStopped === undefined || known.some((problem) => problem.node === node)
      ? []
      : [{ node, what: keptStopped.what, next: recordedAdvice(keptStopped) ?? null }],
  );
  return [...known, ...own];
}

function standing(state: AccessState): Problem[] {
  // A retired machine stays fenced in case it returns, but there is nothing left to do about it.
  const retired = new Set(state.register.nodes.filter(({ removed }) => removed === true).map(({ name }) => name));
  const fences = activeFences(state.register).filter(({ node }) => !retired.has(node));
  // Report one fence per node.
  const byNode = new Map(fences.map((fence) => [fence.node, fence]));
  return [...byNode.values()].map(({ node, operation }) => ({
    node,
    what: `fenced by operation ${operation}, which left it out; its agent keeps etcd and the API server stopped, and the old data untouched`,
    next: advise`$ kubectl etcd operation show ${operation}`,
  }));
}
