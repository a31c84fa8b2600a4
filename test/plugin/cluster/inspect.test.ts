import { expect, test } from '@jest/globals';
import { duplexPair } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { createAgentServer } from '../../../agent/serve/server.ts';
import { nodeDetailsPath } from '../../../core/protocol/inspection.ts';
import { inspect, quickConnectMs } from '../../../plugin/cluster/inspect.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { details } from '../diagnosis/inspections.ts';

const connectWithinMs = 100;
const { signal } = new AbortController();
const answer = details(0, { member: undefined });

test('applies the connect timeout only to connecting, not to the response', async () => {
  const late = async () => {
    await sleep(3 * connectWithinMs);
    return { json: answer };
  };
  const connection: ClusterConnection = {
    route: 'api-server',
    cluster: { name: 'prod-eu1', uid: undefined },
    nodes: ['cp1', 'cp2'].map((name) => ({ name, addresses: [], agent: { pod: name, ready: true } })),
    open: async ({ name }, signal) => {
      if (name === 'cp2') await sleep(60_000, undefined, { signal });
      const [near, far] = duplexPair();
      createAgentServer({ [nodeDetailsPath]: late }, name).emit('connection', far);
      return near;
    },
  };
  const { nodes } = await inspect(connection, ['details'], { signal, connectWithinMs });
  expect(nodes.map((node) => node.details)).toEqual([answer, undefined]);
  expect(nodes[1]?.unread.details).toMatchObject({ reason: 'agent-silent' });
});

test('waits longer than the usual 3 s if a hanging exec can switch to a direct connection', async () => {
  const open: ClusterConnection['open'] = async ({ name }, signal) => {
    await sleep(3_200, undefined, { signal });
    const [near, far] = duplexPair();
    createAgentServer({ [nodeDetailsPath]: () => Promise.resolve({ json: answer }) }, name).emit('connection', far);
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
      inspect(each, ['details'], { signal, connectWithinMs: quickConnectMs(each) }),
    ),
  );
  expect(inspected.map(({ nodes }) => nodes[0]?.details)).toEqual([undefined, answer]);
});
