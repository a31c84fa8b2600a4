/** With an external etcd, some agents have only a member, and others only an API server. */
import { expect, test } from '@jest/globals';
import { scheduleApi } from '../../../../core/api/routes/backups.ts';
import { nodeStateApi } from '../../../../core/api/routes/node-state.ts';
import { storeApi } from '../../../../core/api/routes/stores.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { runScheduleSet } from '../../../../plugin/backups/schedule/run-set.ts';
import { nodeStateOf } from '../../repairs/restore/facts.ts';
import { openScreen } from '../../report/screen.ts';

const encryptTo = ['age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p'];
const store = {
  name: 'nas',
  version: 1,
  url: 'node:///b',
  options: {},
  encryptTo,
  by: 'me',
  at: '2026-01-01T00:00:00Z',
};
const states: Readonly<Record<string, object>> = {
  cp1: { ...nodeStateOf('cp1'), etcd: undefined },
  etcd1: nodeStateOf('etcd1', { workloads: [] }),
};

/** Sets a new schedule with increments. @returns the requests that saved it. */
async function setSchedule(nodes: readonly string[], stateOf = (node: string) => states[node]) {
  const saved: { readonly node: string; readonly json: unknown }[] = [];
  const replyTo = (node: string, { method, target, json }: { method: string; target: string; json: object }) => {
    if (target.startsWith(nodeStateApi.current.path)) return stateOf(node);
    if (target === storeApi.definitions.path) return { stores: [store] };
    if (method !== scheduleApi.set.method) return { schedules: [] };
    saved.push({ node, json });
    return { ...json, unreached: [] };
  };
  const openInPlugin = ({ name }: { readonly name: string }) => ({
    [Symbol.dispose]: () => undefined,
    assertSameProtocol: () => Promise.resolve(),
    ask: (request: Parameters<typeof replyTo>[1]) => {
      const reply = replyTo(name, request);
      return reply instanceof Failure ? Promise.reject(reply) : Promise.resolve(reply);
    },
  });
  const connection = { cluster: {}, nodes: nodes.map((name) => ({ name, agent: { ready: true } })), openInPlugin };
  await runScheduleSet({
    name: 'nightly',
    flags: { cron: '0 2 * * *', store: 'nas', increments: '5m' },
    context: { terminal: openScreen().terminal, environment: {}, signal: new AbortController().signal } as never,
    open: () => Promise.resolve(connection as never),
  });
  return saved;
}

test.each([
  ['cp1', 'etcd1'],
  ['etcd1', 'cp1'],
])('includes the PKI and asks the agent beside the member, if the nodes are %s and %s', async (...nodes) => {
  expect(await setSchedule(nodes)).toMatchObject([
    { node: 'etcd1', json: { schedule: { withPki: true, incrementMinutes: 5 } } },
  ]);
});

test("goes on without an etcd machine that doesn't answer", async () => {
  const silence = new Failure({ reason: 'agent-silent', what: 'no answer' });
  expect(await setSchedule(['etcd2', 'etcd1', 'cp1'], (node) => states[node] ?? silence)).toMatchObject([
    { node: 'etcd1', json: { schedule: { withPki: true } } },
  ]);
});

test('fails instead of leaving out the PKI if no agent reports its state', async () => {
  const silence = new Failure({ reason: 'agent-silent', what: 'no answer' });
  await expect(setSchedule(['cp1', 'etcd1'], () => silence)).rejects.toBe(silence);
});
