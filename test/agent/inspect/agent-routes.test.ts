import { expect, test } from '@jest/globals';
import { agentRoutes } from '../../../agent/inspect/agent-routes.ts';
import type { LocalEtcdAccessor } from '../../../agent/setups/local-etcd.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import type { IncomingRequest } from '../../../core/api/server/request.ts';
import { Failure } from '../../../core/base/errors/failure.ts';

const notFound = () => Promise.reject(new Failure({ reason: 'etcd-not-found', what: 'there is no etcd on this node' }));
const etcd = { find: notFound, endpoint: notFound } as unknown as LocalEtcdAccessor;

test.each([
  [undefined, 'there is no etcd on this node'],
  [{ id: 'r-7kq2m', title: 'restore', by: 'anna' }, 'etcd does not run while operation r-7kq2m is unfinished'],
])('with the open operation %j, a node without a manifest says: %s', async (operation, what) => {
  const state = { warnings: () => [], keptStopped: () => undefined, openOperation: () => Promise.resolve(operation) };
  const ask = (wanted: unknown) =>
    agentRoutes(etcd, 'cp2', state)
      .find(({ endpoint }) => endpoint === wanted)
      ?.handle({ query: new URLSearchParams() } as IncomingRequest);
  expect(await ask(agentApi.report)).toMatchObject({ json: { noEtcd: { reason: 'etcd-not-found', what } } });
  await expect(ask(agentApi.members)).rejects.toMatchObject({ reason: 'etcd-not-found', what });
});
