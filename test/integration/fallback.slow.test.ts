import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer as createHttps } from 'node:https';
import { createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
  type CertificateAndKey,
} from '../../core/cluster/access/certificates.ts';
import type { NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { writeAccessFile } from '../../plugin/deliver/enroll/issue-access.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { expectInTime } from '../support/local/time-limits.ts';

/** Tests which API server failures make the real plugin fall back to direct connections to real agents. */
const work = temporaryFolder();
let home: string;
let cluster: LocalCluster;
beforeAll(async () => {
  home = join(work, 'home');
  mkdirSync(home);
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true });
}, 60_000);
afterAll(async () => {
  servers.forEach((server) => server.close());
  await cluster.stop();
});

const authority = createCertificateAuthority({ clusterName: 'kubernetes' });
const caFingerprint = createHash('sha256').update(authority.certificate.replace(/\s/g, '')).digest('hex');
const servers: Server[] = [];

/** Writes a kubeconfig for an API server at `port`, and an access file for the same server. */
async function situation(port: number, options: { fingerprint?: string; user?: object } = {}): Promise<string> {
  const url = `https://127.0.0.1:${port}`;
  const kubeconfig = join(work, `kubeconfig-${port}`);
  const data = Buffer.from(authority.certificate).toString('base64');
  writeFileSync(
    kubeconfig,
    JSON.stringify({
      apiVersion: 'v1',
      kind: 'Config',
      clusters: [{ name: 'c', cluster: { server: url, 'certificate-authority-data': data, 'tls-server-name': 'api' } }],
      users: [{ name: 'u', user: options.user ?? { token: 'none' } }],
      contexts: [{ name: 'x', context: { cluster: 'c', user: 'u' } }],
      'current-context': 'x',
    }),
  );
  const access = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile;
  const apiServers = [{ url, caFingerprint: options.fingerprint ?? caFingerprint }];
  const file = join(home, '.kube/kubectl-etcd/local.json');
  await writeAccessFile(file, { ...access, cluster: { ...access.cluster, apiServers } }, 'always');
  return kubeconfig;
}
const status = (kubeconfig: string) => {
  const environment = { ...process.env, HOME: home, KUBECTL_ETCD_ACCESS: '', KUBECONFIG: '' };
  return runPlugin(['status', '-v', '--kubeconfig', kubeconfig], { environment });
};
const answering = (code: number, message: string, { key, certificate } = shown(authority)) => {
  const body = JSON.stringify({ kind: 'Status', status: 'Failure', message, code });
  return createHttps({ key, cert: certificate }, (_, reply) =>
    reply.writeHead(code, { 'content-type': 'application/json' }).end(body),
  );
};
const listening = async (server: Server): Promise<number> => {
  servers.push(server);
  return listenLocally(server);
};

test.each<[string, () => Promise<number>]>([
  ["nothing listens on the API server's port", () => freePort()],
  ['the API server is silent', () => listening(createServer())],
  ['the API server hangs up', () => listening(createServer((socket) => socket.destroy()))],
  ['the API server is silent after the handshake', () => listening(silent())],
  ['the API server returns 503', () => listening(answering(503, 'service unavailable'))],
  ['the API server returns 504', () => listening(answering(504, 'context deadline exceeded'))],
])(
  'falls back to direct access within 3 s, and says so, when %s',
  async (_, start) => {
    const port = await start();
    const ran = await status(await situation(port));
    expect(ran.stderr).toContain(
      `API server https://127.0.0.1:${port} does not answer; reaching the agents directly (access file local, 3 nodes)`,
    );
    expectCode(ran, 0);
    expect(ran.stdout).toContain('MEMBERS 3 of 3 healthy');
    expectInTime(ran.tookMs, 6_500);
  },
  20_000,
);

test.each<[string, () => Server, string]>([
  ['the credentials are rejected', () => answering(401, 'Unauthorized'), 'unauthorized'],
  ['the request is forbidden', () => answering(403, 'nodes is forbidden'), 'forbidden'],
  [
    'the certificate is from another CA',
    () => answering(200, '', shown(createCertificateAuthority({ clusterName: 'mallory' }))),
    'api-certificate',
  ],
  [
    'the certificate is from another CA with the same name',
    () => answering(200, '', withoutIdentifier()),
    'api-certificate',
  ],
  ['the certificate is not valid yet', () => answering(200, '', shown(authority, 48 * 3_600_000)), 'api-certificate'],
])(
  'does not fall back to direct access when %s',
  async (_, make, reason) => {
    const ran = await status(await situation(await listening(make())));
    expect(ran.stderr).toContain(`reason  ${reason}`);
    expect(ran.stderr).not.toContain('directly');
    expectCode(ran, 1);
  },
  20_000,
);

test('ignores an access file for the same address but another CA, and suggests access save', async () => {
  const ran = await status(await situation(await freePort(), { fingerprint: '0'.repeat(64) }));
  expect(ran.stderr).toContain('kubectl etcd access save');
  expect(ran.stderr).not.toContain('reaching the agents directly');
  expectCode(ran, 1);
}, 20_000);

test("finds the access file after the kubeconfig's server has changed to a node, but not to another machine", async () => {
  const port = await freePort();
  const kubeconfig = await situation(port);
  const setServer = (server: string) =>
    writeFileSync(kubeconfig, readFileSync(kubeconfig, 'utf8').replace(/https:[^"]+/, server));
  setServer(`https://127.9.9.9:${port}`);
  const { stderr } = expectCode(await status(kubeconfig), 1);
  expect(stderr).toMatch(/local\.json has this cluster's CA, but[^]*add --access/);
  setServer(`https://localhost:${port}`);
  expect(expectCode(await status(kubeconfig), 0).stdout).toContain('MEMBERS 3 of 3 healthy');
}, 20_000);

test.each<[string, (file: string, text: string) => void, RegExp]>([
  ['others can read it', (file) => chmodSync(file, 0o644), /other users can read[^]*chmod 600 \S*local\.json/],
  ['it is truncated', (file, text) => writeFileSync(file, text.slice(0, 900)), /local\.json: it is truncated/],
  ['it has expired', (file, text) => changed(file, text, alien(-1_000)), /local\.json has expired/],
  ['it is from an earlier installation', (file, text) => changed(file, text, alien(60_000)), /agent-untrusted/],
])(
  'explains that the access file is unusable because %s',
  async (_, spoil, said) => {
    const kubeconfig = await situation(await freePort());
    const file = join(home, '.kube/kubectl-etcd/local.json');
    spoil(file, readFileSync(file, 'utf8'));
    const ran = await status(kubeconfig);
    expect(ran.stderr).toMatch(said);
    expect(ran.stderr).toMatch(/ next {4}\S/);
    expect(ran).toMatchObject({ code: 1, stdout: '' });
  },
  20_000,
);

test('falls back and says so when the API server responds but its etcd does not', async () => {
  const ran = await status(await situation(await listening(answering(500, 'etcdserver: request timed out'))));
  expect(ran.stderr).toContain('answers, but its etcd does not; reaching the agents directly');
  expectCode(ran, 0);
}, 20_000);

describe('a credential plugin in the kubeconfig', () => {
  const exec = (command: string) => ({
    exec: { apiVersion: 'client.authentication.k8s.io/v1', command, interactiveMode: 'Never' },
  });

  test('runs once and may take longer than the API server timeout', async () => {
    const login = join(work, 'login.sh');
    const credential = {
      apiVersion: 'client.authentication.k8s.io/v1',
      kind: 'ExecCredential',
      status: { token: 't' },
    };
    const script = `#!/bin/sh\necho x >> ${work}/logins\nsleep 4\necho '${JSON.stringify(credential)}'\n`;
    writeFileSync(login, script, { mode: 0o755 });
    const port = await listening(answering(403, 'nodes is forbidden'));
    const ran = await status(await situation(port, { user: exec(login) }));
    expect(ran.stderr).toContain('reason  forbidden');
    expect(ran.stderr).not.toContain('directly');
    expect(readFileSync(join(work, 'logins'), 'utf8')).toBe('x\n');
  }, 20_000);

  test('reports a failed login instead of falling back', async () => {
    const ran = await status(await situation(await freePort(), { user: exec('/bin/false') }));
    expectCode(ran, 1);
    expect(ran.stderr).toContain('reason  no-credentials');
    expect(ran.stderr).toContain('--access FILE');
    expect(ran.stderr).not.toContain('reaching the agents directly');
  }, 20_000);
});

/** Issues an API server certificate whose validity starts one day before now + `afterMs`. */
function shown(of: CertificateAndKey, afterMs = 0): CertificateAndKey {
  const { key, publicKey } = generatePemKeyPair();
  const options = { authority: of, publicKey, role: 'agent', name: 'api', dnsName: 'api' } as const;
  return { key, certificate: issueCertificate({ ...options, nowMs: Date.now() + afterMs }).certificate };
}

/** Issues a certificate without an authority key identifier, from a CA with the same name but a different key. */
function withoutIdentifier(): CertificateAndKey {
  const { key, certificate } = createCertificateAuthority({ clusterName: 'kubernetes' });
  const file = (name: string, text: string) => {
    writeFileSync(join(work, name), text);
    return join(work, name);
  };
  const own = generatePemKeyPair().key;
  const openssl = (...argv: string[]) => execFileSync('openssl', argv, { encoding: 'utf8', stdio: 'pipe' });
  const request = openssl('req', '-new', '-subj', '/CN=api', '-key', file('api.key', own));
  const says = file('api.ext', 'subjectAltName=DNS:api\nauthorityKeyIdentifier=none\n');
  const by = ['-CA', file('other.crt', certificate), '-CAkey', file('other.key', key), '-set_serial', '7'];
  const signed = openssl('x509', '-req', '-in', file('api.csr', request), ...by, '-days', '1', '-extfile', says);
  return { key: own, certificate: signed };
}

function alien(lifeMs: number) {
  const own = createCertificateAuthority({ clusterName: 'local' });
  const { key, publicKey } = generatePemKeyPair();
  const { certificate } = issueCertificate({ authority: own, publicKey, role: 'plugin', name: 'x', lifeMs });
  return { authority: own.certificate, certificate, key };
}

function changed(file: string, text: string, change: object): void {
  writeFileSync(file, JSON.stringify({ ...(JSON.parse(text) as object), ...change }));
}

/** A server that completes the TLS handshake but never responds. */
function silent(): Server {
  const { key, publicKey } = generatePemKeyPair();
  const { certificate } = issueCertificate({ authority, publicKey, role: 'agent', name: 'api', dnsName: 'api' });
  return createHttps({ key, cert: certificate }, () => undefined);
}
