import { expect, test } from '@jest/globals';
import { agentApi } from '../../../../core/api/routes/agent.ts';
import { allEndpoints } from '../../../../core/api/routes/all.ts';
import { backupApi } from '../../../../core/api/routes/backups.ts';
import type { AgentRequest, EndpointAddress } from '../../../../core/api/routes/endpoint.ts';
import { forwardedTo, forwardedToAll } from '../../../../core/api/routes/forwarding.ts';
import { inspectionApi } from '../../../../core/api/routes/inspection.ts';
import { operationApi } from '../../../../core/api/routes/operations.ts';

const addressOf = ({ method, path }: EndpointAddress) => `${method} ${path}`;

test.each([
  [
    'read-only',
    [
      'GET /v1/access',
      'GET /v1/agent',
      'GET /v1/backup',
      'GET /v1/backup/history',
      'GET /v1/cluster-marks',
      'GET /v1/control-plane/api-server',
      'GET /v1/examination',
      'GET /v1/facts',
      'GET /v1/hash',
      'GET /v1/history',
      'GET /v1/load',
      'GET /v1/logs',
      'GET /v1/members',
      'GET /v1/node-data',
      'GET /v1/schedules',
      'GET /v1/set-back',
      'GET /v1/stores',
    ],
  ],
  [
    'backup',
    [
      'GET /v1/keys',
      'GET /v1/range',
      'GET /v1/snapshot',
      'GET /v1/snapshot-of-stopped',
      'GET /v1/usage',
      'GET /v1/writes',
      'POST /v1/backup/compare',
      'POST /v1/backup/run',
      'POST /v1/changes',
    ],
  ],
])('exactly these endpoints need only the role %s', (role, expected) => {
  const endpoints = allEndpoints.filter((endpoint) => endpoint.role === role);
  expect(endpoints.map(addressOf).sort()).toEqual(expected);
});

test('no two endpoints share a method and path, except for salvage', () => {
  const addresses = allEndpoints.map(addressOf);
  expect(addresses.filter((address, index) => addresses.indexOf(address) !== index)).toEqual(['GET /v1/remains']);
});

test.each<[target: string, request: AgentRequest]>([
  ['/v1/members', agentApi.members.request({ query: { allowRemote: false } })],
  ['/v1/members?remote=true', agentApi.members.request({ query: { allowRemote: true } })],
  [
    '/v1/range?values=false&prefix=&key=%2Fa&key=b%26&revision=7',
    agentApi.range.request({ query: { values: false, prefixes: [''], keys: ['/a', 'b&'], revision: 7 } }),
  ],
  [
    '/v1/facts?fact=data&check=5&try-write',
    inspectionApi.facts.request({ query: { names: ['data'], checkTimeoutMs: 5, tryWrite: true } }),
  ],
  ['/v1/operations?after=', operationApi.list.request({ query: { after: '' } })],
  [
    '/v1/operations/r-2345/do/a%2Fb?term=2&by=n1',
    operationApi.applyStep.request({
      params: { id: 'r-2345', step: 'a/b' },
      query: { claim: { term: 2, by: 'n1' } },
      body: {},
    }),
  ],
  ['/v1/all/v1/backup?runs=0', forwardedToAll(backupApi.state.request({ query: { runCount: 0 } }))],
  ['/v1/nodes/cp2/v1/agent', forwardedTo('cp2', agentApi.report.request())],
])('builds the target %s', (target, request) => {
  expect(request.target).toBe(target);
});
