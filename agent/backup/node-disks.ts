import { stat, statfs } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { activeStoresOrSchedules } from '../../core/access/register.ts';
import { advise, refusalFailure, systemErrorCode, type Failure } from '../../core/failure.ts';
import type { InstallationClient } from '../access/installation.ts';
import { reservedBytes } from '../host/fs/disk.ts';
import { PersistentCache } from '../host/fs/persistent-cache.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { backupRecordsFolder } from './records.ts';

export interface BackupDiskGuardDependencies {
  readonly node: string;
  readonly root: Pick<HostFilesystem, 'here'>;
  readonly stateDirectory: string;
  readonly etcd: Pick<LocalEtcdAccessor, 'find'>;
  readonly installation: Pick<InstallationClient, 'register'>;
}

/**
 * Guards against backups to a local directory harming the node. An unmounted volume leaves an empty directory on the
 * root disk. Backups would land there, pass verification and fill etcd's disk, while everyone believes they are stored
 * elsewhere.
 */
export class BackupDiskGuard {
  readonly #parts: BackupDiskGuardDependencies;
  /**
   * Stores that were seen on a disk other than the root disk. Maps each store's URL to its definitions at that time.
   */
  readonly #mounted: PersistentCache;

  constructor(parts: BackupDiskGuardDependencies) {
    this.#parts = parts;
    this.#mounted = new PersistentCache(join(parts.stateDirectory, backupRecordsFolder, 'mounted.json'));
  }

  /**
   * Checks a store's directory; core/store calls this before writing. A directory that was once on a separate disk is
   * refused if it is now on the root disk, until its store is redefined.
   * @returns the bytes to leave free: the same reserve as for a drill if the disk holds etcd or the root file system,
   * otherwise 0.
   * @throws {Failure} `store-not-mounted`, or file system errors.
   */
  async admit(url: string, directory: string): Promise<number> {
    const { root } = this.#parts;
    const place = await nearest(directory);
    const { dev: device } = await stat(place);
    const { dev: ofRoot } = await stat(await root.here('/'));
    const definitions = this.#definitionsOf(url);
    if (device !== ofRoot) await this.#mounted.set(url, definitions);
    else if ((await this.#mounted.get(url)) === definitions) throw notMounted(url, this.#parts.node);
    else await this.#mounted.forget(url);
    return device === ofRoot || (await this.#isEtcds(device)) ? reservedBytes(await statfs(place)) : 0;
  }

  /**
   * Identifies the store's current definitions. `--overwrite` bumps the version, which we treat as accepting the
   * directory as it is now.
   */
  #definitionsOf(url: string): string {
    return activeStoresOrSchedules(this.#parts.installation.register().stores)
      .filter((each) => each['url'] === url)
      .map(({ name, version }) => `${name} ${version}`)
      .join(', ');
  }

  /** Whether this device holds etcd's data directory. Assumes that it does if the directory can't be found. */
  async #isEtcds(device: number): Promise<boolean> {
    const { etcd, root } = this.#parts;
    try {
      const { dataDir } = (await etcd.find()).etcd;
      return (await stat(await root.here(dataDir))).dev === device;
    } catch {
      return true;
    }
  }
}

/** Returns the directory, or its parent if the store has not created the directory yet. */
async function nearest(directory: string): Promise<string> {
  try {
    await stat(directory);
    return directory;
  } catch (thrown) {
    if (systemErrorCode(thrown) !== 'ENOENT') throw thrown;
    return dirname(directory);
  }
}

function notMounted(url: string, node: string): Failure {
  const directory = url.replace(/^node:\/\//, '');
  return refusalFailure({
    reason: 'store-not-mounted',
    what: `nothing is mounted at ${url}, so nothing was written`,
    node,
    why: `${directory} used to be on its own disk, and is now on the node's root disk, which backups could fill`,
    next: advise`mount the disk again; to see what is mounted there: $ findmnt -T ${directory}; or keep backups on the root disk from now on: $ kubectl etcd store add NAME ${url} --overwrite`,
  });
}
