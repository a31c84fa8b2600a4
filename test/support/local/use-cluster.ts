import { afterAll, beforeAll } from '@jest/globals';
import { join } from 'node:path';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { startLocalCluster, type LocalCluster, type LocalOptions } from './local-cluster.ts';
import { temporaryFolder } from './temporary-folder.ts';

interface Ready {
  readonly cluster: LocalCluster;
  /** A temporary directory. The cluster is in its folder `c`. */
  readonly work: string;
  readonly etcdDirectory: string;
}

/** Gives the cases of a file or block one cluster, and removes it after the last one. */
export function useLocalCluster(
  options: Omit<LocalOptions, 'directory' | 'etcdDirectory'>,
  onReady: (ready: Ready) => unknown,
): void {
  const cleanup = new AsyncDisposableStack();
  beforeAll(async () => {
    const work = temporaryFolder();
    const etcdDirectory = await directoryOfEtcd();
    const cluster = cleanup.use(await startLocalCluster({ ...options, directory: join(work, 'c'), etcdDirectory }));
    await onReady({ cluster, work, etcdDirectory });
  }, 300_000);
  afterAll(() => cleanup.disposeAsync());
}
