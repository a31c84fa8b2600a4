/** The cluster that the samples are made on. */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { enrollNodes } from '../../plugin/deliver/enroll/enroll.ts';
import { nodes, addressOf, folderOf, Cluster } from './cluster.ts';
import { root, type Ran } from './processes.ts';

export const cluster = await Cluster.open();

/** Runs the plugin and shows the command on standard error. */
export async function plugin(
  words: readonly string[],
  expected = 0,
  meanwhile?: (kill: () => void) => void,
): Promise<Ran> {
  process.stderr.write(`$ kubectl etcd ${words.join(' ')}\n`);
  const ran = await cluster.plugin(words, {}, meanwhile);
  if (ran.code !== expected && meanwhile === undefined) {
    throw new Error(`exit code ${ran.code}, not ${expected}: ${ran.stdout}${ran.stderr}`);
  }
  return ran;
}

/** Makes etcd's certificates with openssl, valid for fifty years, from one CA. */
export function makePki(folder: string, node: string): void {
  mkdirSync(folder, { recursive: true });
  const openssl = (...words: readonly string[]) =>
    execFileSync('openssl', words, { cwd: folder, stdio: ['ignore', 'ignore', 'pipe'] });
  const first = join(folderOf('n1'), 'pki');
  const life = ['-days', '18250'];
  const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes'];
  if (first === folder) {
    openssl('req', '-x509', ...key, ...life, '-subj', '/CN=etcd-ca', '-keyout', 'ca.key', '-out', 'ca.crt');
  } else for (const name of ['ca.crt', 'ca.key']) cpSync(join(first, name), join(folder, name));
  const names = `subjectAltName=DNS:${node},DNS:localhost,IP:${addressOf(node)},IP:127.0.0.1`;
  for (const [name, subject] of [
    ['server', node],
    ['peer', node],
    ['healthcheck-client', 'kube-etcd-healthcheck-client'],
  ] as const) {
    openssl(
      'req',
      '-x509',
      ...key,
      ...life,
      '-CA',
      'ca.crt',
      '-CAkey',
      'ca.key',
      '-subj',
      `/CN=${subject}`,
      '-addext',
      'basicConstraints=critical,CA:FALSE',
      '-addext',
      'keyUsage=critical,digitalSignature,keyEncipherment',
      '-addext',
      `extendedKeyUsage=${name === 'healthcheck-client' ? 'clientAuth' : 'serverAuth,clientAuth'}`,
      ...(name === 'healthcheck-client' ? [] : ['-addext', names]),
      '-keyout',
      `${name}.key`,
      '-out',
      `${name}.crt`,
    );
  }
}

/** Enrols the agents as `install` does, and saves access files. */
export async function enrolAgents(): Promise<void> {
  const sockets = {
    formatVersion: 1,
    cluster: { name: 'demo' },
    nodes: nodes.map((name) => ({ name, socket: join(name, 'agent.sock') })),
  };
  writeFileSync(join(root, 'sockets.json'), `${JSON.stringify(sockets, null, 2)}\n`, { mode: 0o600 });
  const signal = AbortSignal.timeout(20_000);
  const connection = await connectByAccessFile(join(root, 'sockets.json'), signal);
  const apiServer = { url: 'https://127.83.0.9:6443' };
  const { failures } = await enrollNodes({ connection, clusterName: 'demo', apiServer, signal });
  for (const failure of failures.values()) throw failure;
  const save = ['access', 'save', '--access', 'sockets.json', '--life', '10y'];
  await plugin([...save, 'access.json', '--name', 'anna@laptop']);
  await plugin([...save, 'lost.json', '--name', 'bert@lost-laptop']);
  await plugin(['access', 'revoke', 'bert@lost-laptop']);
  for (const role of ['read-only', 'backup']) {
    await plugin([...save, `access-${role}.json`, '--name', `${role}@laptop`, '--role', role]);
  }
}

export async function fill(): Promise<void> {
  const put = (key: string, value: string) => cluster.etcdctl('n1', 'put', key, value);
  const object = (kind: string, namespace: string, name: string, more: object) =>
    JSON.stringify({
      apiVersion: kind === 'Widget' ? 'example.com/v1' : 'v1',
      kind,
      metadata: { name, ...(namespace === '' ? {} : { namespace }), creationTimestamp: '2026-01-02T03:04:05Z' },
      ...more,
    });
  for (const name of ['default', 'shop']) {
    await put(`/registry/namespaces/${name}`, object('Namespace', '', name, { spec: { finalizers: ['kubernetes'] } }));
  }
  for (const name of ['colours', 'prices']) {
    await put(
      `/registry/configmaps/shop/${name}`,
      object('ConfigMap', 'shop', name, { data: { red: '1', blue: '2' } }),
    );
  }
  await put(
    '/registry/secrets/shop/door',
    object('Secret', 'shop', 'door', { type: 'Opaque', data: { code: 'MTIzNA==' } }),
  );
  for (const size of [1, 2, 3]) {
    await put('/registry/example.com/widgets/shop/wheel', object('Widget', 'shop', 'wheel', { spec: { size } }));
  }
  await put('/registry/example.com/widgets/shop/gone', object('Widget', 'shop', 'gone', {}));
  await cluster.etcdctl('n1', 'del', '/registry/example.com/widgets/shop/gone');
  await put('/plain/empty', '');
  await put('/plain/text', 'grüße\nzwei Zeilen');
  const lease = /lease ([0-9a-f]+) /.exec(await cluster.etcdctl('n1', 'lease', 'grant', '315360000'))?.[1] ?? '';
  await cluster.etcdctl('n1', 'put', `--lease=${lease}`, '/plain/leased', 'for ten years');
}
