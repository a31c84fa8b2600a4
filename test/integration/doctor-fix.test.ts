/** The guards and the output of `doctor --fix`, on one member that was killed. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { mkdtempSync, rmSync } from 'node:fs';
import { Scene } from '../disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { startLocalCluster } from '../local/local-cluster.ts';

let scene: Scene;
beforeAll(async () => {
  const [directory, etcdDirectory] = [mkdtempSync('/tmp/kdf-'), await directoryOfEtcd()];
  scene = new Scene(await startLocalCluster({ directory, etcdDirectory, members: 1 }), etcdDirectory);
  await scene.powerCut();
}, 60_000);
afterAll(async () => {
  await scene.cluster.stop();
  rmSync(scene.cluster.directory, { recursive: true, force: true });
});

const confirmed = ['--yes', '--cluster-name', 'local'];
const start = { args: ['member', 'start', 'n1'] };

test.each([
  ['--fix', 5, 'no terminal'],
  ['--fix --yes --cluster-name other', 5, 'the cluster is "local", not "other"'],
  ['--fix --yes', 2, 'must be used together'],
  ['--allow-data-loss', 2, 'need --fix'],
  ['--fix --dead n9', 2, 'n9'],
])(
  'doctor %s exits with %d',
  async (flags, code, words) => {
    const ran = await scene.plugin('doctor', ...flags.split(' '));
    expect({ code: ran.code, stderr: ran.stderr }).toEqual({ code, stderr: expect.stringContaining(words) });
  },
  60_000,
);

test('-o json lists the remedy, and with --fix what ran', async () => {
  const before = await scene.plugin('doctor', '-o', 'json');
  expect(JSON.parse(before.stdout)).toMatchObject({
    findings: expect.arrayContaining([expect.objectContaining({ rule: 'quorum-lost', remedies: [start] })]),
  });
  const fixed = await scene.plugin('doctor', '--fix', '-o', 'json', ...confirmed);
  expect(JSON.parse(fixed.stdout)).toMatchObject({ quorum: { state: 'kept' }, ran: [start] });
}, 60_000);

test('member start refuses a member that answers, and one without data', async () => {
  expect(await scene.plugin(...start.args, ...confirmed)).toMatchObject({
    code: 5,
    stderr: expect.stringContaining('is running'),
  });
  await scene.cluster.loseData('n1');
  const { code, stderr } = await scene.plugin(...start.args, ...confirmed);
  expect({ code, stderr }).toEqual({ code: 5, stderr: expect.stringContaining('its data is not usable') });
}, 60_000);
