/** What a comparison with the real etcdctl can't show: our refusals, failed saves, and how agents treat the link. */
import { mkdirSync, readdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { connect } from 'node:http2';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { readToolVersion } from '../../agent/etcd-tools/tool-version.ts';
import { defragmentWithoutNode } from '../../plugin/operation/without-nodes.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { pluginProgram } from '../support/local/local-cluster.ts';
import { initialClusterOf, makeOpenFolder, outputOf, planMembers, runLine, startMembers } from './etcdctl/stage.ts';

jest.setTimeout(60_000);

const stack = new AsyncDisposableStack();
const cwd = makeOpenFolder('/tmp/ke-stand-in-');
const links = join(cwd, 'links');
const variables = { ETCDCTL_ENDPOINTS: '' };
const options = { tools: links, cwd, variables };
let stopMember: (number: number) => void;

beforeAll(async () => {
  stack.defer(() => rmSync(cwd, { recursive: true }));
  mkdirSync(links);
  for (const name of ['etcdctl', 'etcdutl']) symlinkSync(pluginProgram, join(links, name));
  const members = await planMembers(3);
  const flags = [`--initial-cluster=${initialClusterOf(members)}`];
  const etcds = await startMembers(members, { tools: await directoryOfEtcd('3.5'), cwd, flags }, stack);
  variables.ETCDCTL_ENDPOINTS = members[0]?.clientUrl ?? '';
  const everyMember = `ETCDCTL_ENDPOINTS=${members.map(({ clientUrl }) => clientUrl).join()}`;
  await outputOf(`${everyMember} etcdctl move-leader $(etcdctl member list | grep m1 | cut -d, -f1)`, options);
  stopMember = (number) => etcds[number - 1]?.kill('SIGKILL');
});
afterAll(() => stack.disposeAsync());

test.each<[line: string, code: number, message: string]>([
  ['ETCDCTL_API=2 etcdctl get a', 1, 'ETCDCTL_API=2 is not supported'],
  ['etcdutl defrag --data-dir m1.etcd', 1, 'the command "defrag" is not supported'],
  ['etcdctl defrag --data-dir m1.etcd', 1, 'the flag --data-dir is not supported'],
  ['etcdctl snapshot save /dev/stdout >out.db', 5, '/dev/stdout is not a regular file'],
  [
    'set -- $(etcdctl member list | grep m2 | tr -d ,); ETCDCTL_ENDPOINTS=$5 etcdctl move-leader $1',
    128,
    'no leader endpoint given',
  ],
  ['etcdctl member add m4 --peer-urls=m4:2380', 1, 'invalid peer URLs: m4:2380'],
  ['etcdctl put a b -w protobuf', 4, 'protobuf not supported as output format'],
  [String.raw`etcdctl put a $'\xff'`, 128, 'an argument is not valid UTF-8'],
])('refuses `%s`', async (line, code, message) => {
  expect(await runLine(line, options)).toEqual({
    code,
    stdout: '',
    stderr: expect.stringContaining(`Error: ${message}`),
  });
});

test('`help` shows the help of a command', async () => {
  expect(await outputOf('etcdctl help snapshot save', options)).toContain('etcdctl snapshot save FILE');
});

test("an agent doesn't mistake the link for etcd's tool", async () => {
  expect(await readToolVersion([join(links, 'etcdutl'), 'version'])).toEqual({
    why: expect.stringContaining('link to kubectl-etcd'),
  });
});

test('a listing of several pages is complete', async () => {
  const toBase64 = (number: number) => btoa(`/many/${String(number).padStart(4, '0')}`);
  const keys = Array.from({ length: 2100 }, (_, index) => toBase64(index));
  for (let start = 0; start < keys.length; start += 100) {
    const success = keys.slice(start, start + 100).map((key) => ({ request_put: { key } }));
    await fetch(`${variables.ETCDCTL_ENDPOINTS}/v3/kv/txn`, { method: 'POST', body: JSON.stringify({ success }) });
  }
  expect(JSON.parse(await outputOf('etcdctl get /many --prefix -w json', options))).toEqual({
    header: expect.anything(),
    kvs: keys.map((key) => expect.objectContaining({ key })),
    count: keys.length,
  });
});

test("a save that fails halfway keeps the earlier snapshot, and no save touches the script's own FILE.json", async () => {
  await outputOf(
    'mkdir saved; echo mine >saved/db.json; touch saved/db.part; etcdctl snapshot save saved/db; etcdctl put a b',
    options,
  );
  const earlier = readFileSync(join(cwd, 'saved/db'));
  const { code, stderr } = await runLine('trap "" XFSZ; ulimit -f 8; etcdctl snapshot save saved/db', options);
  expect({ code, stderr }).toEqual({ code: 5, stderr: expect.stringMatching(/saved\/\.db\.\w+\.part/) });
  expect(readdirSync(join(cwd, 'saved'))).toEqual(['db', 'db.json']);
  expect(readFileSync(join(cwd, 'saved/db')).equals(earlier)).toBe(true);
  expect(readFileSync(join(cwd, 'saved/db.json'), 'utf8')).toBe('mine\n');
});

test('a folder is rejected, even if it contains a snapshot', async () => {
  expect(await runLine('etcdutl snapshot restore saved/ --data-dir restored', options)).toMatchObject({ code: 1 });
  await outputOf('etcdutl snapshot restore saved/db --data-dir restored', options);
});

test('an etcd with a name like an ID, with users, and with a client URL that reaches another cluster', async () => {
  await using ownStack = new AsyncDisposableStack();
  const members = (await planMembers(1)).map((member) => ({ ...member, name: 'db2' }));
  const tools = await directoryOfEtcd('3.5');
  const flags = [`--advertise-client-urls=${variables.ETCDCTL_ENDPOINTS}`, '--bcrypt-cost=4'];
  await startMembers(members, { tools, cwd, flags }, ownStack);
  const ours = { ...options, variables: { ETCDCTL_ENDPOINTS: members[0]?.clientUrl ?? '' } };
  expect(await runLine('etcdctl defrag --cluster', ours)).toEqual({
    code: 1,
    stdout: '',
    stderr: expect.stringContaining('those URLs reach cluster'),
  });
  expect((await runLine('etcdctl member remove db2', ours)).stderr).toContain('member not found');

  await outputOf('etcdctl put a b; etcdctl user add root:pw; etcdctl user add app:pw; etcdctl auth enable', {
    ...ours,
    tools,
  });
  const line = `for command in 'member list' 'get a' '--user root get a'; do echo pw | etcdctl $command; echo $?; done; etcdctl --user root member list`;
  expect(await outputOf(line, ours)).toBe(await outputOf(line, { ...ours, tools }));
  const { stderr } = await runLine('export ETCDCTL_USER=app:pw; etcdctl defrag; etcdctl snapshot save no.db', ours);
  expect(stderr).toMatch(/refuses to defragment.*\n.*role root\n[^]*permission denied\n.*role root\n$/);
});

test('a defragmentation checks the cluster after the wait for the compaction', async () => {
  const failure = new Error('no member to spare');
  const context = { node: 'm1', signal: new AbortController().signal, progress: () => undefined };
  const member = { url: variables.ETCDCTL_ENDPOINTS, credentials: {} };
  const verifyAgain = () => Promise.reject(failure);
  await expect(defragmentWithoutNode(member, { ...context, verifyAgain })).rejects.toBe(failure);
});

test("`defrag` gives up if a member that wasn't given stops while it waits for a reader", async () => {
  using reader = new DisposableStack();
  const session = reader.adopt(connect(variables.ETCDCTL_ENDPOINTS), (each) => each.destroy());
  // etcd counts this call as running, because we never finish the request.
  const path = '/etcdserverpb.Maintenance/Snapshot';
  session
    .request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' })
    .on('error', () => undefined);
  const defrag = runLine('etcdctl defrag 2>defrag.log', options);
  await outputOf(`until grep -qs 'waiting to defragment' defrag.log; do sleep 0.1; done`, options);
  stopMember(2);
  expect(await defrag).toMatchObject({ code: 1, stdout: '' });
  expect(readFileSync(join(cwd, 'defrag.log'), 'utf8')).toContain('m2 does not answer');
});

test('`defrag` and `member remove` refuse to risk the quorum while a member is down', async () => {
  stopMember(2);
  const line = 'etcdctl defrag; echo $?; etcdctl member remove $(etcdctl member list | grep m3 | cut -d, -f1); echo $?';
  const { stdout, stderr } = await runLine(
    `while curl -s $ETCDCTL_ENDPOINTS/metrics | grep -c '^etcd_network_active_peers.* 1$' | grep -qx 2; do sleep 0.1; done; ${line}`,
    options,
  );
  expect(stdout).toBe('1\n1\n');
  expect(stderr).toMatch(/Failed to defragment .*quorum.*\n.*start the members[^]*^Error: .*quorum.*; m2: /m);
});

test("`member remove` says that it clears the member's alarm", async () => {
  const id = (await outputOf('etcdctl member list | grep m2 | cut -d, -f1', options)).trim();
  const body = JSON.stringify({ action: 'ACTIVATE', memberID: String(BigInt(`0x${id}`)), alarm: 'NOSPACE' });
  await fetch(`${variables.ETCDCTL_ENDPOINTS}/v3/maintenance/alarm`, { method: 'POST', body });
  const { code, stderr } = await runLine(`etcdctl member remove ${id}`, options);
  expect({ code, stderr }).toEqual({ code: 0, stderr: expect.stringContaining('cleared the NOSPACE alarm of m2') });
});

test('`defrag` works on a member that has lost its quorum', async () => {
  stopMember(3);
  const wait = `until curl -s $ETCDCTL_ENDPOINTS/metrics | grep -x 'etcd_server_has_leader 0'; do sleep 0.1; done`;
  expect(await outputOf(`${wait}; etcdctl defrag`, options)).toContain('Finished defragmenting');
});

test("`snapshot save` writes the data of a member without a quorum, but doesn't pass it off as current", async () => {
  const ran = await runLine('etcdctl snapshot save alone.db; echo $?; ls alone.db', options);
  expect(ran).toMatchObject({
    stdout: expect.stringMatching(/\n3\nalone.db\n$/),
    stderr: expect.stringContaining('could not confirm'),
  });
});
