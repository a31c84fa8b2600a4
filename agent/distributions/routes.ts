import { createHash } from 'node:crypto';
import { readFile, rm, rmdir, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { advise, refusalFailure, type Failure } from '../../core/failure.ts';
import { readFileWithReusedBuffer } from '../../core/protocol/block-buffers.ts';
import { readBlocks } from '../../core/protocol/block-reader.ts';
import { installerSnapshotPath } from '../../core/protocol/delivery-place.ts';
import {
  parseFileInfoQuery,
  type InstallerNodeSetup,
  type UploadedFileInfo,
} from '../../core/protocol/distributions.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { pathExists, makeFolders, writeDurably } from '../host/fs/durable.ts';
import { receiveFile } from '../host/fs/receive-file.ts';
import { HostFilesystem } from '../host/fs/root.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { inspectDistribution } from './inspect-distribution.ts';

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

// Receives a snapshot into a distribution's directory. The file appears only once it is complete and verified.

/** Records the partial file's path, so that an agent that was killed can delete it on restart. */
const recordIn = (stateDirectory: string) => join(stateDirectory, 'handover-arriving');

interface IncomingSnapshot {
  /** The path as this process sees it. */
  readonly path: string;
  /** The path on the host, for messages. */
  readonly hostPath: string;
  readonly file: UploadedFileInfo;
  readonly bytes: AsyncIterable<Buffer>;
  readonly node: string;
  readonly stateDirectory: string;
}

/**
 * Writes the file with mode 0600, owned by root.
 * @throws {Failure} `file-exists`, `stream-damaged` or stream errors. No file is left behind.
 */
export async function receiveSnapshot({
  path,
  hostPath,
  file,
  bytes,
  node,
  stateDirectory,
}: IncomingSnapshot): Promise<void> {
  const state = await compareFileWithSnapshot(path, file);
  if (state === 'same') {
    // Drain the upload before replying.
    const rest = bytes[Symbol.asyncIterator]();
    while ((await rest.next()).done !== true);
    return;
  }
  if (state === 'other')
    throw refusalFailure({
      reason: 'file-exists',
      what: `a different file already exists at the snapshot's destination: ${hostPath}`,
      node,
      next: advise`move that file away, or rename the snapshot; then run the same command again`,
    });
  const folder = dirname(path);
  const record = recordIn(stateDirectory);
  await writeDurably(record, `${path}.part`);
  try {
    await makeFolders(folder);
    const { sizeBytes, sha256 } = file;
    await receiveFile({ file: basename(path), sizeBytes, sha256 }, bytes, { folder, node }, () => undefined);
  } catch (thrown) {
    await removePart(`${path}.part`);
    throw thrown;
  } finally {
    await rm(record, { force: true });
  }
}

/** Compares the file at `path` with the snapshot. */
async function compareFileWithSnapshot(
  path: string,
  { sizeBytes, sha256 }: UploadedFileInfo,
): Promise<'absent' | 'same' | 'other'> {
  if (!(await pathExists(path))) return 'absent';
  const { size } = await stat(path);
  if (size !== sizeBytes) return 'other';
  const hash = createHash('sha256');
  for await (const piece of readFileWithReusedBuffer(path)) hash.update(piece);
  return hash.digest('hex') === sha256 ? 'same' : 'other';
}

/** Deletes the partial file of an agent that was killed mid-transfer. */
export async function deletePartialFile(stateDirectory: string): Promise<void> {
  const record = recordIn(stateDirectory);
  const part = await readFile(record, 'utf8').catch(() => undefined);
  if (part?.endsWith('.part') === true) await removePart(part);
  await rm(record, { force: true });
}

/** Deletes the partial file, and its directory if that is then empty. */
async function removePart(part: string): Promise<void> {
  await rm(part, { force: true });
  await rmdir(dirname(part)).catch(() => undefined);
}
