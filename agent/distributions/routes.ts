import { advise, refusalFailure, type Failure } from '../../core/failure.ts';
import { readBlocks } from '../../core/protocol/block-reader.ts';
import { installerSnapshotPath } from '../../core/protocol/delivery-place.ts';
import { parseFileInfoQuery, type InstallerNodeSetup } from '../../core/protocol/distributions.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { HostFilesystem } from '../host/fs/root.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { inspectDistribution } from './inspect-distribution.ts';
import { receiveSnapshot, deletePartialFile } from './receive.ts';

/** The agent's work on a distribution that manages its own etcd: inspecting the node and receiving a snapshot. */
export class DistributionRestoreService {
  readonly #node: string;
  readonly #root: HostFilesystem;
  readonly #stateDirectory: string;
  readonly #find: () => Promise<DetectedEtcdConfig>;
  readonly #swept: Promise<void>;
  #arriving = false;

  constructor(
    { node, hostRoot, stateDirectory }: Pick<AgentConfiguration, 'node' | 'hostRoot' | 'stateDirectory'>,
    find: () => Promise<DetectedEtcdConfig>,
  ) {
    this.#node = node;
    this.#root = new HostFilesystem(hostRoot);
    this.#stateDirectory = stateDirectory;
    this.#find = find;
    this.#swept = deletePartialFile(stateDirectory);
    // If this cleanup fails, the error is reported when the next snapshot is uploaded.
    this.#swept.catch(() => undefined);
  }

  /** @throws {Failure} `handover-refused` if no distribution manages this node's etcd. */
  async inspect(): Promise<InstallerNodeSetup> {
    const { etcd } = await this.#find();
    if (etcd.managedBy === undefined) throw this.#refused("no installer manages this node's etcd");
    return await inspectDistribution({ installer: etcd.managedBy, etcd }, { root: this.#root, node: this.#node });
  }

  /** Stores a snapshot sent by `encodeFileAsBlocks`. @returns its path on the host. */
  async take(query: URLSearchParams, blocks: AsyncIterable<Buffer>): Promise<string> {
    const file = parseFileInfoQuery(query);
    const { installer, folder } = await this.inspect();
    if (folder === undefined) throw this.#refused('its installer does not use snapshots from this node');
    if (this.#arriving) throw this.#refused('this node is already receiving another snapshot');
    this.#arriving = true;
    try {
      await this.#swept;
      const path = installerSnapshotPath(file.name, { installer, folder });
      await receiveSnapshot({
        file,
        path: await this.#root.here(path),
        hostPath: path,
        node: this.#node,
        stateDirectory: this.#stateDirectory,
        bytes: readBlocks(blocks, { what: 'the snapshot', node: this.#node }),
      });
      return path;
    } finally {
      this.#arriving = false;
    }
  }

  #refused(what: string): Failure {
    return refusalFailure({
      reason: 'handover-refused',
      what,
      node: this.#node,
      next: advise`$ kubectl etcd status -o wide; then run the same command again`,
    });
  }
}
