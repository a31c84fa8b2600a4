/**
 * Tests `put`, `del`, `get`, `ls`, `usage` and `watch` on the etcd of a real API server that encrypts three resources,
 * each with a different provider.
 */
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { done, expectCode } from '../support/local/expect-code.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { eventually } from '../support/local/until.ts';

jest.setTimeout(180_000);

const encrypted = [
  ['aescbc', 'secrets', 'Secret'],
  ['aesgcm', 'serviceaccounts', 'ServiceAccount'],
  ['secretbox', 'limitranges', 'LimitRange'],
] as const;
const yes = ['--yes', '--cluster-name', 'local'];
let kubernetes: LocalKubernetes;

/**
 * Writes kubeadm's manifests for the agent's node, because the agent finds the encryption configuration through them.
 * @returns the path of the encryption configuration.
 */
async function makeNode(): Promise<string> {
  const { cluster } = kubernetes;
  const { directory } = cluster.member('n1');
  const root = join(directory, 'root');
  for (const folder of ['etc/kubernetes/manifests', 'etc/enc', 'var/lib']) {
    mkdirSync(join(root, folder), { recursive: true });
  }
  symlinkSync(join(directory, 'data'), join(root, 'var/lib/etcd'));
  const writePod = (name: string, path: string, flags: readonly string[]) => {
    const containers = [
      { name, image: `${name}:3.5.16`, command: [name, ...flags], volumeMounts: [{ name, mountPath: path }] },
    ];
    const spec = { containers, hostNetwork: true, volumes: [{ name, hostPath: { path } }] };
    const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name, namespace: 'kube-system' }, spec };
    writeFileSync(join(root, `etc/kubernetes/manifests/${name}.yaml`), JSON.stringify(pod));
  };
  const { command } = JSON.parse(readFileSync(join(directory, 'etcd.json'), 'utf8')) as { command: string[] };
  writePod(
    'etcd',
    '/var/lib/etcd',
    command.slice(1).map((flag) => flag.replace(/^(--data-dir=).*/, '$1/var/lib/etcd')),
  );
  writePod('kube-apiserver', '/etc/enc', ['--encryption-provider-config=/etc/enc/enc.yaml']);
  const resources = encrypted.map(([provider, resource]) => ({
    resources: [resource],
    providers: [{ [provider]: { keys: [{ name: 'k1', secret: randomBytes(32).toString('base64') }] } }],
  }));
  const file = join(root, 'etc/enc/enc.yaml');
  writeFileSync(
    file,
    JSON.stringify({ apiVersion: 'apiserver.config.k8s.io/v1', kind: 'EncryptionConfiguration', resources }),
  );
  await cluster.killAgent('n1');
  await cluster.restartAgent('n1', { KUBECTL_ETCD_PROCESS_DIR: undefined, KUBECTL_ETCD_HOST_ROOT: root });
  return file;
}

beforeAll(async () => {
  kubernetes = await LocalKubernetes.start();
  await kubernetes.startApiServer(`--encryption-provider-config=${await makeNode()}`);
});
afterAll(() => kubernetes[Symbol.asyncDispose]());

const plugin = (...argv: string[]) => kubernetes.plugin(...argv);
const write = (file: string, content: string | Buffer) => writeFileSync(join(kubernetes.directory, file), content);

async function gateway(path: string, request: object): Promise<{ kvs?: { value?: string; lease?: string }[] }> {
  const url = `${kubernetes.cluster.member('n1').clientUrl}/v3/${path}`;
  return (await (await fetch(url, { method: 'POST', body: JSON.stringify(request) })).json()) as object;
}

async function stored(
  key: string | Buffer,
): Promise<{ value: string | undefined; lease: string | undefined } | undefined> {
  const [found] = (await gateway('kv/range', { key: Buffer.from(key).toString('base64') })).kvs ?? [];
  return found && { value: found.value, lease: found.lease };
}

/**
 * Runs a command that changes a key. Returns a function that runs the undo command it printed, as if pasted into a
 * shell.
 */
async function change(...argv: string[]) {
  const [, words = ''] = /To undo it: kubectl etcd (.*)\n$/.exec(done(await plugin(...argv, ...yes)).stdout) ?? [];
  const { environment, directory: cwd } = kubernetes;
  return () => runPlugin(yes, { environment, cwd, through: ['sh', '-c', `"$0" ${words} "$@"`] });
}

describe('put and del', () => {
  test.concurrent('del refuses the owner of an encrypted Secret, however it is selected', async () => {
    await kubernetes.kubectl('create', 'namespace', 'owners');
    await kubernetes.create('owners', { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'db' } });
    const uid = await kubernetes.kubectl('get', 'configmap/db', '-n', 'owners', '-o', 'jsonpath={.metadata.uid}');
    const ownerReferences = [{ apiVersion: 'v1', kind: 'ConfigMap', name: 'db', uid }];
    await kubernetes.create('owners', { apiVersion: 'v1', kind: 'Secret', metadata: { name: 'key', ownerReferences } });
    for (const what of ['cm/db -n owners', 'cm --all -n owners', '/registry/configmaps/own --prefix']) {
      expect(expectCode(await plugin('del', ...what.split(' '), ...yes), 5).stderr).toContain(
        'would delete /registry/secrets/owners/key',
      );
    }
    const plan = done(await plugin('del', 'cm', '--all', '-n', 'owners', '--allow-dangerous', '--dry-run'));
    expect(plan.stdout).toContain('lose their owner: 1 object (secrets: 1)');
    expect(await stored('/registry/configmaps/owners/db')).toBeDefined();
  });

  test.concurrent.each(encrypted)(
    'with %s encryption, the undo restores the stored bytes, and nothing is stored in plain text',
    async (_, resource, kind) => {
      const key = `/registry/${resource}/default/db`;
      await kubernetes.create('default', {
        apiVersion: 'v1',
        kind,
        metadata: { name: 'db', labels: { word: 'hunter2' } },
      });
      const before = await stored(key);
      const plain = await kubernetes.kubectl('get', resource, 'db', '-o', 'json');
      const undoDeletion = await change('del', key);
      expect(await stored(key)).toBeUndefined();
      done(await undoDeletion());
      expect(await stored(key)).toEqual(before);

      write(`${resource}.json`, plain.replace('hunter2', 'changed'));
      expect(expectCode(await plugin('put', key, '--file', `${resource}.json`, ...yes), 5).stderr).toContain(
        'in plain text',
      );
      expect(await stored(key)).toEqual(before);
      const undo = await change('put', key, '--file', `${resource}.json`, '--encrypt');
      await eventually(async () =>
        expect(await kubernetes.kubectl('get', resource, '-A', '--show-labels')).toContain('word=changed'),
      );
      expect(await kubernetes.etcdctl('get', key)).not.toContain('changed');
      done(await undo());
      expect(await stored(key)).toEqual(before);

      // The first release saved the decrypted value under a name like this.
      write(`registry-${resource}-default-db.7.value`, plain);
      await change('put', key, '--file', `registry-${resource}-default-db.7.value`, '--allow-dangerous');
      expect(await kubernetes.etcdctl('get', key)).not.toContain('hunter2');
      expect(await kubernetes.kubectl('get', resource, 'db', '--show-labels')).toContain('word=hunter2');

      write(`${resource}.cut`, Buffer.from(before?.value ?? '', 'base64').subarray(0, -1));
      expect(expectCode(await plugin('put', key, '--file', `${resource}.cut`, ...yes), 5).stderr).toContain(
        'is damaged',
      );
    },
  );

  test.concurrent.each([
    ['has non-UTF-8 bytes', Buffer.from([0x2f, 0xff, 0x00, 0x0a]), Buffer.from([0xff, 0x00, 0xfe])],
    ['is long and contains a quote', Buffer.from(`/it's ${'größe '.repeat(80)}`), Buffer.alloc(0)],
    ['looks like a flag', Buffer.from('--force'), Buffer.from('x')],
    ['looks like an object name', Buffer.from('pods/x'), Buffer.from('x')],
  ])('undoing del restores the key, value and lease if the key %s', async (_, key, value) => {
    const lease = String(randomBytes(8).readBigUInt64BE() >> 1n);
    await gateway('lease/grant', { ID: lease, TTL: 3600 });
    await gateway('kv/put', { key: key.toString('base64'), value: value.toString('base64'), lease });
    const before = await stored(key);
    expect(before?.lease).toBe(lease);
    const undo = await change('del', '--hex', key.toString('hex'));
    expect(await stored(key)).toBeUndefined();
    done(await undo());
    expect(await stored(key)).toEqual(before);
    await gateway('lease/revoke', { ID: lease });
    expect(expectCode(await undo(), 5).stderr).toContain('leave out --lease');
  });

  test.concurrent('put can create any raw key, but not an object given by its short name', async () => {
    for (const key of ['foo', 'foo/bar']) {
      const undo = await change('put', key, 'bar');
      expect(done(await plugin('get', key, '-o', 'raw')).stdout).toBe('bar');
      done(await undo());
      expect(await stored(key)).toBeUndefined();
    }
    expect(expectCode(await plugin('put', 'foo', ...yes), 2).stderr).toContain("put KEY ''");
    await change('put', 'empty', '');
    expect(done(await plugin('get', 'empty', '-o', 'raw')).stdout).toBe('');
    expect(expectCode(await plugin('put', 'cm/missing', 'bar', ...yes), 1).stderr).toContain('give its whole key');
    expect(expectCode(await plugin('put', '/a\ufffd', 'bar', ...yes), 2).stderr).toContain('--hex');
  });

  test.concurrent("put accepts kubectl's output, but rejects a field of the wrong type", async () => {
    await kubernetes.kubectl('create', 'deployment', 'cart', '--image=example.com/cart', '--replicas=3');
    const printed = await kubernetes.kubectl('get', 'deploy/cart', '-o', 'json', '--show-managed-fields');
    write('wrong.json', printed.replace('"replicas": 3', '"replicas": "4"'));
    expect(expectCode(await plugin('put', 'deploy/cart', '--file', 'wrong.json', ...yes), 5).stderr).toContain(
      'spec.replicas is not',
    );
    write('right.json', printed.replace('"replicas": 3', '"replicas": 4'));
    await change('put', 'deploy/cart', '--file', 'right.json');
    await eventually(async () => expect(await kubernetes.kubectl('get', 'deploy', '-A')).toContain('0/4'));
  });
});

describe('reading', () => {
  test.concurrent('usage prints names that are not ASCII', async () => {
    await kubernetes.create('default', {
      apiVersion: 'rbac.authorization.k8s.io/v1',
      kind: 'ClusterRole',
      metadata: { name: 'größe' },
    });
    expect(done(await plugin('usage', '-o', 'json')).stdout).toContain('"name": "größe"');
  });

  test.concurrent('get lists a resource, and ls counts one namespace', async () => {
    await kubernetes.kubectl('create', 'namespace', 'shop');
    await kubernetes.kubectl('create', 'quota', 'in-shop', '-n', 'shop');
    await kubernetes.kubectl('create', 'quota', 'in-default');
    expect(done(await plugin('get', 'quota', '-A')).stdout).toMatch(
      /^NAMESPACE .*\ndefault +in-default .*\nshop +in-shop /,
    );
    expect(done(await plugin('get', 'quota', '-o', 'name')).stdout).toBe('resourcequotas/in-default\n');
    expect(done(await plugin('get', 'namespaces')).stdout).toMatch(/^shop /m);
    expect(JSON.parse(done(await plugin('get', 'quota', '-A', '-o', 'json')).stdout)).toMatchObject({
      items: [{ metadata: { name: 'in-default' } }, { metadata: { name: 'in-shop' } }],
    });
    expect(done(await plugin('ls', '-n', 'shop', '-o', 'name')).stdout).toBe('resourcequotas\n');
    expectCode(await plugin('ls', '/registry/', '-n', 'shop'), 2);
  });

  test.concurrent('watch rejects a misspelled resource, but accepts a valid one that has no objects', async () => {
    expect(expectCode(await plugin('watch', 'podz', '--for', '1s'), 1).stderr).toContain('no resource "podz"');
    expect(done(await plugin('watch', 'pods', '-A', '--for', '1s')).stdout).toMatch(/^0 writes/);
  });

  test.concurrent.each([
    ['a custom resource by its short name', ['wd'], /widgets\/other/],
    ['one namespace', ['-n', 'watched'], /^(.*widgets\/watched\/a .*\n)+$/],
  ])('watch follows %s', async (_, words, expected) => {
    const spec = { group: 'example.com', names: { plural: 'widgets', shortNames: ['wd'] } };
    const etcdPrefix = ['--etcd-prefix', '/second'];
    await kubernetes.etcdctl(
      'put',
      '/second/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com',
      JSON.stringify({ spec }),
    );
    const put = (namespace: string) => kubernetes.etcdctl('put', `/second/example.com/widgets/${namespace}/a`, '{}');
    let writing: Promise<unknown> = Promise.resolve();
    const { stdout } = await runPlugin(['watch', ...words, '--events', ...etcdPrefix], {
      environment: kubernetes.environment,
      meanwhile: (child, output) => {
        writing = eventually(async () => {
          await put('other');
          await put('watched');
          expect(output.stdout).toMatch(/watched[\s\S]*watched/);
          // The two cases run side by side, so two such writes may arrive before any other.
          expect(output.stdout).toMatch(expected);
        }).finally(() => child.kill('SIGINT'));
      },
    });
    await writing;
    expect(stdout).toMatch(expected);
  });
});

test('snapshot diff names the changed fields of an encrypted Secret, but not their values', async () => {
  await kubernetes.kubectl('create', 'secret', 'generic', 'rotated', '--from-literal=a=one', '--from-literal=b=same');
  expectCode(await plugin('snapshot', 'save', 'old.db'), 0);
  await kubernetes.kubectl('patch', 'secret', 'rotated', '-p', '{"stringData":{"a":"two"}}');
  expectCode(await plugin('snapshot', 'save', 'new.db'), 0);
  const diff = async (...others: string[]) =>
    expectCode(await plugin('snapshot', 'diff', 'old.db', ...others, '--kind=secret', '-o=wide'), 0).stdout;
  expect(await diff()).toMatch(/^CHANGE .*\nset back +secrets +default +rotated +data\.a: changed\n$/);
  // Two files are compared without the cluster.
  expect(await diff('new.db')).toMatch(/ rotated +its value is encrypted at rest\n$/);
  const store = 'node:///var/lib/backups';
  const { stdout } = done(await plugin('snapshot', 'import', 'new.db', store, '--no-encryption', '-o', 'name'));
  expect(await diff(`${store}/${basename(stdout.trim())}`, '--allow-unsigned')).toMatch(
    / rotated +data\.a: changed\n$/,
  );
});
