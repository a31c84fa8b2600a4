/** What depends on the members' version when we stand in for etcdctl. Debian has no etcd after 3.5, so etcd is simulated. */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, beforeEach, expect, test } from '@jest/globals';
import { runAsEtcdTool } from '../../../plugin/commands/etcdctl-program.ts';
import { Etcd } from '../../safeguards/etcd.ts';
import { openScreen } from '../report/screen.ts';

const etcd = new Etcd();
const resources = new AsyncDisposableStack();
beforeAll(() => etcd.start(resources));
beforeEach(() => {
  etcd.reset();
  etcd.changes.length = 0;
  etcd.set('n1 n2 n3', { clusterId: 255 });
});
afterAll(() => resources.disposeAsync());

/** Runs a line, and presses Ctrl-C soon after any warning. */
async function run(line: string, version: string) {
  etcd.version = version;
  const { terminal, written, stderr } = openScreen({ terminals: [], env: {} });
  const interrupt = new AbortController();
  stderr.once('data', () => setTimeout(() => interrupt.abort(), 50));
  const environment = { ETCDCTL_ENDPOINTS: etcd.urls.join() };
  const context = { terminal, resources, environment, signal: interrupt.signal, run: () => Promise.resolve() };
  await runAsEtcdTool('etcdctl', line.split(' '), context);
  await terminal.flush();
  return written;
}

test.each(['get /colour', 'put a b', 'del a', 'alarm list', 'member list', 'endpoint status', 'endpoint hashkv'])(
  '%s -w fields obeys --hex from 3.6 on',
  async (command) => {
    expect((await run(`${command} -w fields --hex`, '3.5.21')).stdout).toContain('"ClusterID" : 255\n');
    expect((await run(`${command} -w fields --hex`, '3.6.5')).stdout).toContain('"ClusterID" : ff\n');
  },
);

test.each([
  ['3.6.5', false],
  ['3.7.1', true],
])('with --hex, the JSON of member list for etcd %s marks a learner: %s', async (version, isMarked) => {
  etcd.set('n3', { isLearner: true });
  const { stdout } = await run('member list -w json --hex', version);
  expect(JSON.parse(stdout)).toMatchObject({ header: { cluster_id: 'ff' }, members: [{ ID: '1' }, {}, { ID: '3' }] });
  expect(stdout.includes('"isLearner":true')).toBe(isMarked);
});

test.each([
  ['3.6.5', 255, 1],
  ['3.7.1', 'ff', '1'],
])('with --hex, the JSON of member remove for etcd %s has the cluster ID %j', async (version, cluster_id, ID) => {
  const { stdout } = await run('member remove 3 -w json --hex', version);
  expect(JSON.parse(stdout)).toMatchObject({
    header: { cluster_id },
    members: expect.arrayContaining([expect.objectContaining({ ID })]),
  });
});

test('del KEY END leaves time to cancel from 3.6 on', async () => {
  expect((await run('del /colour /shapes/square', '3.6.5')).stderr).toMatch(
    /"\/colour" up to "\/shapes\/square".*--range/,
  );
  await sleep(50);
  expect(etcd.changes).toEqual([]);
});

test.each([
  ['del /shapes/r /shapes/s', '3.5.21'],
  ['del /shapes/r /shapes/s --range', '3.6.5'],
  ['del /shapes/r --prefix', '3.6.5'],
])('%s deletes at once on etcd %s', async (line, version) => {
  expect(await run(line, version)).toEqual({ stdout: '1\n', stderr: '' });
  expect(etcd.changes).toEqual(['etcd: Delete /shapes/round']);
});
