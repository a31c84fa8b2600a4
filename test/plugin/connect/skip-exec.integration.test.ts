/** Tests that `get` reads directly from an agent, but only after the API server has authorized the user. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, beforeEach, expect, test } from '@jest/globals';
import { createAgentServer } from '../../../agent/http/server.ts';
import { keysReply } from '../../../core/api/server/stream-replies.ts';
import { TlsListener } from '../../../agent/http/tls-listener.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { KeyRecordWriter } from '../../../core/base/protocol/key-records.ts';
import type { NetworkAccessFile } from '../../../plugin/connect/agent/access-file-format.ts';
import { ProtobufWriter } from '../../bench/protobuf-writer.ts';
import { issueCredentials } from '../../support/local/agent-credentials.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const authority = createCertificateAuthority({ clusterName: 'prod' });
const agent = issueCredentials(authority, 'agent');

async function* records() {
  const writer = new KeyRecordWriter();
  writer.addKeyValue(new ProtobufWriter().text(1, '/x').number(2, 7).number(3, 7).number(4, 1).text(5, 'hello').take());
  yield await Promise.resolve(writer.take());
}

const usual = { members: 1, isRevoked: false, mayExec: true };
let given = usual;
let seen = { reads: 0, execs: 0 };
beforeEach(() => {
  given = usual;
  seen = { reads: 0, execs: 0 };
});

const source = { node: 'cp1', etcdClusterId: '1', memberId: '2', revision: 7 };
const listener = new TlsListener({
  node: 'cp1',
  host: '127.0.0.1',
  port: 0,
  credentials: () => agent,
  isRevoked: () => given.isRevoked,
  http2: createAgentServer(
    [
      stubRoute(agentApi.range, () => {
        seen.reads += 1;
        return Promise.resolve(keysReply({ source: { ...source, members: given.members }, records: records() }, 'cp1'));
      }),
    ],
    'cp1',
  ),
});

function apiReplyTo(path: string): object {
  if (path.endsWith('/selfsubjectaccessreviews')) return { status: { allowed: given.mayExec } };
  if (path.includes('/nodes?')) return { items: [{ metadata: { name: 'cp1' } }] };
  if (path.includes('/pods?')) return { items: [{ metadata: { name: 'agent-1' }, spec: { nodeName: 'cp1' } }] };
  return { metadata: { name: 'kube-system', uid: 'u' } };
}

/** An API server with one node and its agent's pod. It refuses every exec, so a value can only arrive directly. */
const apiServer = createServer({ key: agent.key, cert: agent.certificate }, ({ url = '' }, response) => {
  // List the pods last, so that the direct connection is open in time even on a busy machine.
  const delayMs = url.includes('/pods?') ? 300 : 0;
  response.setHeader('content-type', 'application/json');
  setTimeout(() => response.end(JSON.stringify(apiReplyTo(url))), delayMs);
}).on('upgrade', (_request, socket) => {
  seen.execs += 1;
  socket.on('error', () => undefined).end('HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n');
});
const home = temporaryFolder();

beforeAll(async () => {
  const serverUrl = `https://127.0.0.1:${await listenLocally(apiServer)}`;
  listener.refresh();
  while (listener.port === undefined) await sleep(10);
  const access: NetworkAccessFile = {
    formatVersion: 1,
    ...issueCredentials(authority, 'plugin'),
    holder: 'anna',
    issuedAt: '',
    expiresAt: '2100-01-01T00:00:00Z',
    cluster: { name: 'prod', uid: 'u', apiServers: [{ url: serverUrl }] },
    nodes: [{ name: 'cp1', addresses: ['127.0.0.1'], port: listener.port }],
  };
  mkdirSync(join(home, '.kube/kubectl-etcd'), { recursive: true, mode: 0o700 });
  writeFileSync(join(home, '.kube/kubectl-etcd/prod.json'), JSON.stringify(access), { mode: 0o600 });
  const cluster = { server: serverUrl, 'insecure-skip-tls-verify': true };
  const kubeconfig = {
    'current-context': 'prod',
    contexts: [{ name: 'prod', context: { cluster: 'prod', user: 'anna' } }],
    clusters: [{ name: 'prod', cluster }],
    users: [{ name: 'anna', user: { token: 'only-for-this-test' } }],
  };
  writeFileSync(join(home, '.kube/config'), JSON.stringify(kubeconfig));
});
afterAll(async () => {
  apiServer.close().closeAllConnections();
  await listener.close();
});

const get = () => runPlugin(['get', '/x', '-o', 'raw'], { environment: { PATH: process.env['PATH'], HOME: home } });

test('reads the key without an exec if the user is allowed to exec', async () => {
  expect(await get()).toMatchObject({ code: 0, stdout: 'hello', stderr: '' });
  expect(seen).toEqual({ reads: 1, execs: 0 });
});

test.each([
  ["the user isn't allowed to exec", { mayExec: false }],
  ['the access file is revoked', { isRevoked: true }],
])('tries an exec instead of reading from the agent if %s', async (_title, change) => {
  given = { ...usual, ...change };
  expect(await get()).toMatchObject({ code: 1, stdout: '' });
  expect(seen.reads).toBe(0);
  expect(seen.execs).toBeGreaterThan(0);
});

test("doesn't trust a member that reports an empty member list", async () => {
  given = { ...usual, members: 0 };
  expect(await get()).toMatchObject({ code: 1, stdout: '' });
});
