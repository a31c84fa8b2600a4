/** `snapshot restore` as a user without root, with real etcds on what it writes. */
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  watch,
  writeFileSync,
} from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, jest, test } from '@jest/globals';
import { parseManifest } from '../../../core/data/snapshot/manifest.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { initialClusterOf, makeOpenFolder, outputOf, planMembers, runLine, startMembers } from './stage.ts';

jest.setTimeout(90_000);

let [tools, work, cwd] = ['', '', ''];
const ours = (line: string) => runLine(line, { tools: undefined, cwd });
const real = (line: string) => outputOf(line, { tools, cwd });

beforeAll(async () => {
  tools = await directoryOfEtcd('3.5');
  cwd = work = makeOpenFolder('/tmp/ke-restore-');
  await using stack = new AsyncDisposableStack();
  const members = await planMembers(1);
  await startMembers(members, { tools, cwd, flags: [`--initial-cluster=${initialClusterOf(members)}`] }, stack);
  const etcdctl = `etcdctl --endpoints=${members[0]?.clientUrl}`;
  await real(`${etcdctl} put colour needle-blue && ${etcdctl} snapshot save snapshot.db
    for i in $(seq 12); do head -c 1000000 /dev/zero | ${etcdctl} put large$i; done; ${etcdctl} snapshot save large.db
    ${etcdctl} put /registry/namespaces/kube-system {} && ${etcdctl} snapshot save kubernetes.db
    ${etcdctl} put last write`);
  await outputOf(`${etcdctl} snapshot save replaced.db`, { tools: undefined, cwd });
  cpSync(join(work, 'snapshot.db'), join(work, 'replaced.db'));
  const manifest = JSON.parse(readFileSync(join(work, 'replaced.db.json'), 'utf8')) as { time: string };
  writeFileSync(
    join(work, 'stored.db.json'),
    JSON.stringify({ ...manifest, verified: { at: manifest.time, how: 'read-back' } }),
  );
  cpSync(join(work, 'snapshot.db'), join(work, 'stored.db'));
  for (const name of ['altered', 'unsummed']) cpSync(join(work, 'replaced.db.json'), join(work, `${name}-too.db.json`));
  await stack.disposeAsync();
  execFileSync('chmod', ['-R', 'a+rX', work]);
  const bytes = readFileSync(join(work, 'snapshot.db'));
  writeFileSync(join(work, 'unsummed.db'), bytes.subarray(0, -32));
  writeFileSync(join(work, 'ca.crt'), '-----BEGIN CERTIFICATE-----\n');
  writeFileSync(join(work, 'cut.db'), bytes.subarray(0, 3 * 4096));
  writeFileSync(join(work, 'altered.db'), bytes.toString('latin1').replaceAll('needle-blue', 'needle-pink'), 'latin1');
  for (const name of ['altered', 'unsummed']) cpSync(join(work, `${name}.db`), join(work, `${name}-too.db`));
});
beforeEach(() => void (cwd = makeOpenFolder(join(work, 'case-'))));
afterAll(() => rmSync(work, { recursive: true, force: true }));

test('real etcds form one cluster from three restored directories, with the IDs that etcdutl gives', async () => {
  const members = await planMembers(3);
  const flags = `--initial-cluster ${initialClusterOf(members)} --initial-cluster-token etcd-cluster-1 --bump-revision 1000 --mark-compacted`;
  const lines = members.map(
    ({ name, peerUrl }) =>
      `etcdutl snapshot restore ${work}/snapshot.db --data-dir ${name}.etcd --name ${name} --initial-advertise-peer-urls ${peerUrl} ${flags}`,
  );
  const etcdctl = `etcdctl --endpoints=${members.map(({ clientUrl }) => clientUrl).join()}`;
  const restoreAndRun = async (restoringTools: string | undefined) => {
    cwd = makeOpenFolder(join(work, 'cluster-'));
    const said = await outputOf(lines.join(' && '), { tools: restoringTools, cwd });
    await using stack = new AsyncDisposableStack();
    await startMembers(members, { tools, cwd }, stack);
    const status = await real(`${etcdctl} endpoint status -w json`);
    const ids = [...status.matchAll(/"(?:cluster|member)_id":(\d+)/g)].map(([, id = '']) => BigInt(id).toString(16));
    await real(`${etcdctl} put shape round && ${etcdctl} endpoint health`);
    const { kvs } = JSON.parse(await real(`${etcdctl} get '' --prefix -w json`)) as { kvs: unknown[] };
    await expect(real(`${etcdctl} get colour --rev 2`)).rejects.toThrow('has been compacted');
    return { said, ids, kvs };
  };
  const [mine, theirs] = [await restoreAndRun(undefined), await restoreAndRun(tools)];
  expect(mine.ids).toEqual(theirs.ids);
  expect(new Set(mine.ids).size).toBe(4);
  expect(mine.kvs).toEqual(theirs.kvs);
  expect(mine.kvs).toMatchObject([{ mod_revision: 2 }, { mod_revision: 1003 }]);
  expect(mine.said).toContain(`m1.etcd: revision 1002, member m1 (${mine.ids[1]}), cluster ${mine.ids[0]}\n`);
});

test.each([
  ['', 1_000_000_015],
  ['--bump-revision 0', 15],
])('a snapshot of Kubernetes that is restored with "%s" starts at revision %d', async (flag, revision) => {
  expect(await ours(`etcdutl snapshot restore ${work}/kubernetes.db --data-dir data ${flag}`)).toMatchObject({
    code: 0,
  });
  expect(await real('etcdutl snapshot status data/member/snap/db -w json')).toContain(`"revision":${revision},`);
});

test('restores an encrypted increment that is named by its path, with the log in a directory of its own', async () => {
  const released = join(import.meta.dirname, '../../released/data/0.2.0');
  cpSync(join(released, 'sealed-chain-store'), join(cwd, 'store'), { recursive: true });
  execFileSync('chmod', ['-R', 'a+rX', join(cwd, 'store')]);
  const name = readdirSync(join(cwd, 'store')).filter((file) => file.endsWith('.inc.zst.age'))[1] ?? '';
  const { revision } = parseManifest(readFileSync(join(cwd, 'store', `${name}.json`), 'utf8'), name);
  const members = await planMembers(1);
  const [peerUrl, clientUrl] = [members[0]?.peerUrl, members[0]?.clientUrl];
  const flags = `--name m1 --initial-cluster m1=${peerUrl} --initial-advertise-peer-urls ${peerUrl} --wal-dir log`;
  await outputOf(
    `umask 077; echo "$KEY" > key.txt; etcdutl snapshot restore store/${name} --identity key.txt ${flags}`,
    { tools: undefined, cwd, variables: { KEY: readFileSync(join(released, 'key.txt'), 'utf8') } },
  );
  expect(readdirSync(join(cwd, 'm1.etcd/member'))).toEqual(['snap']);
  await using stack = new AsyncDisposableStack();
  await startMembers(members, { tools, cwd, flags: ['--wal-dir=log'] }, stack);
  expect(await real(`etcdctl --endpoints=${clientUrl} endpoint status -w json`)).toContain(`"revision":${revision},`);
});

test('fills an empty directory whose parent is read-only, keeps the data private, and connects to nothing', async () => {
  let connections = 0;
  await using server = createServer((socket) => void (socket.destroy(), (connections += 1)));
  const url = `http://127.0.0.1:${await listenLocally(server)}`;
  const line = `etcdctl --endpoints=${url} --cacert=gone.crt --cert=gone.crt --key=gone.key snapshot restore ${work}/snapshot.db --data-dir lib/etcd`;
  expect(await ours(`mkdir -p lib/etcd; chmod 555 lib; ${line}; code=$?; chmod 755 lib; exit $code`)).toMatchObject({
    code: 0,
    stderr: '',
  });
  expect(connections).toBe(0);
  expect(readdirSync(join(cwd, 'lib/etcd'))).toEqual(['member']);
  expect(['member', 'member/snap/db'].map((path) => statSync(join(cwd, 'lib/etcd', path)).mode & 0o777)).toEqual([
    0o700, 0o600,
  ]);
});

test.each([
  ['altered.db --data-dir new/data', 5, 'is damaged'],
  ['altered-too.db --data-dir new/data', 5, 'is damaged'],
  ['unsummed-too.db --data-dir new/data', 5, 'is damaged'],
  ['ca.crt --data-dir new/data', 5, 'is not an etcd snapshot'],
  ['unsummed.db --data-dir new/data', 5, 'add --skip-hash-check'],
  ['cut.db --data-dir new/data --skip-hash-check', 5, 'is damaged'],
  ['stored.db --data-dir new/data --allow-unsigned', 5, 'stored.db.json describes another snapshot'],
  ['replaced.db.json --data-dir new/data', 5, 'replaced.db instead'],
  ['snapshot.db --data-dir used', 5, 'used is not empty'],
  ['snapshot.db --data-dir new/data --wal-dir used', 5, 'give --wal-dir a new or empty directory'],
  ['snapshot.db --data-dir used/file', 1, 'cannot write the data directory'],
  ['snapshot.db --data-dir new/data --wal-dir new/data/member/log', 2, '--wal-dir cannot be inside'],
  ['snapshot.db', 2, 'kubectl etcd restore '],
])('`snapshot restore %s` fails, and changes nothing', async (words, code, text) => {
  const ran = await ours(`mkdir used; echo mine > used/file; etcdutl snapshot restore ${work}/${words}`);
  expect(ran).toEqual({ code, stdout: '', stderr: expect.stringContaining(text) });
  expect(readdirSync(cwd, { recursive: true }).sort()).toEqual(['used', 'used/file']);
  expect(readFileSync(join(cwd, 'used/file'), 'utf8')).toBe('mine\n');
});

test('a stale manifest is mentioned, and otherwise ignored', async () => {
  const file = `${work}/replaced.db`;
  const stderr = `ignoring the stale ${file}.json, which describes another snapshot\n`;
  const withWarning = async (words: string) => {
    const ran = await ours(`etcdutl snapshot ${words}`);
    expect(ran).toMatchObject({ code: 0, stderr });
    return ran.stdout;
  };
  expect(await withWarning(`restore ${file} --data-dir data`)).toContain('revision 2,');
  expect(JSON.parse(await withWarning(`verify ${file} -o json`))).toMatchObject({ sound: true, manifest: 'absent' });
  expect(JSON.parse(await withWarning(`status ${file} -o json`))).not.toHaveProperty('cluster');
  expect(await ours(`etcdutl snapshot copy ${file} file://$PWD/store`)).toMatchObject({
    code: 5,
    stderr: expect.stringMatching(/stale.*snapshot import/s),
  });
});

test("applies the log of a member's own database", async () => {
  // All writes but the first are only in the log, as after a power cut.
  cpSync(join(work, 'm1.etcd'), join(cwd, 'stale'), { recursive: true });
  cpSync(join(work, 'unsummed.db'), join(cwd, 'stale/member/snap/db'));
  execFileSync('chmod', ['-R', 'a+rX', join(cwd, 'stale')]);
  const ran = await ours(
    'etcdutl snapshot restore stale/member/snap/db --data-dir data --skip-hash-check --bump-revision 0',
  );
  expect(ran).toMatchObject({ code: 0, stdout: expect.stringContaining('revision 16,') });
  expect(await real('etcdutl snapshot status data/member/snap/db -w json')).toContain('"revision":16,');
});

test.each(['unsummed.db', 'altered.db'])('--skip-hash-check accepts %s', async (file) => {
  expect(await ours(`etcdutl snapshot restore ${work}/${file} --data-dir data --skip-hash-check`)).toMatchObject({
    code: 0,
  });
  expect(readFileSync(join(cwd, 'data/member/snap/db'), 'latin1')).toContain('needle-');
});

/** Sends the signal as soon as the restore has begun to write. */
async function restoreUntil(signal: NodeJS.Signals) {
  mkdirSync(join(cwd, 'data'));
  const watcher = watch(join(cwd, 'data'));
  const ran = await runPlugin(['snapshot', 'restore', join(work, 'large.db'), '--data-dir=data', '--wal-dir=new/log'], {
    cwd,
    meanwhile: (child) => watcher.once('change', () => child.kill(signal)),
  });
  watcher.close();
  return ran;
}

test('Ctrl-C leaves nothing behind', async () => {
  expect(await restoreUntil('SIGINT')).toMatchObject({ code: 130 });
  expect(readdirSync(cwd, { recursive: true })).toEqual(['data']);
});

test('a killed restore leaves no member for etcd to start on, and can be repeated', async () => {
  expect(await restoreUntil('SIGKILL')).toMatchObject({ signal: 'SIGKILL' });
  expect(existsSync(join(cwd, 'data/member'))).toBe(false);
  expect(await runPlugin(['snapshot', 'restore', join(work, 'snapshot.db'), '--data-dir=data'], { cwd })).toMatchObject(
    { code: 0 },
  );
  expect(readdirSync(join(cwd, 'data'))).toEqual(['member']);
});
