/** Neither a salvage nor a restore may pass off an older state as the newest. */
import { afterEach, beforeEach, expect, jest } from '@jest/globals';
import { keyOf, Scene } from '../faults/disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

jest.setTimeout(300_000);
let held: AsyncDisposableStack;

beforeEach(() => void (held = new AsyncDisposableStack()));
afterEach(() => held.disposeAsync());

async function sceneOf(members: number): Promise<Scene> {
  const directory = temporaryFolder();
  const etcdDirectory = await directoryOfEtcd();
  return new Scene(held.use(await startLocalCluster({ directory, etcdDirectory, members, tls: true })), etcdDirectory);
}

testAll("a lagging member's data is not exact, whether the others' logs go further or are gone", async () => {
  const scene = await sceneOf(3);
  await scene.write(40);
  await scene.flushed('n1');
  await scene.powerCut('n1');
  await scene.cluster.untilHealthy('n2', 'n3');
  await scene.write(5, 'n2');
  await scene.powerCut('n2', 'n3');
  await scene.spoil(scene.database('n1'), keyOf(20), 'page');
  expect((await scene.plugin('salvage', '--node', 'n1', '--dry-run')).stdout).toContain(
    'there is newer data on n2, n3 than on n1',
  );
  for (const node of ['n2', 'n3']) await scene.cluster.loseData(node);
  expectCode(await scene.plugin('salvage', '--exact', '--dry-run'), 5);
  expect((await scene.plugin('salvage', '--dry-run')).stdout).toContain('no complete log on n2, n3');
});

testAll('each restore ends above the one before, on a running cluster and on new machines', async () => {
  const scene = await sceneOf(1);
  await scene.write(5);
  await scene.etcdctl('n1', ['snapshot', 'save', scene.path('n1', 'backup.db')]);
  let before = 0;
  for (const isNewMachine of [true, false, true]) {
    if (isNewMachine) {
      await scene.cluster.removeAgents();
      await scene.cluster.loseData('n1');
      await scene.cluster.installAgents();
    }
    done(await scene.plugin('restore', scene.path('n1', 'backup.db'), '--yes', '--cluster-name', 'local'));
    const revision = Number(/"Revision" : (\d+)/.exec(await scene.etcdctl('n1', ['get', '/', '-w', 'fields']))?.[1]);
    expect(revision).toBeGreaterThan(before);
    before = revision;
  }
});
