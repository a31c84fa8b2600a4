import { expect, test } from '@jest/globals';
import { directoryOfEtcd } from '../../../lab/etcd-packages.ts';
import { expectCode } from '../../../support/local/expect-code.ts';
import { startLocalCluster } from '../../../support/local/local-cluster.ts';
import { runPlugin } from '../../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const directory = temporaryFolder();

test("a list of names isn't passed off as YAML", async () => {
  const argv = ['get', '/a/', '--prefix', '--keys-only', '-o', 'yaml'];
  const ran = await runPlugin(argv, { environment: { PATH: process.env['PATH'], HOME: directory } });
  expect(ran).toMatchObject({ code: 2, stderr: expect.stringContaining('use -o json') });
});

test("another program's JSON is printed unchanged, with its key", async () => {
  await using cluster = await startLocalCluster({ directory, etcdDirectory: await directoryOfEtcd(), members: 1 });
  const value = '{"key":"/other","n":1.0,"x":1e400}';
  cluster.etcdctl('n1', ['put', '/app/settings', value]);
  const ran = await runPlugin(['get', '/app/settings', '-o', 'json'], { environment: cluster.environment });
  expect(JSON.parse(expectCode(ran, 0).stdout)).toMatchObject({ key: '/app/settings', value });
});
