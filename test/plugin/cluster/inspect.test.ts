import { expect, test } from '@jest/globals';
import { duplexPair } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ControlPlaneContext } from '../../../agent/control-plane/observe.ts';
import { factRoutes } from '../../../agent/facts/routes.ts';
import type { Caller } from '../../../core/api/server/request.ts';
import type { Reply, Routes } from '../../../core/api/server/route.ts';
import { createAgentServer } from '../../../agent/http/server.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import { nodeStateApi } from '../../../core/api/routes/node-state.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { partialStates } from '../../../plugin/cluster/cluster.ts';
import { inspect, quickConnectMs } from '../../../plugin/cluster/inspect.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { handlerOf, stubRoute } from '../../support/local/raw-endpoints.ts';
import { details } from '../diagnosis/inspections.ts';
import { nodeStateOf } from '../repairs/restore/facts.ts';

const connectTimeoutMs = 100;
const { signal } = new AbortController();
const answer = details(0, { member: undefined });

test('applies the connect timeout only to connecting, not to the response', async () => {
  const late = async () => {
    await sleep(3 * connectTimeoutMs);
    return { json: answer };
  };
  const connection: ClusterConnection = {
    route: 'api-server',
    cluster: { name: 'prod-eu1', uid: undefined },
    nodes: ['cp1', 'cp2'].map((name) => ({ name, addresses: [], agent: { pod: name, ready: true } })),
    open: async ({ name }, signal) => {
      if (name === 'cp2') await sleep(60_000, undefined, { signal });
      const [near, far] = duplexPair();
      createAgentServer(current([stubRoute(inspectionApi.details, late)]), name).emit('connection', far);
      return near;
    },
  };
  const { nodes } = await inspect(connection, ['details'], { signal, connectTimeoutMs });
  expect(nodes.map((node) => node.details)).toEqual([answer, undefined]);
  expect(nodes[1]?.unread.details).toMatchObject({ reason: 'agent-silent' });
});

test('waits longer than the usual 3 s if a hanging exec can switch to a direct connection', async () => {
  const open: ClusterConnection['open'] = async ({ name }, signal) => {
    await sleep(3_200, undefined, { signal });
    const [near, far] = duplexPair();
    createAgentServer(current([stubRoute(inspectionApi.details, () => Promise.resolve({ json: answer }))]), name).emit(
      'connection',
      far,
    );
    return near;
  };
  const connection: ClusterConnection = {
    route: 'api-server',
    cluster: { name: 'prod-eu1', uid: undefined },
    nodes: [{ name: 'cp1', addresses: [], agent: { pod: 'cp1', ready: true } }],
    open,
  };
  const inspected = await Promise.all(
    [connection, { ...connection, openDirect: open }].map((each) =>
      inspect(each, ['details'], { signal, connectTimeoutMs: quickConnectMs(each) }),
    ),
  );
  expect(inspected.map(({ nodes }) => nodes[0]?.details)).toEqual([undefined, answer]);
});

const state = nodeStateOf('cp1');
const json = (value: unknown) => () => Promise.resolve({ json: value });
const refusal = (reason: 'role-forbids' | 'etcd-silent') => () => Promise.reject(new Failure({ reason, what: 'no' }));
const released: Routes = [stubRoute(inspectionApi.details, json(answer)), stubRoute(nodeStateApi.current, json(state))];

/** An agent of this build, which serves the facts of `own` only as a set. */
function current(own: Routes, caller: Caller = { by: 'socket' }): Routes {
  const route = handlerOf(
    factRoutes({ node: 'cp1' } as ControlPlaneContext, () => own),
    inspectionApi.facts,
  );
  return [stubRoute(inspectionApi.facts, (request) => route({ ...request, caller }))];
}

function connectTo(routes: Routes): ClusterConnection {
  return {
    route: 'sockets',
    cluster: { name: 'prod-eu1', uid: undefined },
    nodes: [{ name: 'cp1', addresses: [], agent: { pod: 'cp1', ready: true } }],
    open: () => {
      const [near, far] = duplexPair();
      createAgentServer(routes, 'cp1').emit('connection', far);
      return Promise.resolve(near);
    },
  };
}

test('tells known, unread and unasked facts apart', async () => {
  const own = [
    ...released,
    stubRoute(agentApi.members, refusal('etcd-silent')),
    stubRoute(agentApi.report, json('garbage')),
  ];
  const cluster = await inspect(connectTo(current(own)), ['details', 'memberList', 'report', 'data'], { signal });
  expect(cluster.nodes).toMatchObject([
    {
      details: { node: 'cp1' },
      unread: {
        memberList: { reason: 'etcd-silent' },
        report: { reason: 'protocol-mismatch' },
        data: { reason: 'unknown-request' },
      },
    },
  ]);
  expect(cluster.nodes[0]?.unread).not.toHaveProperty('state');
  expect(partialStates(cluster).map(({ obstacles }) => obstacles)).toEqual([undefined]);
});

test('a fact that hangs until the reply breaks off loses no other', async () => {
  const route = handlerOf(
    current([...released, stubRoute(agentApi.members, () => new Promise(() => undefined))]),
    inspectionApi.facts,
  );
  async function* firstLine(reply: Reply | undefined) {
    if (reply !== undefined && 'bytes' in reply) yield String((await reply.bytes[Symbol.asyncIterator]().next()).value);
  }
  const connection = connectTo([
    stubRoute(inspectionApi.facts, async (request) => ({ headers: {}, bytes: firstLine(await route(request)) })),
  ]);
  const { nodes } = await inspect(connection, ['memberList', 'details'], { signal });
  expect(nodes).toMatchObject([{ details: { node: 'cp1' }, unread: { memberList: { reason: 'link-lost' } } }]);
});

test.each(['read-only', 'backup'] as const)("gives the role %s none of an administrator's facts", async (role) => {
  const connection = connectTo(
    current(released, { by: 'network', role, name: 'anna', serial: '01', expiresAtMs: Infinity }),
  );
  const forbidden = { reason: 'role-forbids' };
  await expect(inspect(connection, ['state'], { signal })).rejects.toMatchObject(forbidden);
  const wanted = ['details', 'state', 'controlPlane', 'unreadableObjects'] as const;
  expect(await inspect(connection, wanted, { signal, isForAnyRole: true })).toMatchObject({
    nodes: [
      { details: { node: 'cp1' }, unread: { state: forbidden, controlPlane: forbidden, unreadableObjects: forbidden } },
    ],
    nodeStates: [],
    unreachableNodes: new Map(),
  });
});

test('gives a planner the same view from facts that were already read, without asking again', async () => {
  const cachedCluster = await inspect(connectTo(current(released)), ['details', 'state'], { signal });
  const { view, nodeStates } = await inspect(connectTo(current(released)), ['state'], { signal });
  const reused = await inspect(connectTo([]), ['state'], { signal, cachedCluster });
  expect([reused.view, reused.nodeStates]).toEqual([view, nodeStates]);
  expect(nodeStates).toHaveLength(1);
});
