/** Which access file belongs to an API server at a new address. Each machine has a loopback address of its own. */
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import type { Http2Server } from 'node:http2';
import { createServer } from 'node:https';
import { join } from 'node:path';
import { duplexPair } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { WebSocketServer } from 'ws';
import { createAgentServer } from '../../../agent/http/server.ts';
import { TlsListener } from '../../../agent/http/tls-listener.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../core/cluster/access/certificates.ts';
import { agentServerName } from '../../../core/cluster/access/names.ts';
import { readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { route } from '../../../core/api/server/route.ts';
import { findAccessFile, loadAccessFiles } from '../../../plugin/connect/agent/access-directory.ts';
import type { NetworkAccessFile } from '../../../plugin/connect/agent/access-file-format.ts';
import { replaceAccessFile } from '../../../plugin/connect/agent/replace-access-file.ts';
import { apiServerFromUrl, apiServerOf } from '../../../plugin/connect/kubeconfig/api-server.ts';
import { loadKubeConfig } from '../../../plugin/connect/kubeconfig/connection.ts';
import { recognizeServer } from '../../../plugin/connect/recognize-server.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const [clusterCa, agentsCa, otherCa] = ['kubernetes', 'prod', 'other'].map((clusterName) =>
  createCertificateAuthority({ clusterName }),
) as [Authority, Authority, Authority];
type Authority = ReturnType<typeof createCertificateAuthority>;

/** The last byte of each node's address. */
type Nodes = Readonly<Record<string, number>>;
const original: Nodes = { cp1: 11, cp2: 12, cp3: 13 };
const withoutCp2: Nodes = { cp1: 11, cp3: 13 };
const addressOf = (byte: number) => `127.0.77.${byte}`;

interface Agent {
  readonly node: string;
  /** The nodes in its register. */
  readonly nodes: Nodes;
  readonly authority?: Authority;
  /** Set if only its API server can reach it. */
  readonly isInOtherNetwork?: true;
}
const agents = (nodes: Nodes, ...running: string[]): Agent[] => running.map((node) => ({ node, nodes }));

interface Case {
  /** The last byte of the kubeconfig's address. */
  readonly server: number;
  readonly agents: readonly Agent[];
  /** The agent that an exec reaches, by its index. Without this, the API server is down. */
  readonly exec?: number;
  readonly wasConfirmed?: true;
  readonly isRevoked?: true;
  readonly ca?: Authority;
}

const all = agents(original, 'cp1', 'cp2', 'cp3');
const twin: Agent = { node: 'cp2', nodes: original, isInOtherNetwork: true };
const rebuiltOnCp2 = [...agents(withoutCp2, 'cp1', 'cp3'), ...agents({ cp2: 12 }, 'cp2')];

test.each<[string, Case, 'as a node' | 'not at all']>([
  [
    'the only node that is left, whose API server is down',
    { server: 12, agents: agents(original, 'cp2') },
    'as a node',
  ],
  ['a node that has removed the others', { server: 12, agents: agents({ cp2: 12 }, 'cp2') }, 'as a node'],
  [
    'a node, while a removed node still runs its agent',
    { server: 11, agents: [...agents(withoutCp2, 'cp1'), { node: 'cp2', nodes: withoutCp2 }] },
    'as a node',
  ],
  ['a node whose own agent is down', { server: 12, agents: agents(original, 'cp1'), exec: 0 }, 'as a node'],
  [
    'a node that has joined since',
    { server: 14, agents: agents({ ...original, cp4: 14 }, 'cp1'), exec: 0 },
    'as a node',
  ],
  [
    'a confirmed node that is now down',
    { server: 12, agents: agents(original, 'cp1'), wasConfirmed: true },
    'as a node',
  ],
  ['a confirmed node, with all nodes down', { server: 12, agents: [], wasConfirmed: true }, 'as a node'],
  [
    'a confirmed node that has revoked the file',
    { server: 12, agents: all, exec: 0, wasConfirmed: true, isRevoked: true },
    'as a node',
  ],
  ['a load balancer or a tunnel', { server: 99, agents: all, exec: 1 }, 'not at all'],
])("finds the file, and records only a node's address, if the server is %s", async (_, given, recorded) => {
  const { found, saved, apiServer, certificate } = await lookUp(given);
  expect(found).toEqual(saved);
  expect(saved?.access.certificate).toBe(certificate);
  expect(saved?.access.confirmedNodeUrls).toEqual(recorded === 'as a node' ? [apiServer.url] : undefined);
  // A listed address would be used without a check, even once it leads to a clone.
  expect(findAccessFile(apiServer, saved === undefined ? [] : [saved])).toBeUndefined();
});

test.each<[string, Case]>([
  ['a node of a cluster with another CA', { server: 12, agents: all, ca: otherCa }],
  ['a node that was never confirmed, and is down', { server: 12, agents: agents(original, 'cp1') }],
  [
    'a clone at new addresses, whose API server is down',
    { server: 22, agents: [...all, ...agents({ cp2: 22 }, 'cp2')] },
  ],
  ['a clone at new addresses', { server: 22, agents: [...all, ...agents({ cp2: 22 }, 'cp2')], exec: 3 }],
  ['a clone with the same addresses in another network', { server: 99, agents: [...all, twin], exec: 3 }],
  ['a name that led to a node before, and no longer answers', { server: 99, agents: all, wasConfirmed: true }],
  ['a clone, while the original is down', { server: 99, agents: [twin], exec: 0 }],
  ['a cluster that was rebuilt on a former node', { server: 12, agents: rebuiltOnCp2, wasConfirmed: true }],
  ['the load balancer of such a cluster', { server: 99, agents: rebuiltOnCp2, exec: 2 }],
  [
    'a cluster that was rebuilt there under another node name',
    { server: 12, agents: [...agents(original, 'cp1'), ...agents({ new: 12 }, 'new')], exec: 1, wasConfirmed: true },
  ],
  [
    'a rehearsal on a lost node',
    {
      server: 12,
      agents: [...agents(original, 'cp1'), { node: 'cp2', nodes: { cp2: 12 }, authority: otherCa }],
      wasConfirmed: true,
    },
  ],
  [
    'a confirmed node that has left the cluster, and is down',
    { server: 12, agents: agents(withoutCp2, 'cp1'), wasConfirmed: true },
  ],
])('finds no file, and does not keep the address, if the server is %s', async (_, given) => {
  const { found, saved } = await lookUp(given);
  expect(found).toBeUndefined();
  expect(saved?.access.confirmedNodeUrls ?? []).toEqual([]);
  expect(saved?.access.cluster.apiServers).toHaveLength(1);
  expect(saved?.access.nodes.map(({ name }) => name)).toEqual(Object.keys(original));
});

async function lookUp(given: Case) {
  await using cleanup = new AsyncDisposableStack();
  const directory = temporaryFolder();
  const [port, apiPort] = [await freePort(), await freePort()];
  const url = `https://${addressOf(given.server)}:${apiPort}`;
  const records = (nodes: Nodes) =>
    Object.entries(nodes).map(([name, byte]) => ({ name, addresses: [addressOf(byte)], port }));

  for (const [index, { node, nodes, authority = agentsCa, isInOtherNetwork }] of given.agents.entries()) {
    const credentials = issue(authority, 'agent', agentServerName(node));
    const register = { ...emptyRegistry, nodes: records(nodes).map((record) => ({ ...record, version: 1 })) };
    const state = { node, listening: true, certificate: { serial: credentials.serial, expiresAt: '' }, register };
    const serve = () => createAgentServer([route(accessApi.state, () => Promise.resolve(state))], node);
    if (index === given.exec) await startApiServer(url, node, serve(), cleanup);
    if (isInOtherNetwork) continue;
    const host = addressOf(nodes[node] ?? original[node] ?? 0);
    const isRevoked = () => given.isRevoked === true;
    const listener = new TlsListener({ node, host, port, credentials: () => credentials, isRevoked, http2: serve() });
    cleanup.defer(() => listener.close());
    listener.refresh();
    while (listener.port === undefined) await sleep(1);
  }

  const { authority, certificate, key } = issue(agentsCa, 'plugin', 'anna');
  const access: NetworkAccessFile = {
    formatVersion: 1,
    cluster: {
      name: 'prod',
      apiServers: [apiServerFromUrl('https://127.0.77.1:1', (given.ca ?? clusterCa).certificate)],
    },
    nodes: records(original),
    ...(given.wasConfirmed && { confirmedNodeUrls: [url] }),
    holder: 'anna',
    issuedAt: '',
    expiresAt: '2100-01-01T00:00:00Z',
    authority,
    certificate,
    key,
  };
  await replaceAccessFile(join(directory, 'prod.json'), access);
  const data = Buffer.from(clusterCa.certificate).toString('base64');
  const kubeconfig = join(directory, 'kubeconfig');
  await writeFile(
    kubeconfig,
    JSON.stringify({
      clusters: [{ name: 'c', cluster: { server: url, 'certificate-authority-data': data, 'tls-server-name': 'api' } }],
      users: [{ name: 'u', user: { token: 'none' } }],
      contexts: [{ name: 'x', context: { cluster: 'c', user: 'u' } }],
      'current-context': 'x',
    }),
  );
  const config = loadKubeConfig({ kubeconfig }, { environment: {} });
  const found = await recognizeServer(config, (await loadAccessFiles(directory)).files, new AbortController().signal);
  const [saved] = (await loadAccessFiles(directory)).files;
  return { found, saved, apiServer: apiServerOf(config), certificate };
}

function issue(authority: Authority, role: 'agent' | 'plugin', name: string) {
  const { key, publicKey } = generatePemKeyPair();
  const { certificate } = issueCertificate({
    authority,
    publicKey,
    role,
    name,
    dnsName: role === 'agent' ? name : undefined,
  });
  return { authority: authority.certificate, certificate, key, serial: readCertificate(certificate).serial };
}

/** An API server that lists one node with an agent's pod, and connects each exec to that agent. */
async function startApiServer(url: string, node: string, agent: Http2Server, cleanup: AsyncDisposableStack) {
  const { key, certificate } = issue(clusterCa, 'agent', 'api');
  const items = [{ metadata: { name: node }, spec: { nodeName: node } }];
  const server = createServer({ key, cert: certificate }, (_, response) =>
    response.end(JSON.stringify({ metadata: { uid: 'uid-1' }, items })),
  );
  new WebSocketServer({ server }).on('connection', (exec) => {
    const [bridge, agentSide] = duplexPair();
    exec.on('message', (data: Buffer) => bridge.write(data.subarray(1)));
    bridge.on('data', (data: Buffer) => exec.send(Buffer.concat([Buffer.of(1), data])));
    exec.on('close', () => agentSide.destroy());
    agent.emit('connection', agentSide);
  });
  const { hostname, port } = new URL(url);
  await once(server.listen(Number(port), hostname), 'listening');
  cleanup.defer(() => server.close().closeAllConnections());
}
