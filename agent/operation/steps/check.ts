import { advise, Failure, messageOf } from '../../../core/failure.ts';
import { sendApiServerRequest } from '../../api-server/ask-api-server.ts';
import { checkRestoredCluster, describeHash } from '../../etcd/check-restored.ts';
import { MemberClient } from '../../etcd/member-client.ts';
import { createPeerMemberClient } from '../../etcd/other-member.ts';
import type { StepDriverWithoutUndo, StepContext } from './step.ts';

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

const leases = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases';

/** Writes a lease through the API server and reads it back. A failure is only a warning: resuming would not help. */
export const apiServerWriteTestStep: StepDriverWithoutUndo<'canary'> = {
  apply: async ({ apiServer }, context) => {
    const name = `kubectl-etcd-canary-${context.operation}`;
    try {
      await writeAndRead(name, apiServer, context);
      return undefined;
    } catch (thrown) {
      return { warning: `the API server on ${context.node} does not accept writes yet: ${messageOf(thrown)}` };
    }
  },
};

async function writeAndRead(
  name: string,
  place: Parameters<typeof sendApiServerRequest>[0],
  context: StepContext,
): Promise<void> {
  const ask = async (wanted: number, asked: Parameters<typeof sendApiServerRequest>[1]) => {
    const { status, body } = await sendApiServerRequest(place, asked, context);
    if (status !== wanted) throw new Error(`${asked.method ?? 'GET'} ${asked.path}: ${status} ${body.slice(0, 200)}`);
    return body;
  };
  const holderIdentity = context.operation;
  const lease = { apiVersion: 'coordination.k8s.io/v1', kind: 'Lease', metadata: { name }, spec: { holderIdentity } };
  await sendApiServerRequest(place, { path: `${leases}/${name}`, method: 'DELETE' }, context);
  await ask(201, { path: leases, method: 'POST', json: lease });
  const back = await ask(200, { path: `${leases}/${name}` });
  if (!back.includes(holderIdentity)) throw new Error('the written data did not come back');
  await ask(200, { path: `${leases}/${name}`, method: 'DELETE' });
}
