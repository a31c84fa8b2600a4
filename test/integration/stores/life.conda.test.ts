/** Plays the life of a backup on every kind of store, with real servers. The S3 rows need MinIO, from conda-forge. */
import { mkdir, statfs, truncate, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { run } from '../../lab/command.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { playLife } from '../../support/life/life.ts';
import { localSetup } from '../../support/life/local-setup.ts';
import { startLocalCluster } from '../../support/local/local-cluster.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { testRows } from '../../support/local/tier.ts';
import {
  azureContainer,
  exampleProgram,
  nodeDirectory,
  openSsh,
  rcloneServer,
  s3Bucket,
  type StartStore,
} from './life-stores.ts';

interface Conditions {
  readonly dataBytes?: number;
  /** How full the node's disk is. By default, the node uses this machine's disk. */
  readonly usedShare?: number;
}

/** 2.5 Mbit/s, made four times as fast, like the product's waits in these tests. */
const slowUplinkBytesPerMs = 4 * 312.5;

testRows<[string, StartStore, Conditions]>({
  usual: [['in an S3 bucket', s3Bucket(), {}]],
  others: [
    ['on OpenSSH', openSsh, {}],
    ['in a directory on the node', nodeDirectory, {}],
    ['in a versioned S3 bucket', s3Bucket({ isVersioned: true }), {}],
    ["on rclone's SFTP server", rcloneServer, {}],
    ['in an Azure container', azureContainer, {}],
    ['in a store program', exampleProgram, {}],
    [
      'behind a slow link, from a disk that is 84 % full',
      s3Bucket({ uplinkBytesPerMs: slowUplinkBytesPerMs }),
      // More than the three parts that are in flight, so that etcd has to wait for the link.
      { dataBytes: 32 * 1024 ** 2, usedShare: 0.84 },
    ],
  ],
})(
  'backups %s work from set-up until after uninstall',
  async (_where, startStore, { usedShare, ...lifeOptions }) => {
    await using cleanup = new AsyncDisposableStack();
    const work = temporaryFolder();
    const directory = join(work, 'c');
    if (usedShare !== undefined) await mountFilledDisk(directory, usedShare, cleanup);
    const store = await startStore(work, cleanup);
    const etcdDirectory = await directoryOfEtcd();
    const cluster = cleanup.use(await startLocalCluster({ directory, etcdDirectory, members: 1, tls: true }));
    await playLife(await localSetup(cluster, store), lifeOptions);
  },
  600_000,
);

/** Mounts a disk of 100 GiB. Its image is sparse, and its ballast is allocated but never written, so it takes no space. */
async function mountFilledDisk(directory: string, usedShare: number, cleanup: AsyncDisposableStack): Promise<void> {
  const image = `${directory}.ext4`;
  await writeFile(image, '');
  await truncate(image, 100 * 1024 ** 3);
  await run(['mkfs.ext4', '-q', '-F', '-m', '0', '-T', 'largefile4', '-O', '^has_journal', image]);
  await mkdir(directory);
  await run(['mount', '-o', 'loop,noinit_itable', image, directory]);
  cleanup.defer(async () => {
    await run(['umount', directory]);
  });
  const { blocks, bsize } = await statfs(directory);
  await run(['fallocate', '-l', String(Math.round(blocks * usedShare) * bsize), join(directory, 'ballast')]);
}
