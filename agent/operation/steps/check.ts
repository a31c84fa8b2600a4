import { advise, Failure } from '../../../core/failure.ts';
import { checkRestoredCluster, describeHash } from '../../etcd/check-restored.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { createPeerMemberClient } from '../../etcd/other-member.ts';
import type { StepDriverWithoutUndo } from './step.ts';

const resumeOrRollBack = advise`find the cause: $ kubectl etcd logs NODE; then: $ kubectl etcd operation resume; or roll back, which is safe because no API server has seen the new data`;
const rollBack = advise`no API server has seen the new data, so you can roll back: $ kubectl etcd operation rollback`;

/** Checks the new cluster before any API server sees it. */
export const checkClusterStep: StepDriverWithoutUndo<'check'> = {
  apply: async (step, context) => {
    const { node, signal, progress } = context;
    const own = await context.etcd();
    const found = await checkRestoredCluster({
      ...step,
      members: step.endpoints.map(({ name, url }) => ({ name, connect: () => createPeerMemberClient(url, own) })),
      connectOwn: () => new MemberClient(own),
      scanWithinMs: 60_000,
      fail: (problem) =>
        new Failure({ ...problem, node, next: problem.reason === 'members-not-healthy' ? resumeOrRollBack : rollBack }),
      progress,
      signal,
    });
    return { revision: found.revision, keys: found.keys, hash: describeHash(found) };
  },
};
