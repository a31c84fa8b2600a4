/** Which requests doctor sends together. The agent holds its first answer until the next request, if one is expected. */
import { expect, test } from '@jest/globals';
import { duplexPair } from 'node:stream';
import type { ControlPlaneContext } from '../../../agent/control-plane/observe.ts';
import { factRoutes } from '../../../agent/facts/routes.ts';
import { createAgentServer } from '../../../agent/http/server.ts';
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import { nodeStateApi } from '../../../core/api/routes/node-state.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { inspectForDiagnosis } from '../../../plugin/diagnosis/inspect.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { nodeStateOf } from '../repairs/restore/facts.ts';
import { details, member } from './inspections.ts';

test.each([
  ['reads the state once, with the health, if the dead nodes leave no majority', ['cp2', 'cp3'], '0', 'state, health'],
  ['reads the state again if the member has a leader', ['cp2', 'cp3'], 'a001', 'state, health, state'],
  ['reads the health first if a majority may be alive', ['cp2'], '0', 'health, state'],
])('%s', async (_, dead, leader, expectedOrder) => {
  const answers: string[] = [];
  const stateRequest = Promise.withResolvers<undefined>();
  const routes = [
    stubRoute(inspectionApi.details, async () => {
      if (expectedOrder.startsWith('state')) await stateRequest.promise;
      answers.push('health');
      return { json: details(0, { member: member(0, undefined, { leader, dbSizeBytes: 2, dbInUseBytes: 1 }) }) };
    }),
    stubRoute(nodeStateApi.current, () => {
      answers.push('state');
      stateRequest.resolve(undefined);
      return Promise.resolve({ json: nodeStateOf('cp1', { etcdVersion: `3.5.${answers.length}` }) });
    }),
  ];
  const facts = factRoutes({ node: 'cp1' } as ControlPlaneContext, () => routes);
  const connection: ClusterConnection = {
    route: 'sockets',
    cluster: { name: 'prod-eu1', uid: undefined },
    nodes: ['cp1', 'cp2', 'cp3'].map((name) => ({ name, addresses: [], agent: { pod: name, ready: true } })),
    open: ({ name }) => {
      if (name !== 'cp1') return Promise.reject(new Failure({ reason: 'agent-unreachable', what: 'no answer' }));
      const [near, far] = duplexPair();
      createAgentServer(facts, name).emit('connection', far);
      return Promise.resolve(near);
    },
  };
  const options = { signal: new AbortController().signal, progress: { wait: () => undefined }, dead };
  const { nodeStates } = await inspectForDiagnosis(connection, options);
  expect(answers.join(', ')).toBe(expectedOrder);
  expect(nodeStates.map(({ etcdVersion }) => etcdVersion)).toEqual([`3.5.${answers.lastIndexOf('state') + 1}`]);
});
