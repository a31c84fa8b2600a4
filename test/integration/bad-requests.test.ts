/**
 * No request may crash the agent. Sends malformed and mistyped requests to every route of the built agent, then checks
 * that it still works.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import { connect, constants, type ClientHttp2Session } from 'node:http2';
import { connect as connectSocket } from 'node:net';
import { join } from 'node:path';
import { afterEach, expect, test } from '@jest/globals';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { agentPaths, queryParamNames } from '../support/local/raw-endpoints.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testEach } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';
import { announcingProtocol } from '../../core/base/protocol/protocol-number.ts';

interface Route {
  readonly method: string;
  readonly path: string;
}

const parameters = queryParamNames();
/**
 * Routes to skip, because they take no input that could be wrong: one uninstalls the agent, the other puts load on
 * etcd.
 */
const withoutInput = ['DELETE /v1/agent', 'POST /v1/write-test'];
/** Some requests happen to be valid and stream forever. They are cancelled, which the agent must survive too. */
const cancelAfterMs = 1_000;

let work: string;
let cluster: LocalCluster;
const routes: Route[] = [];

/** @returns the status, or undefined if the request was cancelled first. */
async function send(
  { method, path }: Route,
  {
    body,
    cancel = 'when idle',
  }: { readonly body?: string | Buffer; readonly cancel?: 'at once' | 'when idle' | 'never' } = {},
): Promise<number | undefined> {
  // Use one connection per request, because the agent closes a connection that cancels too many.
  const session: ClientHttp2Session = connect('http://agent', {
    ...announcingProtocol(),
    createConnection: () => connectSocket(cluster.member('n1').socketPath),
  });
  const stream = session.request({ ':method': method, ':path': path }, { endStream: false });
  try {
    return await new Promise((resolve, reject) => {
      let status: number | undefined;
      session.on('error', reject);
      stream.on('error', () => undefined).on('close', () => resolve(status));
      stream.on('response', (headers) => (status = headers[':status'])).resume();
      const reset = () => stream.close(constants.NGHTTP2_CANCEL);
      if (cancel === 'when idle') {
        stream.setTimeout(cancelAfterMs, () => {
          reset();
          // A stream may not close while part of its body is unsent.
          resolve(status);
        });
      }
      stream.end(body, cancel === 'at once' ? reset : undefined);
    });
  } finally {
    session.destroy();
  }
}

const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });

/** Returns what the agent has logged since the last call. */
function takeAgentLog(): string {
  const file = join(cluster.member('n1').directory, 'agent.log');
  const log = readFileSync(file, 'utf8');
  writeFileSync(file, '');
  return log;
}

useLocalCluster({ members: 1, tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  writeFileSync(join(work, 'file'), '');
  const candidates = agentPaths
    .flatMap((path) => ['GET', 'POST', 'PUT', 'DELETE'].map((method) => ({ method, path })))
    .filter(({ method, path }) => !withoutInput.includes(`${method} ${path}`));
  // In batches: the backlog of the agent's socket is limited.
  while (candidates.length > 0) {
    const batch = candidates.splice(0, 40);
    const statuses = await Promise.all(batch.map((route) => send(route)));
    routes.push(...batch.filter((_, at) => statuses[at] !== 404));
  }
});
afterEach(async () => {
  const status = await send({ method: 'GET', path: '/v1/agent' }, { cancel: 'never' }).catch(() => undefined);
  const log = takeAgentLog();
  // The agent's handler for unhandled rejections must not hide a bug.
  expect({ status, log }).toEqual({ status: 200, log: expect.not.stringContaining('unhandled rejection') as unknown });
});

test("this suite discovers the agent's routes and their parameters", () => {
  expect(routes).toContainEqual({ method: 'POST', path: '/v1/backup/take' });
  expect(routes.length).toBeGreaterThan(50);
  expect(parameters).toContain('revision');
});

test.each<[what: string, body: string | Buffer]>([
  ['truncated JSON', '{"store":{"name":'],
  ['null', 'null'],
  ['JSON with fields of the wrong type', '{"store":7,"name":[],"names":"x","plan":null,"revision":"1","draft":true}'],
  ['binary data', Buffer.alloc(70_000, 0xfe)],
])('the agent survives a request body of %s', async (_what, body) => {
  await Promise.all(routes.map((route) => send(route, { body })));
});

testEach(['', '-1', '1e99', 'no/such/../thing', '%00', '%ff%'], ['-1', '%ff%'])(
  'the agent survives "%s" in every parameter',
  async (value) => {
    const query = parameters.map((name) => `${name}=${value}`).join('&');
    await Promise.all(routes.map(({ method, path }) => send({ method, path: `${path}?${query}` })));
  },
);

test('survives unknown IDs, nodes and methods', async () => {
  const below = ['r-0000', 'r-0000/steps', 'n9/v1/agent', 'n1/v1/nothing', '%', '/'];
  const targets = ['/v1/operations/', '/v1/nodes/', '/v1/all/', '//', '/'].flatMap((path) =>
    below.map((rest) => path + rest),
  );
  for (const method of ['GET', 'HEAD', 'POST', 'PUT', 'DELETE', 'PATCH']) {
    await Promise.all(targets.map((path) => send({ method, path })));
  }
});

test('survives callers that cancel before the answer', async () => {
  await Promise.all(routes.map((route) => send(route, { body: '{}', cancel: 'at once' })));
});

const mistypedStores = ['node://WORK/missing/parent/dir', 'node://WORK/file/below', 'exec://no-such-program'];
const testStores = testEach(mistypedStores, mistypedStores.slice(0, 1));

testStores('the agent survives well-formed requests for the unusable store %s', async (url) => {
  const store = { definition: { url: url.replace('WORK', work) } };
  const names = { name: 'missing.db', names: ['missing.db'], snapshot: 'latest' };
  const body = JSON.stringify({ store, ...names, rules: { keepLast: 1 }, dryRun: true, cluster: { name: 'local' } });
  for (const route of routes) if (route.method === 'POST') await send(route, { body });
});

testStores('snapshot save %s fails with a specific error', async (url) => {
  const { code, stderr } = await plugin('snapshot', 'save', url.replace('WORK', work), '--no-encryption');
  expect(code).not.toBe(0);
  expect(stderr).toMatch(/^error: .*(?:missing|below|no-such-program)/m);
});

test('logs an unhandled rejection and keeps serving', async () => {
  const preload = join(work, 'reject.cjs');
  writeFileSync(preload, "process.on('SIGUSR2', () => Promise.reject(new Error('stray')));");
  await cluster.killAgent('n1');
  await cluster.restartAgent('n1', { NODE_OPTIONS: `--require=${preload}` });
  cluster.member('n1').agent.kill('SIGUSR2');
  expect(await send({ method: 'GET', path: '/v1/agent' }, { cancel: 'never' })).toBe(200);
  expect(takeAgentLog()).toContain('unhandled rejection: Error: stray');
});
