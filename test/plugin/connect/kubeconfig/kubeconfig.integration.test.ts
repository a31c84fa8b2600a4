/**
 * Checks how each kubeconfig field affects what the API server and a proxy receive. The expected values were recorded
 * from kubectl 1.33 with the same files (client-go tools/clientcmd/api/v1).
 * An integration test, because a kubeconfig can name a login program.
 */
import { afterAll, beforeAll, beforeEach, expect, test } from '@jest/globals';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { stringify } from 'yaml';
import { openExecStream } from '../../../../plugin/connect/agent/exec-stream.ts';
import { KubernetesClusterClient } from '../../../../plugin/connect/kubeconfig/cluster.ts';
import { loadKubeConfig } from '../../../../plugin/connect/kubeconfig/connection.ts';
import { requestJson } from '../../../../plugin/connect/kubeconfig/request-json.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { SmallApiServer, type Asked } from './small-api-server.ts';

const work = temporaryFolder();
let server: SmallApiServer;
beforeAll(async () => {
  server = await SmallApiServer.start();
  mkdirSync(join(work, 'bin'));
  const files = {
    'ca.crt': server.authority.certificate,
    'me.crt': server.anna.certificate,
    'me.key': server.anna.key,
  };
  for (const [name, text] of Object.entries(files)) writeFileSync(join(work, name), text);
  writeFileSync(join(work, 'token'), ' from-file \n\n');
});
afterAll(() => server[Symbol.asyncDispose]());
beforeEach(() => {
  server.asked.length = 0;
  server.proxied.length = 0;
});

type Fields = Readonly<Record<string, unknown>>;
interface Situation {
  readonly user?: Fields;
  readonly cluster?: Fields;
  readonly environment?: NodeJS.ProcessEnv;
}

function kubeconfig({ user = {}, cluster = {} }: Situation): Fields {
  const standard = {
    server: `https://127.0.0.1:${server.tlsPort}`,
    'certificate-authority': 'ca.crt',
    'tls-server-name': 'api',
  };
  return {
    'current-context': 'x',
    clusters: [{ name: 'c', cluster: { ...standard, ...cluster } }],
    users: [{ name: 'u', user }],
    contexts: [{ name: 'x', context: { cluster: 'c', user: 'u' } }],
  };
}

/** Makes a request and an exec, asserts that both look the same to the server, and returns what it saw. */
async function asked(config: string | Buffer, environment: NodeJS.ProcessEnv = {}): Promise<Asked> {
  const file = join(work, 'config');
  writeFileSync(file, config);
  const signal = AbortSignal.timeout(10_000);
  const clusterClient = new KubernetesClusterClient(
    loadKubeConfig({ kubeconfig: file }, { environment, signal }),
    signal,
  );
  expect(await clusterClient.uid()).toBe('u');
  (await openExecStream(await clusterClient.bridgeTarget('agent', 'n1'), signal)).destroy();
  const [request, exec, ...more] = server.asked;
  if (request === undefined || exec === undefined) throw new Error('not asked');
  const prefix = request.path.replace(/\/api\/.*/, '');
  expect(more).toEqual([]);
  expect(exec).toEqual({ ...request, path: `${prefix}/api/v1/namespaces/kubectl-etcd/pods/agent/exec` });
  return { ...request, path: prefix };
}
const askedWith = async (situation: Situation) =>
  asked(JSON.stringify(kubeconfig(situation)), { PATH: process.env['PATH'], ...situation.environment });
/** Expires in 2286. */
const idToken = `x.${Buffer.from('{"exp":9999999999}').toString('base64url')}.x`;
const data = (name: string) => readFileSync(join(work, name), 'base64');

test.each<[string, Fields, readonly string[]]>([
  ['sends token as a bearer token', { token: 't' }, ['authorization: Bearer t']],
  ['reads tokenFile relative to the kubeconfig', { tokenFile: 'token' }, ['authorization: Bearer from-file']],
  ['prefers tokenFile to token', { token: 't', tokenFile: 'token' }, ['authorization: Bearer from-file']],
  ['falls back to token if tokenFile is missing', { token: 't', tokenFile: 'gone' }, ['authorization: Bearer t']],
  [
    "sends an auth-provider's id-token as a bearer token",
    { 'auth-provider': { name: 'oidc', config: { 'id-token': idToken } } },
    [`authorization: Bearer ${idToken}`],
  ],
  [
    'sends username and password as basic authentication',
    { username: 'a', password: 'b:c' },
    ['authorization: Basic YTpiOmM='],
  ],
  [
    'ignores empty user fields',
    { token: 't', tokenFile: '', username: null, exec: null, 'as-groups': null },
    ['authorization: Bearer t'],
  ],
  [
    'sends as, as-uid, as-groups and as-user-extra as impersonation headers',
    { as: 'bob', 'as-uid': '7', 'as-groups': ['a', 'b, c'], 'as-user-extra': { 'x/Y': ['1', '2'], 'Z%': ['3'] } },
    [
      'impersonate-extra-x%2fy: 1',
      'impersonate-extra-x%2fy: 2',
      'impersonate-extra-z%25: 3',
      'impersonate-group: a',
      'impersonate-group: b, c',
      'impersonate-uid: 7',
      'impersonate-user: bob',
    ],
  ],
])('%s', async (_, user, headers) => {
  expect(await askedWith({ user })).toEqual({ path: '', headers });
});

test('reads a client certificate from files or inline data, preferring the inline data', async () => {
  const files = { 'client-certificate': 'me.crt', 'client-key': 'me.key' };
  expect(await askedWith({ user: files })).toEqual({ path: '', headers: [], certificate: 'anna' });
  server.asked.length = 0;
  const [certificate, key] = [data('me.crt'), data('me.key')];
  const user = { 'client-certificate-data': certificate, 'client-key-data': key, 'client-certificate': 'gone' };
  expect(await askedWith({ user })).toMatchObject({ certificate: 'anna' });
});

test('runs an exec plugin with a relative path once, and not at all if the user has other credentials', async () => {
  const [clientCertificateData, clientKeyData] = [server.anna.certificate, server.anna.key];
  const credential = { kind: 'ExecCredential', status: { clientCertificateData, clientKeyData } };
  writeFileSync(join(work, 'credential'), JSON.stringify(credential));
  const script = `#!/bin/sh\necho x >> ${work}/runs\ncat ${work}/credential\n`;
  writeFileSync(join(work, 'bin/login'), script, { mode: 0o755 });
  const exec = {
    apiVersion: 'client.authentication.k8s.io/v1',
    command: './bin/login',
    interactiveMode: 'IfAvailable',
  };
  expect(await askedWith({ user: { exec } })).toEqual({ path: '', headers: [], certificate: 'anna' });
  for (const user of [{ token: 't' }, { tokenFile: 'token' }, { username: 'a', password: 'b' }]) {
    server.asked.length = 0;
    expect(await askedWith({ user: { exec, ...user } })).not.toHaveProperty('certificate');
  }
  expect(readFileSync(join(work, 'runs'), 'utf8')).toBe('x\n');
});

test.each<[string, (text: string) => string | Buffer]>([
  ['a byte order mark', (text) => `\ufeff${text}`],
  ['UTF-16 from PowerShell', (text) => Buffer.from(`\ufeff${text}`, 'utf16le')],
  ['CRLF line endings', (text) => stringify(JSON.parse(text)).replaceAll('\n', '\r\n')],
  ['a duplicate key', (text) => text.replace('{', '{"current-context":"gone",')],
  ['incomplete entries', (text) => text.replaceAll('}}]', '}},{"name":"new"},{}]')],
])('accepts a file with %s', async (_, saved) => {
  const text = saved(JSON.stringify(kubeconfig({ user: { token: 't' } })));
  expect(await asked(text)).toEqual({ path: '', headers: ['authorization: Bearer t'] });
});

test.each<[Situation, string]>([
  [{ user: { 'as-groups': ['system:masters'] } }, 'it sets a UID, groups or more to impersonate, but no user'],
  [{ user: { tokenFile: 'gone' } }, '/gone'],
  [{ cluster: { 'certificate-authority': 'gone' } }, '/gone'],
])('fails before sending a request if the kubeconfig has %j', async (situation, why) => {
  await expect(askedWith(situation)).rejects.toMatchObject({
    reason: 'no-credentials',
    why: expect.stringContaining(why),
  });
  expect(server.asked).toEqual([]);
});

test.each<[string, (own: SmallApiServer) => Fields, readonly string[]]>([
  [
    'prefers certificate-authority-data to certificate-authority',
    () => ({ 'certificate-authority-data': data('ca.crt'), 'certificate-authority': 'gone' }),
    ['authorization: Bearer t', 'impersonate-user: bob'],
  ],
  [
    'connects without a CA if insecure-skip-tls-verify is set',
    () => ({ 'certificate-authority': undefined, 'tls-server-name': undefined, 'insecure-skip-tls-verify': true }),
    ['authorization: Bearer t', 'impersonate-user: bob'],
  ],
  [
    'asks for uncompressed responses if disable-compression is set',
    () => ({ 'disable-compression': true }),
    ['accept-encoding: identity', 'authorization: Bearer t', 'impersonate-user: bob'],
  ],
  [
    'sends no credentials to a plain HTTP server',
    ({ plainPort }) => ({ server: `http://127.0.0.1:${plainPort}` }),
    ['impersonate-user: bob'],
  ],
  [
    'uses plain HTTP if the server URL has no scheme',
    ({ plainPort }) => ({ server: `127.0.0.1:${plainPort}` }),
    ['impersonate-user: bob'],
  ],
])('%s', async (_, cluster, headers) => {
  expect(await askedWith({ user: { token: 't', as: 'bob' }, cluster: cluster(server) })).toEqual({ path: '', headers });
});

test("keeps the path of the server's URL", async () => {
  const cluster = { server: `HTTPS://127.0.0.1:${server.tlsPort}/k8s/clusters/c-1/?x=1` };
  expect(await askedWith({ cluster })).toMatchObject({ path: '/k8s/clusters/c-1' });
});

test('honors proxy-url, HTTPS_PROXY, and HTTP_PROXY for a server without TLS', async () => {
  const { proxyPort, tlsPort, plainPort } = server;
  const proxy = `127.0.0.1:${proxyPort}`;
  const proxied = async (situation: Situation) => {
    server.asked.length = server.proxied.length = 0;
    await askedWith({ user: { token: 't' }, ...situation });
    return [...server.proxied];
  };
  const [byUrl, byName] = [`127.0.0.1:${tlsPort}`, `api.example:${tlsPort}`];
  const withPassword = `${byUrl} Basic bWU6cEA=`;
  expect(await proxied({ cluster: { 'proxy-url': `http://me:p%40@${proxy}` } })).toEqual([withPassword, withPassword]);
  const cluster = { server: `https://${byName}` };
  expect(await proxied({ cluster, environment: { HTTPS_PROXY: proxy } })).toEqual([byName, byName]);
  expect(await proxied({ environment: { HTTPS_PROXY: proxy } })).toEqual([]);
  const plain = `api.example:${plainPort}`;
  const environment = { http_proxy: proxy };
  expect(await proxied({ cluster: { server: `http://${plain}` }, environment })).toEqual([plain, plain]);
});

/** Returns a function that sends a write to this server, each time with a freshly loaded kubeconfig. */
function writerTo(own: SmallApiServer, user: Fields = {}) {
  const cluster = { server: `https://127.0.0.1:${own.tlsPort}`, 'certificate-authority': 'own.crt' };
  writeFileSync(join(work, 'own.crt'), own.authority.certificate);
  writeFileSync(join(work, 'config'), JSON.stringify(kubeconfig({ cluster, user })));
  const send = { method: 'POST', type: 'application/json', body: Buffer.from('{}') } as const;
  const load = () => loadKubeConfig({ kubeconfig: join(work, 'config') }, { environment: {} });
  return () => requestJson(load(), '/api', { signal: AbortSignal.timeout(10_000), send });
}

test.each([
  ['reuses the connection', [], 1, 'done'],
  ['repeats a write on a new connection if the old one is stale', ['close'], 2, 'done'],
  ["doesn't repeat a write that fails on a new connection", ['close', 'close'], 2, 'ECONNRESET'],
  ["doesn't report a conflict that may be with its own first attempt", ['close', 409], 2, 'ECONNRESET'],
  ['reports any other conflict', [409], 1, 409],
] as const)('%s', async (_, answers, connections, code) => {
  await using own = await SmallApiServer.start();
  const write = writerTo(own);
  await write();
  own.nextAnswers.push(...answers);
  expect(
    await write().then(
      () => ({ code: 'done' }),
      (error: unknown) => error,
    ),
  ).toMatchObject({ code });
  expect(own.tlsConnections).toBe(connections);
});

test("doesn't reuse a connection that has another user's certificate", async () => {
  await using own = await SmallApiServer.start();
  await writerTo(own, { 'client-certificate': 'me.crt', 'client-key': 'me.key' })();
  await writerTo(own)();
  expect(own.asked.map(({ certificate }) => certificate)).toEqual(['anna', undefined]);
});
