import { expect, test } from '@jest/globals';
import { findBrokenLinks } from '../../../plugin/cluster/agent-links.ts';
import { connectByAccessFile } from '../../../plugin/connect/agent/access-file.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { startLocalCluster } from '../../support/local/local-cluster.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const directory = temporaryFolder();

test('an agent that has gone down since it answered is not taken for a closed port', async () => {
  const { signal } = new AbortController();
  await using cluster = await startLocalCluster({
    directory,
    etcdDirectory: await directoryOfEtcd(),
    members: 2,
    tls: true,
  });
  const connection = await connectByAccessFile(cluster.socketAccessFile, signal);
  await cluster.killAgent('n2');
  expect(await findBrokenLinks(connection, ['n1', 'n2'], signal)).toEqual([]);
});
