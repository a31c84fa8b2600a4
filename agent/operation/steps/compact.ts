import { MemberClient } from '../../etcd/member-client.ts';
import type { OneWayStep } from './step.ts';

const answerWithinMs = 10_000;
/** Of gigabytes of history: etcd takes it out in small pieces, so that whoever reads meanwhile is served. */
const compactedWithinMs = 30 * 60_000;

/** As of now: under an alarm NOSPACE nothing is written, and so nothing is lost that anybody watches. */
export const compactStep: OneWayStep<'compact'> = {
  apply: async (_, context) => {
    using client = new MemberClient(await context.etcd());
    const { revision } = (await client.status(answerWithinMs)).header;
    context.progress(`removing old revisions up to ${revision}`);
    await client.compact(revision, compactedWithinMs);
  },
};
