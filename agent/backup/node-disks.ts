import { stat, statfs } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { presentDefinitions } from '../../core/access/register.ts';
import { exitCode, Failure, systemCode } from '../../core/failure.ts';
import { shell } from '../../core/shell.ts';
import type { Installation } from '../access/installation.ts';
import { reservedBytes } from '../host/fs/disk.ts';
import { Remembered } from '../host/fs/remembered.ts';
import type { HostRoot } from '../host/fs/root.ts';
import { backupFolder } from '../install/places.ts';
import type { NodeEtcd } from '../serve/routes.ts';

export interface NodeDisksParts {
  readonly node: string;
  readonly root: Pick<HostRoot, 'here'>;
  readonly stateDirectory: string;
  readonly etcd: Pick<NodeEtcd, 'find'>;
  readonly installation: Pick<Installation, 'register'>;
}

/**
 * What backups in a directory of this node must not do to the node. A volume that is not mounted leaves an empty directory on the node's own disk: backups
 * would go there, be found whole, and fill the disk that etcd writes to, while everybody believes them elsewhere.
 */
export class NodeDisks {
  readonly #parts: NodeDisksParts;
  /** By their URLs those that were seen on a disk of their own, each with its definitions of then. */
  readonly #mounted: Remembered;

  constructor(parts: NodeDisksParts) {
    this.#parts = parts;
    this.#mounted = new Remembered(join(parts.stateDirectory, backupFolder, 'mounted.json'));
  }

  /**
   * As core/store asks before it writes. Once a directory was seen on another disk than the node's root it has to be on one, until its store is defined anew.
   * @returns how much has to stay free there: where etcd, or the node itself, lives on the same disk, as much as beside a drill.
   * @throws {Failure} `store-not-mounted`; what the system says of the directory.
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

  /** `--overwrite` gives a definition its next version: whoever has said anew where the store is means the directory as it is. */
  #definitionsOf(url: string): string {
    return presentDefinitions(this.#parts.installation.register().stores)
      .filter((each) => each['url'] === url)
      .map(({ name, version }) => `${name} ${version}`)
      .join(', ');
  }

  /** Where nobody can say where its data is, it may be here. */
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

/** The last folder of a store's path is made with its first file. */
async function nearest(directory: string): Promise<string> {
  try {
    await stat(directory);
    return directory;
  } catch (thrown) {
    if (systemCode(thrown) !== 'ENOENT') throw thrown;
    return dirname(directory);
  }
}

function notMounted(url: string, node: string): Failure {
  const directory = url.replace(/^node:\/\//, '');
  return new Failure({
    reason: 'store-not-mounted',
    what: `nothing is mounted at ${url}, so nothing was written`,
    node,
    why: `${directory} used to be on its own disk, and is now on the node's root disk, which backups could fill`,
    next: `mount it: ${shell`findmnt -T ${directory}`} shows what is there; to store them there from now on: ${shell`kubectl etcd store add NAME ${url} --overwrite`}`,
    exit: exitCode.refused,
  });
}
