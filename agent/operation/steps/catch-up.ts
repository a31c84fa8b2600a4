import { lstat } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { advise, Failure } from '../../../core/failure.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { createPeerMemberClient } from '../../etcd/other-member.ts';
import { GrpcError } from '../../grpc/session.ts';
import { listDirectory } from './move-data.ts';
import type { StepDriverWithoutUndo, StepContext } from './step.ts';

const answerWithinMs = 2_000;
const pollEveryMs = 200;
/** The kubelet's crash back-off can exceed a minute. An etcd that is still down after this long won't start. */
const downForMs = 90_000;
/** etcd may recover from being killed by a probe, but repeated exits indicate a real problem. */
const mostRestarts = 3;
const stalledAfterMs = 600_000;

/** Waits until this node's etcd has caught up with another member. While a new member copies the database, only its files show progress. */
export const waitForMemberCatchUpStep: StepDriverWithoutUndo<'catch-up'> = {
  apply: async (step, context) => {
    const { node, signal, progress } = context;
    const begunMs = performance.now();
    let movedAtMs = begunMs;
    let runningAtMs = begunMs;
    let last = '';
    const restartsBefore = (await context.etcdProcess()).restarts ?? 0;
    for (;;) {
      const goal = await statusOf(context, step.ahead.url);
      const own = await statusOf(context);
      if (own !== undefined && goal !== undefined && own.raftAppliedIndex >= goal.raftAppliedIndex)
        return { revision: own.header.revision, tookMs: Math.round(performance.now() - begunMs) };
      const nowMs = performance.now();
      const takenBytes = own === undefined ? await bytesTaken(step, context) : own.dbSize;
      const state = `${own?.raftAppliedIndex ?? 0} ${takenBytes}`;
      if (state !== last) movedAtMs = nowMs;
      last = state;
      const { state: process, restarts = 0, lastError } = await context.etcdProcess();
      const running = own !== undefined || process === 'running';
      if (running) runningAtMs = nowMs;
      const isDown = nowMs - runningAtMs > downForMs || restarts - restartsBefore > mostRestarts;
      if (isDown || nowMs - movedAtMs > stalledAfterMs)
        throw new Failure({
          reason: 'member-not-in-sync',
          what: `etcd is not catching up with ${step.ahead.name}`,
          node,
          why: isDown ? (lastError ?? `it is ${process}`) : `no progress for ${stalledAfterMs / 60_000} min`,
          next: advise`$ kubectl etcd logs ${node}; then resume the operation`,
        });
      if (own === undefined || goal === undefined)
        progress(
          running ? 'copying the data from the others' : 'waiting for etcd to start',
          takenBytes,
          step.sizeBytes,
        );
      else progress(`catching up: ${own.raftAppliedIndex} of ${goal.raftAppliedIndex} entries`);
      await sleep(pollEveryMs, undefined, { signal });
    }
  },
};

/** The status of the local member, or of the member at `url`. Undefined if the member doesn't respond. */
async function statusOf(context: StepContext, url?: string) {
  try {
    const own = await context.etcd();
    using client = url === undefined ? new MemberClient(own) : createPeerMemberClient(url, own);
    return await client.status(answerWithinMs);
  } catch (thrown) {
    if (!(thrown instanceof GrpcError)) throw thrown;
    return undefined;
  }
}

/**
 * How much of the database this member has received. A snapshot is written to a temporary file, which is then renamed
 * to become the database.
 */
async function bytesTaken({ places, sizeBytes }: StepOfKind<'catch-up'>, { root }: StepContext): Promise<number> {
  const folder = await root.here(`${places.dataDir}/member/snap`);
  const sizes = await Promise.all(
    (await listDirectory(folder)).map(
      async (name) => (await lstat(join(folder, name)).catch(() => undefined))?.size ?? 0,
    ),
  );
  return Math.min(Math.max(0, ...sizes), sizeBytes);
}
