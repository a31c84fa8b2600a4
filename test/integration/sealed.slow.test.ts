/** Inspects compressed and encrypted snapshots, with real etcd, real agents, the real plugin and real age keys. */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, describe, expect, jest, test } from '@jest/globals';
import { Encrypter, generateIdentity, identityToRecipient } from 'age-encryption';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../core/cluster/access/certificates.ts';
import { encodeBundle, type BundleFile } from '../../core/backups/bundle/bundle.ts';
import { signManifest } from '../../core/backups/seal/sign.ts';
import { serializeManifest, parseManifest } from '../../core/data/snapshot/manifest.ts';
import { recoveryBundleFileName } from '../../core/data/snapshot/store-names.ts';
import type { NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runAtTerminal, type Typed } from '../support/local/run-at-terminal.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { snapshotFilesIn } from '../support/suites/snapshot-files.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

jest.setTimeout(120_000);

let work: string;
let cluster: LocalCluster;
let identity: string;
/** Name of the snapshot in the store ./s. */
let name: string;

const environment = () => ({ ...cluster.environment, TMPDIR: join(work, 'tmp'), HOME: join(work, 'home') });
const plugin = (...argv: string[]) => runPlugin(argv, { environment: environment(), cwd: work });
const put = (key: string) =>
  cluster.etcdctl('n1', [
    'put',
    `/registry/example.com/widgets/default/${key}`,
    JSON.stringify({ apiVersion: 'example.com/v1', kind: 'Widget', metadata: { name: key, namespace: 'default' } }),
  ]);

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  for (const folder of ['tmp', 'home']) mkdirSync(join(work, folder));
  for (const key of ['one', 'two']) put(key);
  identity = await generateIdentity();
  writeFileSync(join(work, 'key.txt'), `${identity}\n`, { mode: 0o600 });
  const saved = await plugin(
    'snapshot',
    'save',
    './s/',
    '--encrypt-to',
    await identityToRecipient(identity),
    '-o',
    'name',
  );
  name = saved.stdout.trim().replace('snapshot/', '');
  expectCode(await plugin('snapshot', 'save', 'plain.db'), 0);
  put('later');
});
// Neither decrypted data nor cached key names may be left behind.
afterEach(() => {
  expect(readdirSync(join(work, 'tmp'))).toEqual([]);
  expect(existsSync(join(work, 'home/.cache/kubectl-etcd/keys'))).toBe(false);
});

test.each([
  ['ls', 'widgets.example.com', '-o', 'json'],
  ['ls'],
  ['get', 'widgets.example.com/two'],
  ['keys', '/registry', '--values'],
  ['usage', '-o', 'json'],
])('snapshot %s prints the same for an encrypted and a plain snapshot', async (command, ...more) => {
  const sealed = await plugin('snapshot', command, `s/${name}`, ...more, '--identity', 'key.txt');
  const plain = await plugin('snapshot', command, 'plain.db', ...more);
  expect(sealed).toMatchObject({ code: 0, stdout: plain.stdout });
  expect(sealed.stdout).toMatch(/widget/i);
  expect(await plugin('snapshot', command, `s/${name}`, ...more)).toMatchObject({
    code: 2,
    stdout: '',
    stderr: expect.stringContaining('--identity FILE') as unknown,
  });
});

test("status shows the same figures for an encrypted snapshot, with the encrypted file's name", async () => {
  const figures = async (...argv: string[]) => {
    const { hash, revision, totalKey, file } = JSON.parse(
      (await plugin('snapshot', 'status', ...argv, '-o', 'json')).stdout,
    ) as Record<string, unknown>;
    return { hash, revision, totalKey, file };
  };
  const plain = await figures('plain.db');
  expect(await figures(`s/${name}`, '--identity', 'key.txt')).toEqual({ ...plain, file: `s/${name}` });
  expect(plain).toMatchObject({ revision: 3 });
});

test.each<[string, () => string[]]>([
  ['an encrypted file', () => [`s/${name}`]],
  ['the newest snapshot in a store', () => ['latest', '--store', './s']],
])('diff of %s shows what a restore would lose', async (_what, given) => {
  const { code, stdout } = await plugin('snapshot', 'diff', ...given(), '--identity', 'key.txt', '-o', 'json');
  expect(code).toBe(0);
  expect(JSON.parse(stdout)).toMatchObject({
    snapshot: { file: expect.stringContaining(name) as unknown, revision: 3 },
    lost: { keys: 1, groups: [{ examples: ['later'] }] },
  });
});

describe('prompts for the key at a terminal without echoing it', () => {
  const asked = /AGE-SECRET-KEY-1\.\.\.; not shown\): $/;
  const at = (types: readonly Typed[], ...argv: string[]) =>
    runAtTerminal(argv, { environment: environment(), cwd: work, types });

  test.each<[string, () => Typed[]]>([
    ['the key itself', () => [{ when: asked, type: `${identity}\r` }]],
    ['the name of a key file', () => [{ when: asked, type: 'key.txt\r' }]],
    [
      'a second attempt after a typo',
      () => [
        { when: asked, type: 'kye.txt\r' },
        { when: asked, type: 'key.txt\r' },
      ],
    ],
    [
      'a key file with a passphrase',
      () => [
        { when: asked, type: 'locked.age\r' },
        { when: /Passphrase of locked.age: $/, type: 'open sesame\r' },
      ],
    ],
  ])('accepts %s', async (_what, types) => {
    const encrypter = new Encrypter();
    encrypter.setPassphrase('open sesame');
    encrypter.setScryptWorkFactor(10);
    writeFileSync(join(work, 'locked.age'), await encrypter.encrypt(`${identity}\n`), { mode: 0o600 });
    const { code, screen } = await at(types(), 'snapshot', 'verify', name, '--store', './s');
    expect({ code, screen }).toMatchObject({ code: 0, screen: expect.stringContaining('is intact and unaltered') });
    expect(screen).not.toMatch(/AGE-SECRET-KEY-1[A-Z0-9]/);
    expect(screen).not.toContain('sesame');
  });

  test('exits 130 on Ctrl-C, and suggests --identity after an empty answer', async () => {
    expect(await at([{ when: asked, type: '\u0003' }], 'snapshot', 'ls', `s/${name}`)).toMatchObject({ code: 130 });
    const { code, screen } = await at([{ when: asked, type: '\r' }], 'snapshot', 'ls', `s/${name}`);
    expect(code).toBe(2);
    expect(screen).toContain('--identity FILE');
  });
});

describe('on the nodes', () => {
  const folder = () => join(work, 'nodes');
  const url = () => `node://${folder()}`;

  test("copy writes to a node's disk, verifies the copy there, and never overwrites", async () => {
    const copy = ['snapshot', 'copy', 'latest', '--store', './s', url(), '--node', 'n2'];
    expect(await plugin(...copy)).toMatchObject({ code: 0, stdout: expect.stringContaining('on n2') as unknown });
    expect(snapshotFilesIn(folder())).toEqual([name, `${name}.json`]);
    expect(readFileSync(join(folder(), name)).equals(readFileSync(join(work, 's', name)))).toBe(true);
    expect(await plugin(...copy)).toMatchObject({ code: 5, stderr: expect.stringContaining('already') as unknown });
    expect(snapshotFilesIn(folder())).toHaveLength(2);
    const verify = ['snapshot', 'verify', 'latest', '--store', url(), '--identity', 'key.txt'];
    expect(await plugin(...verify)).toMatchObject({ code: 0 });
    expect(await plugin(...copy.slice(0, -1), 'n9')).toMatchObject({ code: 2 });
  });

  test("import writes to a node's disk", async () => {
    const ran = await plugin('snapshot', 'import', 'plain.db', `${url()}-imported`, '--no-encryption', '-o', 'json');
    expectCode(ran, 0);
    expect(JSON.parse(ran.stdout)).toMatchObject({ onNode: 'n1', revision: 3 });
    expect(snapshotFilesIn(`${folder()}-imported`)).toHaveLength(2);
  });

  test('drill decrypts on this machine and says so', async () => {
    const drill = ['drill', 'latest', '--store', './s'];
    expect(await plugin(...drill)).toMatchObject({ code: 2, stderr: expect.stringContaining('--identity') as unknown });
    const ran = await plugin(...drill, '--identity', 'key.txt');
    expect(ran).toMatchObject({ code: 0 });
    expect(ran.stdout).toMatch(/restores: revision 3, 2 keys, 2 objects read(.|\n)*opened and checked on this machine/);
    const { stdout } = await plugin('drill', 'plain.db', '--node', 'n3', '-o', 'json');
    expect(JSON.parse(stdout)).toMatchObject({ node: 'n3', from: 'uploaded', revision: 3, keys: 2 });
  });

  test('drill fails for a damaged snapshot and names it', async () => {
    writeFileSync(join(work, 'bad.db'), readFileSync(join(work, 'plain.db')).fill(7, 9000, 9010));
    const ran = await plugin('drill', 'bad.db');
    expect(ran.code).not.toBe(0);
    expect(ran).toMatchObject({ stdout: '', stderr: expect.stringMatching(/bad\.db/) as unknown });
  });
});

describe('a recovery bundle', () => {
  test('can be shown and extracted only with its key', async () => {
    const bundle = 'local.pki.tar.zst.age';
    const path = '/etc/kubernetes/pki/ca.key';
    async function* files(): AsyncGenerator<BundleFile> {
      yield await Promise.resolve({ path, mode: 0o600, bytes: Buffer.from('a private key') });
    }
    const encryptTo = [await identityToRecipient(identity)];
    await writeFile(join(work, bundle), encodeBundle(files(), { encryptTo, at: new Date() }).bytes);
    for (const command of [
      ['show', bundle],
      ['extract', bundle, 'out'],
    ]) {
      expect(await plugin('bundle', ...command)).toMatchObject({ code: 2, stdout: '' });
    }
    const shown = await plugin('bundle', 'show', bundle, '--identity', 'key.txt');
    expect(shown).toMatchObject({ code: 0 });
    expect(shown.stdout).toMatch(/^FILE +SIZE +MODE\n\/etc\/kubernetes\/pki\/ca\.key +13 B +0600\n$/);
    expect(shown.stdout).not.toContain('a private key');
    const extract = ['bundle', 'extract', bundle, 'out', '--identity', 'key.txt'];
    expect(await plugin(...extract)).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/^Extracted 1 files? into out/),
    });
    expect(readFileSync(join(work, 'out', path), 'utf8')).toBe('a private key');
    expect(await plugin(...extract)).toMatchObject({ code: 5, stderr: expect.stringContaining('not an empty') });
    const notOne = await plugin('bundle', 'show', `s/${name}`, '--identity', 'key.txt', '--allow-unsigned');
    expectCode(notOne, 5);
    expect(notOne.stderr).toContain('this is not a kubectl-etcd recovery bundle');
  });

  test("is checked against its snapshot's signed manifest, whether read from a store or by path", async () => {
    const store = join(work, 'with-pki');
    mkdirSync(store);
    const bundle = recoveryBundleFileName(name);
    const sealed = async (content: string) => {
      async function* files(): AsyncGenerator<BundleFile> {
        yield await Promise.resolve({ path: '/etc/ca.crt', mode: 0o600, bytes: Buffer.from(content) });
      }
      const made = encodeBundle(files(), { encryptTo: [await identityToRecipient(identity)], at: new Date() });
      await writeFile(join(store, bundle), made.bytes);
      return made.end().stored;
    };
    const manifest = parseManifest(readFileSync(join(work, 's', `${name}.json`), 'utf8'), name);
    const access = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile;
    const signed = signManifest({ ...manifest, bundle: { name: bundle, ...(await sealed('ours')) } }, access);
    writeFileSync(join(store, name), readFileSync(join(work, 's', name)));
    writeFileSync(join(store, `${name}.json`), serializeManifest(signed));
    const shown = (...given: string[]) => plugin('bundle', 'show', ...given, '--identity', 'key.txt', '-o', 'name');
    const ways = [
      ['latest', '--store', './with-pki'],
      [name, '--store', './with-pki'],
      [`file://${store}/${bundle}`],
      [`with-pki/${bundle}`],
    ];
    for (const given of ways) {
      expect({ given, ...(await shown(...given)) }).toMatchObject({
        given,
        code: 0,
        stdout: 'file//etc/ca.crt\n',
        stderr: expect.not.stringContaining('warning') as unknown,
      });
    }
    expect(await shown('latest', '--store', './s')).toMatchObject({
      code: 5,
      stderr: expect.stringContaining('--with-pki') as unknown,
    });

    const orphan = bundle.replace(/-\d{4}/, '-2000');
    writeFileSync(join(store, orphan), readFileSync(join(store, bundle)));
    expect(await shown(`with-pki/${orphan}`)).toMatchObject({
      code: 5,
      stderr: expect.stringContaining('no manifest') as unknown,
    });
    expect(await shown(`with-pki/${orphan}`, '--allow-unsigned')).toMatchObject({ code: 0 });

    // Anyone who controls the store has the public key, and can encrypt a fake bundle to it.
    await sealed('his');
    for (const given of ways) {
      expect({ given, ...(await shown(...given)) }).toMatchObject({
        given,
        code: 5,
        stdout: '',
        stderr: expect.stringContaining('changed since it was saved') as unknown,
      });
    }

    // A matching fake manifest is rejected too, whether unsigned or signed by another CA.
    const his = { ...manifest, signature: undefined, bundle: { name: bundle, ...(await sealed('his')) } };
    const authority = createCertificateAuthority({ clusterName: 'local' });
    const { key, publicKey } = generatePemKeyPair();
    const { certificate } = issueCertificate({ authority, publicKey, role: 'plugin', name: 'tester@local' });
    for (const [made, why] of [
      [his, 'is not signed'],
      [signManifest(his, { certificate, key }), 'is signed by another installation'],
    ] as const) {
      writeFileSync(join(store, `${name}.json`), serializeManifest(made));
      for (const given of ways.slice(1)) {
        expect({ given, ...(await shown(...given)) }).toMatchObject({
          given,
          code: 5,
          stdout: '',
          stderr: expect.stringContaining(why) as unknown,
        });
      }
    }
  });
});
