import * as v from 'valibot';
import type { Reach } from '../connect/agent/reach.ts';
import type { Gathered } from './gather.ts';
import { surveyNodes } from './inspect-for-operation.ts';

/** What the step `safeguard` has to say; that of the new data is no revision of the cluster. */
const savedResult = v.object({ revision: v.number(), clusterId: v.string() });
/** Of an etcd that nobody has ever written to. */
const emptyRevision = 1;

/** The newest revision when an operation saved what was there, before it stopped anything; undefined where it has not come to that. */
export function savedRevision({ journals }: Pick<Gathered, 'journals'>): number | undefined {
  const revisions = [...journals.values()].flat().flatMap((record) => {
    const result = record.event === 'done' ? v.safeParse(savedResult, record.result) : undefined;
    return result?.success === true ? [result.output.revision] : [];
  });
  return revisions.length === 0 ? undefined : Math.max(...revisions);
}

/** Whether all nodes of the operation say that nothing was written since. One that cannot say so may have been written to. */
export async function isUnchangedSinceSaved(reach: Reach, found: Gathered, signal: AbortSignal): Promise<boolean> {
  const revision = savedRevision(found);
  if (revision === undefined) return false;
  const { surveys } = await surveyNodes(reach, signal);
  const revisions = new Map(surveys.map(({ node, raft }) => [node, raft?.revision]));
  return found.plan.nodes.every((node) => [revision, emptyRevision].includes(revisions.get(node) ?? NaN));
}
