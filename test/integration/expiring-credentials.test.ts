/**
 * Two real agents whose CA ended a year ago, and access files near or past their end.
 */
import { mkdirSync, readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import {
  createCertificateAuthority,
  dayMs,
  extendAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../core/cluster/access/register.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { connectByAccessFile, type NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { askEachAgent } from '../../plugin/connect/agent/ask-agents.ts';
import { enrollNodes } from '../../plugin/deliver/enroll/enroll.ts';
import { writeAccessFile } from '../../plugin/deliver/enroll/issue-access.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { until } from '../lab/command.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { LoneAgent } from '../support/local/lone-agent.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const timeoutMs = 90_000;
jest.setTimeout(timeoutMs);
const authority = createCertificateAuthority({ clusterName: 'local', nowMs: Date.now() - 11 * 365 * dayMs });
const events: string[] = [];
const webhook = createServer((request, response) => {
  void json(request).then((body) => {
    const { event } = body as { event: string };
    if (event.startsWith('access-')) events.push(event);
    response.end();
  });
});
const work = temporaryFolder();
let cluster: LocalCluster;
let metricsPort: number;

/** Runs as root on n1, unless another socket is given. */
async function plugin(command: string, code = 0, socket = cluster.member('n1').socketPath): Promise<string> {
  const environment = { ...process.env, HOME: work, KUBECONFIG: '', KUBECTL_ETCD_SOCKET: socket };
  const ran = await runPlugin(command.split(' '), { environment, cwd: work });
  expectCode(ran, code);
  return ran.stdout + ran.stderr;
}

const read = (name: string) => JSON.parse(readFileSync(join(work, name), 'utf8')) as NetworkAccessFile;
const untilNotified = (count: number) =>
  until('a notification', () => Promise.resolve(events.length >= count || 'none'), { timeoutMs });

function issuedDaysAgo(days: number) {
  const nowMs = Date.now() - days * dayMs;
  const { key, publicKey } = generatePemKeyPair();
  const issuer = extendAuthority(authority, nowMs);
  const { certificate, serial, notAfter } = issueCertificate({
    authority: issuer,
    publicKey,
    role: 'plugin',
    name: 'safe',
    nowMs,
  });
  const life = { issuedAt: new Date(nowMs).toISOString(), expiresAt: notAfter.toISOString() };
  return {
    record: { ...life, serial, name: 'safe', issuedBy: 'anna@laptop' },
    fields: { ...life, holder: 'safe', authority: issuer.certificate, certificate, key },
  };
}

beforeAll(async () => {
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory: await directoryOfEtcd(), members: 2 });
  const signal = AbortSignal.timeout(timeoutMs);
  const connection = await connectByAccessFile(cluster.socketAccessFile, signal);
  const expiring = issuedDaysAgo(360);
  const register = { ...emptyRegistry, certificates: [expiring.record] };
  const request = accessApi.setAuthority.request({ body: { ...authority, register } });
  await askEachAgent(connection, request, signal);
  await enrollNodes({ connection, clusterName: 'local', apiServer: undefined, signal });
  metricsPort = await freePort();
  await cluster.killAgent('n2');
  await cluster.restartAgent('n2', { KUBECTL_ETCD_METRICS: `127.0.0.1:${metricsPort}` });
  await listenLocally(webhook);
  mkdirSync(join(work, 'backups'));
  await plugin(`store add disk node://${work}/backups --no-encryption`);
  const url = `http://127.0.0.1:${(webhook.address() as AddressInfo).port}/`;
  await plugin(`schedule set main --store disk --every 24h --keep-last 5 --notify ${url}`);
  await plugin('access save bob.json --name bob --life 1d');
  await writeAccessFile(join(work, 'safe.json'), { ...read('bob.json'), ...expiring.fields }, 'never');
  await writeAccessFile(join(work, 'old.json'), { ...read('bob.json'), ...issuedDaysAgo(3_000).fields }, 'never');
}, timeoutMs);

afterAll(async () => {
  await cluster.stop();
  webhook.close();
});

test('reports an expiring file everywhere, until the printed command has renewed it', async () => {
  expect(await plugin('status')).toContain('the access file of safe expires in 4 days');
  expect(await plugin('doctor -o json', 3)).toContain('the access file of safe expires in 4 days');
  expect(await (await fetch(`http://127.0.0.1:${metricsPort}/metrics`)).text()).toContain(
    'access_file_needs_renewal{node="n2",owner="safe",role="admin"} 1',
  );
  await untilNotified(1);
  const [renew = ''] = /access save [^;"]+/.exec(await plugin('status --access safe.json -o json')) ?? [];
  await plugin(renew);
  expect(await plugin('status --access safe.json')).not.toContain('access file');
  await untilNotified(2);
  expect(events).toEqual(['access-expiring', 'access-ok']);
});

test("never renews a file through another cluster's agent", async () => {
  await using other = await LoneAgent.start({}, 'cp1');
  await other.enroll();
  const before = read('old.json');
  expect(
    await plugin('access save old.json --overwrite --access old.json', 2, join(other.directory, 'agent.sock')),
  ).toContain('has expired');
  expect(read('old.json')).toEqual(before);
});

test('an expired file verifies signatures but cannot sign, and a revocation survives the loss of all nodes', async () => {
  await plugin('schedule run main');
  await plugin('snapshot save plain.db');
  for (const signer of ['bob', 'old']) {
    mkdirSync(join(work, signer));
    await plugin(`snapshot import plain.db ./${signer} --access ${signer}.json`);
  }
  await plugin('access revoke bob --access safe.json');
  await cluster.stop();
  expect(read('old.json').authority).toBe(authority.certificate);
  expect(await plugin('snapshot list ./backups --access old.json -o json')).toContain('"verdict": "good"');
  expect(await plugin('snapshot list ./old --access old.json -o json')).toContain('"verdict": "unsigned"');
  expect(await plugin('snapshot list ./bob --access safe.json -o json')).toContain('"verdict": "revoked"');
});
