import { connect, createServer, type Server } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import { afterAll, expect, test } from '@jest/globals';
import { findComponents } from '../../../agent/control-plane/components.ts';
import { testDependencies } from '../../../agent/control-plane/evidence/dependencies.ts';
import { testServer } from '../../../agent/control-plane/evidence/test-server.ts';
import { inspectApiServer } from '../../../agent/inspect/api-server.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../core/cluster/access/certificates.ts';
import { kubeconfigText } from '../../../core/cluster/certificates/kubeconfig.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const authority = createCertificateAuthority({ clusterName: 'one' });
const other = createCertificateAuthority({ clusterName: 'other' });
const { key, publicKey } = generatePemKeyPair();
const { certificate } = issueCertificate({ authority, publicKey, role: 'agent', name: 'cp1', dnsName: 'cp1' });
const tls = { ca: authority.certificate, cert: certificate, key };
const servers: Server[] = [];
afterAll(() => servers.forEach((server) => server.close()));

async function portOf(server: Server): Promise<number> {
  servers.push(server.on('connection', (socket) => socket.on('error', () => undefined)));
  return listenLocally(server);
}
const answering = (text: string) => createServer((socket) => socket.once('data', () => socket.write(text)));

test.each([
  ['the right credentials', tls, 'cp1', 'passed'],
  ['another CA', { ...tls, ca: other.certificate }, 'cp1', 'tls'],
  ['another name', tls, 'cp2', 'tls'],
  ['no client certificate', { ca: tls.ca }, 'cp1', 'tls'],
])('tests TLS with %s', async (_, own, serverName, result) => {
  const port = await portOf(createTlsServer({ ...tls, requestCert: true }));
  expect(await testServer(`https://127.0.0.1:${port}`, { tls: own, serverName })).toMatchObject({ result });
});

test('tells a server that hangs from a closed port', async () => {
  const server = answering('');
  const url = `https://127.0.0.1:${await portOf(server)}`;
  expect(await testServer(url, {}, 100)).toMatchObject({ result: 'no-answer' });
  server.close();
  expect(await testServer(url, {})).toEqual({ result: 'refused' });
});

test('does not blame a proxy that forwards', async () => {
  const port = await portOf(createTlsServer(tls));
  const proxy = createServer((socket) =>
    socket.once('data', () => {
      socket.write('HTTP/1.1 200 OK\r\n\r\n');
      socket.pipe(connect(port, '127.0.0.1').on('error', () => undefined)).pipe(socket);
    }),
  );
  expect(await testServer('https://cp1', { tls, proxy: `http://127.0.0.1:${await portOf(proxy)}` })).toEqual({
    result: 'passed',
  });
});

const unit = '/etc/systemd/system/kubelet.service';
async function failuresOf(service: string, files: Record<string, string>, errors: string[] = []) {
  await using scratch = await scratchRoot({ [unit]: `[Service]\n${service}\n`, ...files });
  const etcd = { find: () => Promise.reject(new Failure({ reason: 'etcd-not-found', what: 'no etcd' })) };
  const host = { node: 'cp1', root: scratch.root, etcd };
  const tests = await Promise.all(
    (await findComponents(host)).map((component) => testDependencies(component, errors, host)),
  );
  return tests.flat().filter(({ result }) => result !== 'passed');
}

test('names the variable and the file that put a proxy in the way, but not its password', async () => {
  const proxy = `127.0.0.1:${await portOf(answering('HTTP/1.1 403 Forbidden\r\n\r\n'))}`;
  const file = `${unit}.d/proxy.conf`;
  const failures = await failuresOf('ExecStart=kubelet --kubeconfig=/etc/k.conf', {
    [file]: `[Service]\nEnvironment=https_proxy=http://anna:hunter2@${proxy}\n`,
    '/etc/k.conf': kubeconfigText('k', { server: 'https://cp1:6443', authority: tls.ca, certificate, key }),
  });
  expect(failures).toMatchObject([
    { result: 'proxy', setting: 'https_proxy', file, why: `${proxy}: it answers HTTP 403`, isNeeded: true },
  ]);
});

test.each<[string, Record<string, string>, object]>([
  ['/bin/kubelet', { '/bin/kubelet': 'x' }, { why: 'it is not executable' }],
  ['kubelet\nEnvironmentFile=/etc/flags', {}, { why: expect.stringContaining('/etc/flags') }],
  ['kubelet --new-file=/etc/a.crt', { '/etc/a.crt': '' }, { setting: '--new-file', why: 'it is empty' }],
  ['kubelet --kubeconfig=/etc/k', { '/etc/k/x': '' }, { why: 'it is a folder' }],
  [
    'kubelet --a-certfile=/etc/a.crt --a-keyfile=/etc/a.key',
    { '/etc/a.crt': certificate, '/etc/a.key': other.key },
    { why: 'it does not belong to the certificate /etc/a.crt' },
  ],
  ['kubelet --container-runtime-endpoint=unix:///run/none.sock', {}, { result: 'refused', target: '/run/none.sock' }],
  [
    'kubelet --config=/etc/c.yaml',
    { '/etc/c.yaml': 'resolvConf: /run/logged\npluginDir: /run/optional' },
    { result: 'missing', setting: 'resolvConf', file: '/etc/c.yaml' },
  ],
  ['kubelet --address=192.0.2.1', {}, { result: 'not-local', setting: '--address' }],
])('finds what is wrong with %j', async (command, files, expected) => {
  const errors = [
    'open /run/logged: no such file',
    ...(command.includes('--address') ? ['192.0.2.1:10250: bind: cannot assign'] : []),
  ];
  expect(await failuresOf(`ExecStart=${command}`, files, errors)).toMatchObject([{ isNeeded: true, ...expected }]);
});

test.each([
  ['waits for a silent API server whose etcd listens', true],
  ['gives up early on a silent API server whose etcd is down', false],
])(
  '%s',
  async (_, listens) => {
    const etcd = answering('');
    const [port, etcdServers] = [await portOf(answering('')), `https://127.0.0.1:${await portOf(etcd)}`];
    if (!listens) etcd.close();
    const url = `https://127.0.0.1:${port}`;
    const command = ['kube-apiserver', `--secure-port=${port}`, `--etcd-servers=${etcdServers}`];
    const files = {
      '/etc/k.conf': kubeconfigText('k', { server: url, authority: tls.ca, certificate, key }),
      '/etc/kubernetes/manifests/kube-apiserver.yaml': JSON.stringify({
        apiVersion: 'v1',
        kind: 'Pod',
        metadata: { name: 'kube-apiserver', namespace: 'kube-system' },
        spec: { containers: [{ name: 'kube-apiserver', image: 'kube-apiserver:v1.34.3', command }] },
      }),
    };
    await using scratch = await scratchRoot({});
    const signal = AbortSignal.timeout(3_000);
    const [answer, failures] = await Promise.all([
      inspectApiServer({ endpoint: { url }, etcdServers }, { root: scratch.root, signal }),
      failuresOf('ExecStart=kubelet --kubeconfig=/etc/k.conf', files),
    ]);
    expect(answer).toMatchObject({ state: 'silent', why: 'no answer in time' });
    expect([signal.aborted, failures.some(({ target }) => target === url)]).toEqual([listens, listens]);
  },
  15_000,
);
