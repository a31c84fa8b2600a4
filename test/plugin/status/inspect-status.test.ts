import { duplexPair } from 'node:stream';
import { afterEach, describe, expect, jest, test } from '@jest/globals';
import { createAgentServer } from '../../../agent/http/server.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { backupApi } from '../../../core/api/routes/backups.ts';
import { forwardedToAll } from '../../../core/api/routes/forwarding.ts';
import { Failure, wrongUsageFailure } from '../../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { inspectCluster, findWritableMemberNode } from '../../../plugin/cluster/inspect-cluster.ts';
import { inspectStatus } from '../../../plugin/status/inspect-status.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { listed, member } from '../diagnosis/inspections.ts';

const never = new AbortController().signal;

/** A cluster whose agents each fail after the given milliseconds, never answer, or don't exist. */
function reachOf(
  nodes: Readonly<Record<string, number | 'silent' | 'none'>>,
  opened: string[] = [],
): ClusterConnection {
  return {
    route: 'sockets',
    cluster: { name: 'c', uid: 'u' },
    nodes: Object.entries(nodes).map(([name, how]) => ({
      name,
      addresses: [],
      ...(how === 'none' ? {} : { agent: { pod: name, ready: true } }),
    })),
    open: async ({ name }) => {
      opened.push(name);
      const how = nodes[name];
      if (how === 'silent') return duplexPair()[0];
      await new Promise((resolve) => setTimeout(resolve, Number(how)));
      throw new Failure({ reason: 'link-lost', what: 'refused', node: name });
    },
  };
}

describe('asking any agent', () => {
  afterEach(() => void jest.useRealTimers());

  test('asks the next agent as soon as one fails, and reports the first failure if all of them fail', async () => {
    const opened: string[] = [];
    jest.useFakeTimers();
    const failure = inspectCluster(reachOf({ cp1: 0, cp2: 0, cp3: 0 }, opened), never).catch((error: unknown) => error);
    await jest.advanceTimersByTimeAsync(10);
    expect(opened).toEqual(['cp1', 'cp2', 'cp3']);
    expect(await failure).toMatchObject({ node: 'cp1' });
  });

  test('asks the next agent while a slow one is still pending', async () => {
    const opened: string[] = [];
    await expect(
      inspectCluster(reachOf({ cp1: 'silent', cp2: 0 }, opened), AbortSignal.timeout(1_500)),
    ).rejects.toBeDefined();
    expect(opened).toEqual(['cp1', 'cp2']);
  });

  test('distinguishes having no agents from having no control-plane nodes', async () => {
    await expect(inspectCluster(reachOf({ cp1: 'none' }), never)).rejects.toMatchObject({ reason: 'no-agents' });
    await expect(inspectCluster(reachOf({}), never)).rejects.toMatchObject({ reason: 'no-control-plane-nodes' });
  });

  test("with --etcd, ignores nodes that don't run that etcd", async () => {
    const [alone] = listed(['cp2']);
    if (alone === undefined) throw new Error('nobody is listed');
    const members = [{ ...alone, status: member(0, ['cp2'], { dbSizeBytes: 9, dbInUseBytes: 9 }).status }];
    const nodes = ['cp1', 'cp2', 'cp3'];
    const servers = new Map(
      nodes.map((node) => {
        const answer = () => ({ json: { node, etcdClusterId: 'e', memberId: alone.id, members, alarms: [] } });
        const missing = wrongUsageFailure({ reason: 'unknown-etcd', what: 'there is no such etcd', node });
        const reply = () => (node === 'cp2' ? Promise.resolve(answer()) : Promise.reject(missing));
        return [node, createAgentServer([stubRoute(agentApi.members, reply)], node)];
      }),
    );
    const connection: ClusterConnection = {
      ...reachOf({ cp1: 0, cp2: 0, cp3: 0 }),
      etcd: 'events.yaml',
      open: ({ name }) => {
        const [ours, theirs] = duplexPair();
        servers.get(name)?.emit('connection', theirs);
        return Promise.resolve(ours);
      },
    };
    expect((await findWritableMemberNode(connection, never)).name).toBe('cp2');
  });

  test('takes the state of the installation from an enrolled agent, even if a new one answers first', async () => {
    const authority = { certificate: '-----BEGIN ', fingerprint: '00', expiresAt: '2036-01-01T00:00:00Z' };
    const serverOf = (node: string) => {
      const members = { node, etcdClusterId: 'e', memberId: '1', members: [], alarms: [] };
      const state = { node, listening: false, register: emptyRegistry, ...(node === 'cp3' ? { authority } : {}) };
      return createAgentServer(
        [
          stubRoute(agentApi.members, () => Promise.resolve({ json: members })),
          stubRoute(accessApi.state, () => Promise.resolve({ json: state })),
        ],
        node,
      );
    };
    const connection: ClusterConnection = {
      ...reachOf({ cp1: 0, cp2: 0, cp3: 0 }),
      apiServer: { url: 'https://api.example.com:6443' },
      open: ({ name }) => {
        const [ours, theirs] = duplexPair();
        serverOf(name).emit('connection', theirs);
        return Promise.resolve(ours);
      },
    };
    expect((await inspectStatus(connection, never)).access?.state).toMatchObject({ node: 'cp3', authority });
  });

  const noAnswers = () => Promise.resolve({ json: { answers: [], unreached: [] } });
  const late = { what: 'backups', why: 'another agent did not answer cp1 in time', timedOut: true };
  test.each([
    ['waits for backup states that take seconds', true, 5_000, []],
    ['says that the backups were not checked if their states come too late', true, 11_000, [late]],
    ["doesn't wait for them while a member is silent", false, 5_000, [late]],
  ])('%s', async (_, answers, delayMs, expected) => {
    jest.useFakeTimers({ advanceTimers: true, doNotFake: ['nextTick', 'setImmediate', 'queueMicrotask'] });
    const members = listed(['cp1']).map((each) => ({
      ...each,
      ...(answers && { status: member(0, ['cp1'], { dbSizeBytes: 9, dbInUseBytes: 9 }).status }),
    }));
    const asked = Promise.withResolvers<undefined>();
    const answerLate = async () => {
      asked.resolve(undefined);
      await new Promise((resolve) => setTimeout(resolve, delayMs));
      return { json: { answers: [], unreached: [] } };
    };
    const json = { node: 'cp1', etcdClusterId: 'e', memberId: 'a001', members, alarms: [] };
    const routes = [
      stubRoute(agentApi.members, () => Promise.resolve({ json })),
      stubRoute(forwardedToAll(backupApi.state.request()).target, answerLate),
      stubRoute(forwardedToAll(agentApi.dataRegression.request()).target, noAnswers),
    ];
    const open = () => {
      const [ours, theirs] = duplexPair();
      createAgentServer(routes, 'cp1').emit('connection', theirs);
      return Promise.resolve(ours);
    };
    const inspection = inspectStatus({ ...reachOf({ cp1: 0 }), open }, never);
    await asked.promise;
    for (let ms = 0; ms < 12_000; ms += 100) await jest.advanceTimersByTimeAsync(100);
    expect((await inspection).notChecked).toEqual(expected);
  });

  test.each([
    ['asks a node directly if its peers cannot reach it', true, []],
    ['names a node that nobody can reach', false, [{ what: 'restarts', node: 'cp2' }]],
  ])('%s', async (_, isReachable, expected) => {
    const json = { node: 'cp1', etcdClusterId: 'e', memberId: 'a001', members: listed(['cp1']), alarms: [] };
    const unreached = [{ node: 'cp2', failure: { reason: 'agent-unreachable', what: 'the port is closed' } }];
    const request = agentApi.dataRegression.request();
    const routes = {
      cp1: [
        stubRoute(agentApi.members, () => Promise.resolve({ json })),
        stubRoute(forwardedToAll(request).target, () => Promise.resolve({ json: { answers: [], unreached } })),
        stubRoute(forwardedToAll(backupApi.state.request()).target, noAnswers),
      ],
      cp2: [stubRoute(agentApi.dataRegression, () => Promise.resolve({ json: {} }))],
    };
    const open = ({ name }: { readonly name: string }) => {
      if (name === 'cp2' && !isReachable) return Promise.reject(new Error('no route'));
      const [ours, theirs] = duplexPair();
      createAgentServer(name === 'cp1' ? routes.cp1 : routes.cp2, name).emit('connection', theirs);
      return Promise.resolve(ours);
    };
    expect((await inspectStatus({ ...reachOf({ cp1: 0, cp2: 0 }), open }, never)).notChecked).toMatchObject(expected);
  });

  test('includes failures in the inspection instead of throwing', async () => {
    const { reply, nodes } = await inspectStatus(reachOf({ cp1: 0, cp2: 'none' }), never);
    expect(reply).toMatchObject({ reason: 'link-lost' });
    expect(nodes.flatMap(({ unread }) => unread.report ?? [])).toMatchObject([{ reason: 'link-lost', node: 'cp1' }]);
  });

  test('stops on Ctrl-C', async () => {
    await expect(inspectStatus(reachOf({ cp1: 'silent' }), AbortSignal.timeout(100))).rejects.toBeDefined();
  });
});
