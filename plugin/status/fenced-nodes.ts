/** What `status` says about the nodes that an operation has left out. */
import { Failure, advise } from '../../core/base/errors/failure.ts';
import { recordedAdvice } from '../../core/base/protocol/failure-record.ts';
import type { AgentReport } from '../../core/base/protocol/messages.ts';
import { installerWarning } from '../cluster/left-out.ts';
import type { AccessInspection, Problem } from '../diagnosis/access.ts';
import { type DescribedFence, fencesOfMissingNodes } from '../operation/fences.ts';
import type { MemberRow } from './document.ts';

/** Reports nodes fenced by a restore, from the answering agent's registry and from each node's own report. */
export function fencedNodeProblems(
  { state, peers }: Pick<AccessInspection, 'state' | 'peers'>,
  reports: ReadonlyMap<string, AgentReport>,
  members: readonly Pick<MemberRow, 'node' | 'name'>[] = [],
): Problem[] {
  const states = [state, ...(peers?.values() ?? [])].flatMap((peer) =>
    peer === undefined || peer instanceof Failure ? [] : peer,
  );
  const memberNodes = members.map(({ node, name }) => node ?? name);
  const registeredProblems =
    state === undefined
      ? []
      : fencesOfMissingNodes(state, states, memberNodes).map((fence) =>
          fenceProblem(fence, reports.get(fence.fence.node)),
        );
  const reportedProblems = [...reports].flatMap(([node, { keptStopped }]) =>
    keptStopped === undefined || registeredProblems.some((problem) => problem.node === node)
      ? []
      : [{ node, what: keptStopped.what, next: recordedAdvice(keptStopped) ?? null }],
  );
  const leftOutNodes = registeredProblems.flatMap(({ node }) => node ?? []);
  const warnings = leftOutNodes.length === 0 ? [] : [{ node: null, what: installerWarning(leftOutNodes), next: null }];
  return [...registeredProblems, ...reportedProblems, ...warnings];
}

/** Says that a node is stopped only if its own agent says so. */
function fenceProblem(
  { fence: { node, operation }, unenforced }: DescribedFence,
  report: AgentReport | undefined,
): Problem {
  const fenced = `fenced by operation ${operation}, which left it out`;
  const next = advise`$ kubectl etcd operation show ${operation}`;
  if (report?.keptStopped?.reason === 'node-fenced') {
    return report.process?.state === 'running'
      ? { node, what: `${fenced}, but its etcd has not stopped`, next: advise`$ kubectl etcd doctor` }
      : { node, what: `${fenced}; its agent keeps etcd and the API server stopped, and the old data untouched`, next };
  }
  if (report !== undefined) {
    const what = `left out by operation ${operation}, but its agent doesn't know that yet, so nothing keeps its old etcd stopped`;
    return { node, what, next: advise`$ kubectl etcd doctor` };
  }
  if (unenforced !== undefined) {
    return { node, what: `${node} was left out by operation ${operation}; ${unenforced.what}`, next: unenforced.next };
  }
  return {
    node,
    what: `${fenced}; when it returns and reaches another agent, its agent stops etcd and the API server`,
    next,
  };
}
