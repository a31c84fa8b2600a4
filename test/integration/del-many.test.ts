/** Deletes a flood of objects from a real etcd. The cases build on each other. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { generateAgeIdentity } from '../../core/backups/seal/new-identity.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { putFile } from '../support/local/put-file.ts';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { deleteRanges } from '../../core/api/member/delete-ranges.ts';
import { createEtcd3Client, type Etcd3 } from '../../core/api/member/etcd3-client.ts';
import { RawEtcd } from '../bench/fill.ts';
import { ProtobufWriter } from '../bench/protobuf-writer.ts';
import { Scene } from '../faults/disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testAll } from '../support/local/tier.ts';
import { base64, callEtcd } from '../support/local/call-etcd.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

let cluster: LocalCluster;
let etcd: Etcd3;
const endpoint = () => ({ url: cluster.member('n1').clientUrl, credentials: {} });
beforeAll(async () => {
  const [directory, etcdDirectory] = [temporaryFolder(), await directoryOfEtcd()];
  cluster = await startLocalCluster({ directory, etcdDirectory, members: 1, quotaBytes: 4_000_000 });
  etcd = await createEtcd3Client(endpoint());
}, 60_000);
afterAll(async () => {
  etcd.close();
  await cluster.stop();
});

const reports = '/registry/example.io/reports/';
const del = (words: string, { environment, directory } = cluster) =>
  runPlugin(`del ${words} --yes --cluster-name local`.split(' '), { environment, cwd: directory });
const keysUnder = async (prefix: string) =>
  (await etcd.getAll().prefix(prefix).keys()).map((key) => key.slice(prefix.length));
const report = (creationTimestamp: string) =>
  JSON.stringify({ apiVersion: 'example.io/v1', kind: 'Report', metadata: { creationTimestamp } });

test('--older-than keeps newer objects, those of unknown age, and other namespaces', async () => {
  for (const name of ['a/1', 'a/3', 'a/5', 'ab/1']) {
    await etcd.put(`${reports}${name}`).value(report('2020-01-01T00:00:00Z'));
  }
  await etcd.put(`${reports}a/2`).value(report(new Date().toISOString()));
  await etcd.put(`${reports}a/4`).value('k8s:enc:aescbc:v1:key1:0123456789abcdef');
  const { code, stdout } = await del('reports -n a --older-than 1d');
  expect(code).toBe(0);
  expect(await keysUnder(reports)).toEqual(['a/2', 'a/4', 'ab/1']);
  const [, saved = ''] = /kubectl etcd restore (\S+)/.exec(stdout) ?? [];
  expect(saved).toContain('/.kube/kubectl-etcd/kept/local/');
  expect(readdirSync(cluster.directory).filter((name) => name.includes('before-del'))).toEqual([]);
  expect((await runPlugin(['snapshot', 'keys', saved], { cwd: cluster.directory })).stdout).toContain(`${reports}a/3`);
}, 60_000);

test('with a key at hand, kept files are encrypted, undo the change, and can be deleted without an agent', async () => {
  const home = join(cluster.directory, 'home-with-key');
  putFile(join(home, '.kube/kubectl-etcd/local.agekey'), (await generateAgeIdentity()).text, { mode: 0o600 });
  const run = (line: string, more = {}) =>
    runPlugin(line.split(' '), {
      environment: { ...cluster.environment, HOME: home, ...more },
      cwd: cluster.directory,
    });
  const yes = '--yes --cluster-name local';
  const value = gzipSync('CANARY');
  await etcd.put('/kept/one').value(value);
  await etcd.put('/kept/two').value('CANARY');
  const [, undo = ''] = /To undo it: kubectl etcd (.*)/.exec(done(await run(`del /kept/one ${yes}`)).stdout) ?? [];
  done(await run(`${undo} ${yes}`));
  expect(await etcd.get('/kept/one').buffer()).toEqual(value);
  const [, saved = ''] = /kubectl etcd restore (\S+)/.exec(done(await run(`del /kept/ --prefix ${yes}`)).stdout) ?? [];
  expect(done(await run(`snapshot keys ${saved} /kept/two --values`)).stdout).toBe('/kept/two\tCANARY\n');
  expect(done(await run(`restore ${saved} --dry-run`)).stdout).toContain(saved);
  const left = () => readdirSync(dirname(saved)).map((name) => name.replace(/^.*?(\.(value|db))/, '$1'));
  expect(left().sort()).toEqual(['.db.zst.age', '.db.zst.age.json', '.value.age']);

  const namesake = join(dirname(saved), '../local@22222222/theirs.db');
  putFile(namesake, 'x');
  const noAgent = { KUBECTL_ETCD_ACCESS: join(home, 'gone.json') };
  putFile(
    noAgent.KUBECTL_ETCD_ACCESS,
    JSON.stringify({ formatVersion: 1, cluster: { name: 'local' }, nodes: [{ name: 'n1', socket: 'gone.sock' }] }),
    { mode: 0o600 },
  );
  const listing = expectCode(await run('kept list -o json', noAgent), 3);
  const { files } = JSON.parse(listing.stdout) as { files: { id: string; what: string }[] };
  expect(files.map(({ what }) => what)).toEqual(['old value', 'snapshot', 'snapshot']);
  expectCode(await run(`kept delete ${files[0]?.id} --yes --cluster-name staging`, noAgent), 5);
  done(await run(`kept delete ${files[0]?.id} ${yes}`, noAgent));
  expect(left()).toHaveLength(2);
  done(await run(`kept delete --all ${yes}`));
  expect([left(), existsSync(namesake)]).toEqual([[], true]);
}, 120_000);

test('refuses a prefix that covers a vital key', async () => {
  await etcd.put('/registry/namespaces/a').value('{}');
  expect(await del('/registry/ --prefix')).toMatchObject({ code: 5, stderr: expect.stringContaining('namespaces/a') });
  expect(await keysUnder(reports)).toHaveLength(3);
});

test('refuses a resource name that matches two CRDs', async () => {
  for (const group of ['one.io', 'two.io']) {
    const spec = { group, names: { plural: 'backups' } };
    const definition = { apiVersion: 'apiextensions.k8s.io/v1', kind: 'CustomResourceDefinition', spec };
    await etcd
      .put(`/registry/apiextensions.k8s.io/customresourcedefinitions/backups.${group}`)
      .value(JSON.stringify(definition));
    await etcd.put(`/registry/${group}/backups/a/b`).value(report('2020-01-01T00:00:00Z'));
  }
  const refused = await del('backups -A');
  for (const group of ['apiextensions.k8s.io', 'two.io']) await etcd.delete().prefix(`/registry/${group}/`);
  expect(refused).toMatchObject({ code: 2, stderr: expect.stringContaining('backups.one.io, backups.two.io') });
  expect(await etcd.delete().prefix('/registry/one.io/')).toMatchObject({ deleted: '1' });
});

test('keeps keys that were written after they were counted', async () => {
  let revision = 0;
  for (const name of 'abde') revision = Number((await etcd.put(`/race/${name}`).value('old')).header.revision);
  for (const name of 'bc') await etcd.put(`/race/${name}`).value('new');
  expect(await deleteRanges(endpoint(), 'n1', { ranges: [{ first: '/race/a', last: '/race/e' }], revision })).toBe(3);
  expect(await keysUnder('/race/')).toEqual(['b', 'c']);
});

test('--reclaim makes a full etcd accept writes again', async () => {
  const flood = async () => {
    for (let name = 0; ; name += 1) await etcd.put(`${reports}flood/${name}`).value('x'.repeat(100_000));
  };
  await expect(flood()).rejects.toThrow('space exceeded');
  expect(await del('reports -A --reclaim')).toMatchObject({ code: 0 });
  await etcd.put('/registry/after').value('x'.repeat(100_000));
  expect(await keysUnder('/registry/')).toEqual(['after', 'namespaces/a']);
}, 60_000);

test('doctor finds an object that cannot be decoded, and its advice removes it', async () => {
  const doctor = async () => (await runPlugin(['doctor'], { environment: cluster.environment })).stdout;
  await etcd.put('/registry/namespaces/kube-system').value('{"apiVersion":"v1","kind":"Namespace"}');
  await etcd.put(`${reports}a/torn`).value(report('2020-01-01T00:00:00Z').slice(0, 30));
  expect(await doctor()).toContain(`kubectl etcd del ${reports}a/torn`);
  expect(await del(`${reports}a/torn`)).toMatchObject({ code: 0 });
  expect(await keysUnder(reports)).toEqual([]);
  expect(await doctor()).not.toContain('cannot read');
}, 60_000);

// etcd 3.4 rejects every transaction above its quota, so the agent has to delete without one.
testAll(
  'above the quota of etcd 3.4, deletes scattered ranges and keeps the newer keys and those in between',
  async () => {
    const [directory, etcdDirectory] = [`${cluster.directory}/old`, await directoryOfEtcd('3.4')];
    await using full = await startLocalCluster({ directory, etcdDirectory, members: 1 });
    const scene = new Scene(full, etcdDirectory);
    const own = { url: full.member('n1').clientUrl, credentials: {} };
    const keys = Array.from({ length: 3_000 }, (_, at) => `/wide/${String(at).padStart(4, '0')}`);
    const newer = ['/wide/0000', '/wide/1501', '/wide/2982'];
    using client = new MemberClient(own);
    for (const some of [keys, newer]) await Promise.all(some.map((key) => client.put(key, 'x', 30_000)));
    await scene.lowerQuota();
    const ranges = keys.flatMap((first, at) => (at % 20 === 0 ? { first, last: keys[at + 2] ?? '' } : []));
    expect(await deleteRanges(own, 'n1', { ranges, revision: 1 + keys.length })).toBe(3 * ranges.length - newer.length);
    const left = (await scene.etcdctl('n1', ['get', '/wide/', '--prefix', '--keys-only'])).trim().split(/\s+/);
    expect(left).toEqual(keys.filter((key, at) => at % 20 > 2 || newer.includes(key)));
  },
  120_000,
);

test("deletes the older half of a flood that is large enough to be listed from the member's file", async () => {
  const [directory, etcdDirectory] = [`${cluster.directory}/large`, await directoryOfEtcd()];
  await using large = await startLocalCluster({ directory, etcdDirectory, members: 1 });
  await writeFlood(large.member('n1').clientUrl, {
    keys: 21_000,
    oldKeys: 10_500,
    signal: AbortSignal.timeout(120_000),
  });
  const range = { key: base64(reports), range_end: base64(`${reports}~`), count_only: true };
  const countLeft = async () =>
    Number((await callEtcd<{ count?: string }>(large.member('n1'), 'kv/range', range)).count ?? 0);
  expect(done(await del('reports -A --older-than 1d', large)).stdout).toMatch(/^Deleted 10500 keys/);
  expect(await countLeft()).toBe(10_500);
  expect(await del('reports -A --older-than 1d', large)).toMatchObject({ code: 1 });
  expect(done(await del(`${reports} --prefix`, large)).stdout).toMatch(/^Deleted 10500 keys/);
  expect(await countLeft()).toBe(0);
}, 180_000);

/**
 * Writes custom resources, of which `oldKeys` are old. Their names are hashes, like generated names, so key order says
 * nothing about age.
 */
async function writeFlood(
  url: string,
  { keys, oldKeys, signal }: { readonly keys: number; readonly oldKeys: number; readonly signal: AbortSignal },
): Promise<void> {
  using etcd = new RawEtcd({ url, credentials: {} });
  const keysAtOnce = 125;
  const body = new ProtobufWriter();
  const now = `${new Date().toISOString().slice(0, -5)}Z`;
  for (let first = 0; first < keys; first += keysAtOnce) {
    signal.throwIfAborted();
    for (let at = first; at < first + keysAtOnce; at += 1) {
      const name = createHash('sha256').update(String(at)).digest('hex').slice(0, 16);
      const metadata = { creationTimestamp: at < oldKeys ? '2020-01-01T00:00:00Z' : now, name, namespace: 'shop' };
      const value = JSON.stringify({ apiVersion: 'example.io/v1', kind: 'Report', metadata, spec: 'x'.repeat(300) });
      const key = `/registry/example.io/reports/shop/${name}`;
      body.message(2, (operation) => operation.message(2, (put) => put.text(1, key).text(2, value)));
    }
    await etcd.call('KV/Txn', body.take());
  }
}
