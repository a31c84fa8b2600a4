/** Restores etcdctl snapshots through an agent that doesn't know the cluster's UID, as more and more files are lost. */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { truncate } from 'node:fs/promises';
import { join } from 'node:path';
import { Scene } from '../faults/disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster } from '../support/local/local-cluster.ts';
import { runAtTerminal } from '../support/local/run-at-terminal.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const caseMs = 120_000;
jest.setTimeout(caseMs);
const stack = new AsyncDisposableStack();
let scene: Scene;

/** Starts a cluster with this UID, and saves its snapshot as `UID.db`. */
async function clusterWith(uid: string, work: string): Promise<Scene> {
  const etcdDirectory = await directoryOfEtcd();
  const cluster = stack.use(await startLocalCluster({ directory: join(work, uid), etcdDirectory, members: 1 }));
  const made = new Scene(cluster, etcdDirectory);
  const namespace = { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'kube-system', uid } };
  await made.etcdctl('n1', ['put', '/registry/namespaces/kube-system', JSON.stringify(namespace)]);
  await made.write(3);
  await made.flushed('n1');
  await made.etcdctl('n1', ['snapshot', 'save', join(work, `${uid}.db`)]);
  await made.powerCut();
  return made;
}

beforeAll(async () => {
  const work = temporaryFolder();
  await clusterWith('theirs', work);
  scene = await clusterWith('ours', work);
}, caseMs);
afterAll(async () => stack.disposeAsync());

test('finds the UID in a database without meta pages, and then in the log alone', async () => {
  await scene.overwrite(scene.database('n1'), 0, Buffer.alloc(8192));
  const refused = expectCode(await scene.plugin('restore', '../theirs.db', '--dry-run'), 5);
  expect(refused.stderr).toMatch(/from another cluster[^]*cluster +local \(kube-system ours\)/);
  await truncate(scene.database('n1'), 100);
  expect(done(await scene.plugin('restore', '../ours.db', '--dry-run')).stdout).toContain(
    "from this cluster: it has the kube-system UID ours, like etcd's files",
  );
});

test('without any files, refuses a script and asks a person', async () => {
  await scene.cluster.loseData('n1');
  const refused = expectCode(await scene.plugin('restore', '../ours.db', '--yes', '--cluster-name', 'local'), 5);
  expect(refused.stderr).toContain('it is unknown whether this snapshot is from this cluster');
  const { environment, directory: cwd } = scene.cluster;
  const types = [{ when: /unknown whether.*\s+Type the name of the cluster/, type: 'local\n' }];
  expect(await runAtTerminal(['restore', '../ours.db'], { environment, cwd, types })).toMatchObject({ code: 0 });
  expect(await scene.etcdctl('n1', ['get', '/registry/namespaces/kube-system'])).toContain('"uid":"ours"');
});
