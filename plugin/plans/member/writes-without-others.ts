/** What a node has written in a cluster that had gone on without it: from its own disk, when it is back and fenced. Pure. */
import type { NodeSurvey } from '../../../core/operation/messages.ts';
import { allSteps, type Plan } from '../../../core/operation/plan.ts';

export interface WritesWithoutOthers {
  /** How many entries its log has beyond what the survivor of the recovery knew to be committed. */
  readonly entries: number;
  /** The revision that its data has, and that which the survivor had. */
  readonly revision: number;
  readonly recoveredRevision: number;
}

/** What only the old cluster has: entries written by members that a recovery had left out. Undefined if there are none, or if it is unknown. */
export function writesWithoutOthers(survey: Pick<NodeSurvey, 'raft'>, recovery: Plan): WritesWithoutOthers | undefined {
  const { raft } = survey;
  for (const { does } of allSteps(recovery)) {
    if (does.kind !== 'force-new-cluster' || raft?.clusterId !== does.clusterId) continue;
    const entries = Math.max(raft.lastEntry?.index ?? 0, raft.appliedIndex) - does.commitAtLeast;
    if (entries > 0) return { entries, revision: raft.revision, recoveredRevision: does.revisionAtLeast };
  }
  return undefined;
}

/** `cp2 has 12 entries of the old cluster that the new one has not (…)`. */
export function writesWithoutOthersLine(
  node: string,
  { entries, revision, recoveredRevision }: WritesWithoutOthers,
): string {
  return (
    `${node} has up to ${entries} ${entries === 1 ? 'entry' : 'entries'} of the old cluster's log that the new one lacks (its revision is ${revision}, ` +
    `and ${recoveredRevision} was recovered): they were written without the node used for the recovery, and stay in the old data`
  );
}
