import { MemberClient } from '../../../core/etcd/member-client.ts';
import type { StepDriverWithoutUndo } from './step.ts';

const requestTimeoutMs = 10_000;
/** Allows for gigabytes of history: etcd compacts in small batches so that it can keep serving reads. */
const compactTimeoutMs = 30 * 60_000;

/**
 * Compacts to the current revision. Watchers miss no events, because this step runs while a NOSPACE alarm is blocking
 * writes.
 */
export const compactStep: StepDriverWithoutUndo<'compact'> = {
  apply: async (_, context) => {
    using client = new MemberClient(await context.etcd());
    const { revision } = (await client.status(requestTimeoutMs)).header;
    context.progress(`removing old revisions up to ${revision}`);
    await client.compact(revision, compactTimeoutMs);
  },
};
