import { constants, type Stats } from 'node:fs';
import { open, readdir, stat, type FileHandle } from 'node:fs/promises';
import { join } from 'node:path';
import { Failure, messageOf, systemErrorCode } from '../../../core/base/errors/failure.ts';
import { resolveHostSymlinks } from '../../../core/base/files/host-path.ts';
import { decodeFile } from '../../../core/base/files/text-file.ts';
import { createHash } from 'node:crypto';
import { yamlLimitBytes } from '../../../core/base/files/bounded-yaml.ts';

/** Configuration files, certificates and manifests are a few KiB. Reject anything much larger. */
const defaultFileLimitBytes = 1024 * 1024;
/**
 * Limits the cache size. An inspection needs about a hundred entries, but a search for data may visit any number of
 * paths.
 */
const maxCachedResults = 1_000;
const cacheablePathPattern = /^\/(?:etc|var\/lib\/kubelet)\//;

const cachingCopiesByRoot = new Map<string, HostFilesystem>();

/**
 * The host's file system: at `/host` in the pod, or at `/` for a plain process. Arguments and results are host paths.
 *
 * Symlinks are resolved here, one at a time, relative to the host's root. `/etc/kubernetes/pki -> /data/pki` must lead
 * to `/host/data/pki`, whereas the kernel would use the agent's own `/data`. Not for the magic links in /proc, whose
 * targets aren't real paths.
 */
export class HostFilesystem {
  readonly #root: string;
  #cachedResults: Map<unknown, Promise<unknown>> | undefined;

  constructor(root: string) {
    this.#root = root;
  }

  /**
   * Returns a caching copy of this object, for use in a single inspection. It caches symlinks, configuration files and
   * the results of `once`, so don't use it to poll for changes. Callers in the same turn of the event loop get the same
   * copy.
   */
  cached(): HostFilesystem {
    if (this.#cachedResults !== undefined) return this;
    const sharedCopy = cachingCopiesByRoot.get(this.#root);
    if (sharedCopy !== undefined) return sharedCopy;
    const copy = new HostFilesystem(this.#root);
    copy.#cachedResults = new Map();
    cachingCopiesByRoot.set(this.#root, copy);
    setImmediate(() => cachingCopiesByRoot.delete(this.#root));
    return copy;
  }

  get isCached(): boolean {
    return this.#cachedResults !== undefined;
  }

  /** Calls `read`. On a copy made by `cached`, later calls with the same key reuse the result. */
  once<Result>(read: (root: HostFilesystem) => Promise<Result>, key: unknown = read): Promise<Result> {
    const result = (this.#cachedResults?.get(key) as Promise<Result> | undefined) ?? read(this);
    if ((this.#cachedResults?.size ?? 0) < maxCachedResults) this.#cachedResults?.set(key, result);
    return result;
  }

  /**
   * The host path with symlinks resolved. A path that does not exist resolves to itself.
   * @throws {Failure} `host-path-loop` after 40 links; `host-file-unreadable`.
   */
  canonical(hostPath: string): Promise<string> {
    return this.once(() => resolveHostSymlinks(this.#root, hostPath), `link ${hostPath}`);
  }

  /**
   * The path at which this process can open the file. Don't use this path in messages.
   * @throws any error from `canonical`.
   */
  async localPath(hostPath: string): Promise<string> {
    return join(this.#root, await this.canonical(hostPath));
  }

  /** Whether this process sees the host's file system at `/`. */
  get isOwn(): boolean {
    return this.#root === '/';
  }

  /** Follows symlinks, and is never cached. @throws the system's error, or any error from `canonical`. */
  stat(hostPath: string): Promise<Stats> {
    return this.#withResolvedPath(hostPath, (path) => stat(path));
  }

  /** Reads a whole regular file, up to the limit. @throws {Failure} `host-file-missing`, `host-file-unreadable`, `host-file-too-large`, `host-path-loop`. */
  readFile(hostPath: string, limitBytes: number = defaultFileLimitBytes): Promise<Buffer> {
    const read = () => this.#read(hostPath, limitBytes);
    return cacheablePathPattern.test(hostPath) ? this.once(read, `${limitBytes} ${hostPath}`) : read();
  }

  async #read(hostPath: string, limitBytes: number): Promise<Buffer> {
    try {
      await using file = await this.#open(hostPath);
      const stats = await file.stat();
      if (!stats.isFile()) throw new NotAFileFailure(hostPath);
      // Files in /proc and /sys report a size of 0, so count the bytes actually read.
      const readBuffer = Buffer.alloc(Math.min(Math.max(stats.size, 4096), limitBytes) + 1);
      const chunks: Buffer[] = [];
      for (let totalBytes = 0; ;) {
        const { bytesRead } = await file.read(readBuffer, 0, readBuffer.length, null);
        if (bytesRead === 0) return Buffer.concat(chunks);
        totalBytes += bytesRead;
        if (totalBytes > limitBytes) {
          const why = `it is larger than ${limitBytes} bytes`;
          throw new Failure({ reason: 'host-file-too-large', what: `cannot read ${hostPath}`, why });
        }
        chunks.push(Buffer.from(readBuffer.subarray(0, bytesRead)));
        if (totalBytes === stats.size) return Buffer.concat(chunks);
      }
    } catch (error) {
      throw toReadFailure(hostPath, error);
    }
  }

  #open(hostPath: string): Promise<FileHandle> {
    const flags = constants.O_RDONLY | constants.O_NONBLOCK;
    return this.#withResolvedPath(hostPath, (path, isResolved) =>
      open(path, isResolved ? flags | constants.O_NOFOLLOW : flags),
    );
  }

  async #withResolvedPath<Result>(
    hostPath: string,
    use: (path: string, isResolved: boolean) => Promise<Result>,
  ): Promise<Result> {
    try {
      // If the host's root is our own root, let the kernel resolve the symlinks. That gives the same result in a single
      // call.
      if (this.isOwn && hostPath.startsWith('/')) return await use(hostPath, false);
    } catch (error) {
      if (systemErrorCode(error) !== 'ELOOP') throw error;
    }
    return await use(await this.localPath(hostPath), true);
  }

  /**
   * Reads up to `count` bytes from the start of a file of any size.
   * @throws {Failure} `host-file-missing`, `host-file-unreadable`, `host-path-loop`.
   */
  async firstBytes(hostPath: string, count: number): Promise<Buffer> {
    try {
      await using file = await open(await this.localPath(hostPath), constants.O_RDONLY | constants.O_NONBLOCK);
      const { buffer, bytesRead } = await file.read(Buffer.alloc(count), 0, count, 0);
      return buffer.subarray(0, bytesRead);
    } catch (error) {
      throw toReadFailure(hostPath, error);
    }
  }

  async readText(hostPath: string, limitBytes?: number): Promise<string> {
    return (await this.readFile(hostPath, limitBytes)).toString('utf8');
  }

  /** Reads a pod manifest or etcd's configuration file as text, in any encoding that the kubelet and etcd accept. */
  async readYaml(hostPath: string, limitBytes?: number): Promise<string> {
    return decodeFile(await this.readFile(hostPath, limitBytes));
  }

  /** Like `readText`, but returns undefined for a missing file. */
  async readTextIfExists(hostPath: string, limitBytes?: number): Promise<string | undefined> {
    try {
      return await this.readText(hostPath, limitBytes);
    } catch (error) {
      if (error instanceof Failure && error.reason === 'host-file-missing') return undefined;
      throw error;
    }
  }

  /** The names in a folder, sorted; undefined if there is no such folder. @throws {Failure} `host-file-unreadable`, `host-path-loop`. */
  async namesIn(hostFolder: string): Promise<readonly string[] | undefined> {
    try {
      return (await this.#withResolvedPath(hostFolder, (path) => readdir(path))).sort();
    } catch (error) {
      if (systemErrorCode(error) === 'ENOENT') return undefined;
      throw toReadFailure(hostFolder, error);
    }
  }
}

/** A node and its file system. */
export interface HostNode {
  readonly root: HostFilesystem;
  /** The kubelet's name for the node. */
  readonly node: string;
}

function toReadFailure(hostPath: string, error: unknown): Failure {
  if (error instanceof Failure) return error;
  const isMissing = systemErrorCode(error) === 'ENOENT' || systemErrorCode(error) === 'ENOTDIR';
  return new Failure({
    reason: isMissing ? 'host-file-missing' : 'host-file-unreadable',
    what: `cannot read ${hostPath}`,
    why: isMissing ? 'it does not exist' : messageOf(error),
    cause: error,
  });
}

/** The file's sha256; undefined if the file is missing. */
export async function fileHash(path: string, { root }: { readonly root: HostFilesystem }): Promise<string | undefined> {
  try {
    return createHash('sha256')
      .update(await root.readFile(path, yamlLimitBytes))
      .digest('hex');
  } catch (error) {
    if (error instanceof Failure && error.reason === 'host-file-missing') return undefined;
    throw error;
  }
}

/** The path is a directory, a pipe or a device. */
export class NotAFileFailure extends Failure {
  constructor(hostPath: string) {
    super({ reason: 'host-file-unreadable', what: `cannot read ${hostPath}`, why: 'it is not a file' });
  }
}
