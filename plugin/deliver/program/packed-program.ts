import { createHash } from 'node:crypto';
import { createReadStream, createWriteStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import { tarBlockPadding, tarHeaderOf, writeTar } from '../../../core/files/archive/write-tar.ts';
import { isExecutable } from '../../../core/files/program-files.ts';
import { once } from '../../../core/async/once.ts';
import type { NodeJsBinary, AgentProgram } from './node-program.ts';
import { PeerSource } from './peer-source.ts';

const modifiedAt = new Date(0);
const compressionChunkBytes = 4 * 1024 * 1024;
/** Matches the four threads of Node's thread pool, in which zlib runs. */
const maxParallelChunks = 4;
/** We use gzip because every node has it, and because it can decompress concatenated streams. */
const gzipAsync = promisify(gzip);
/**
 * Favors speed over size, because the user is waiting. `chunkSize` is large because each chunk of output costs a trip
 * to the thread pool.
 */
const fastGzipOptions = { level: 1, memLevel: 9, chunkSize: 1024 * 1024 };
/**
 * The size of each write during an upload. Smaller writes add overhead here and in the API server, while larger writes
 * would delay pings on a slow link.
 */
const uploadChunkBytes = 256 * 1024;

export interface PackedFile {
  readonly sizeBytes: number;
  readonly read: () => AsyncIterable<Buffer>;
}

/** The program for one architecture: a compressed tar with checksums. Packed once, when the first node needs it. */
export class PackedProgram {
  readonly name: string;
  readonly nodeSha256: string;
  /** Hash of the checksum list, which covers every file. */
  readonly listSha256: string;
  readonly #nodeJsBinary: NodeJsBinary;
  readonly #files: readonly { readonly path: string; readonly mode: number; readonly bytes: Buffer }[];
  readonly #getTempDirectory: () => Promise<string>;
  #packedNodeJsPath: Promise<string> | undefined;
  #packedProgramFiles: Promise<Buffer> | undefined;
  #source: PeerSource | undefined;
  #isClosed = false;

  /** @param getTempDirectory returns the path of a temporary directory. */
  constructor(program: AgentProgram, nodeJsBinary: NodeJsBinary, getTempDirectory: () => Promise<string>) {
    this.#getTempDirectory = getTempDirectory;
    const checksums = [...program.files.map(({ name, bytes }) => [sha256(bytes), name]), [nodeJsBinary.sha256, 'node']];
    const listBytes = Buffer.from(checksums.map((line) => `${line.join('  ')}\n`).join(''));
    this.name = program.name;
    this.nodeSha256 = nodeJsBinary.sha256;
    this.listSha256 = sha256(listBytes);
    this.#nodeJsBinary = nodeJsBinary;
    this.#files = [...program.files, { name: 'SHA256SUMS', bytes: listBytes }].map(({ name, bytes }) => ({
      path: name,
      mode: isExecutable(name) ? 0o755 : 0o644,
      bytes,
    }));
  }

  /** Everything except Node.js, for a node that already has it. */
  async rest(): Promise<PackedFile> {
    const archive = await (this.#packedProgramFiles ??= this.#packProgramFiles());
    return { sizeBytes: archive.length, read: () => splitIntoChunks(archive) };
  }

  async all(): Promise<PackedFile> {
    const { sizeBytes } = this.#nodeJsBinary;
    const [tarHeader, padding] = await Promise.all([
      gzipAsync(tarHeaderOf({ path: 'node', mode: 0o755, sizeBytes, modifiedAt })),
      gzipAsync(tarBlockPadding(sizeBytes)),
    ]);
    const [nodeJsPath, programFiles] = await Promise.all([
      (this.#packedNodeJsPath ??= this.#packNodeJs()),
      this.rest(),
    ]);
    const read = async function* () {
      yield tarHeader;
      yield* createReadStream(nodeJsPath, { highWaterMark: uploadChunkBytes }) as AsyncIterable<Buffer>;
      yield padding;
      yield* programFiles.read();
    };
    return {
      sizeBytes: tarHeader.length + (await stat(nodeJsPath)).size + padding.length + programFiles.sizeBytes,
      read,
    };
  }

  /** The hash of the archive that `all` returns. */
  readonly archiveSha256 = once(async () => {
    const hash = createHash('sha256');
    for await (const chunk of (await this.all()).read()) hash.update(chunk);
    return hash.digest('hex');
  });

  /** Makes the caller's node the one that others copy from. Undefined if there already is such a node. */
  claimSource(): PeerSource | undefined {
    if (this.#isClosed || this.#source?.isOpen === true) return undefined;
    return (this.#source = new PeerSource());
  }

  /** See `PeerSource.use`. */
  async copyFromSource(copy: (endpoint: string) => Promise<boolean>): Promise<boolean> {
    // Hash while the source is still receiving its upload.
    await this.archiveSha256();
    return (await this.#source?.use(copy)) ?? false;
  }

  /** Stops sharing, and waits until no temporary file is being written, even after an interruption. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#source?.close();
    await this.#packedNodeJsPath?.catch(() => undefined);
  }

  async #packProgramFiles(): Promise<Buffer> {
    const archive: Buffer[] = [];
    for await (const chunk of writeTar(this.#iterateFiles(), { modifiedAt })) archive.push(chunk);
    return await gzipAsync(Buffer.concat(archive), fastGzipOptions);
  }

  // oxlint-disable-next-line typescript/require-await -- writeTar expects an async iterable
  async *#iterateFiles() {
    yield* this.#files;
  }

  async #packNodeJs(): Promise<string> {
    const { path, isCompressed, sha256 } = this.#nodeJsBinary;
    if (isCompressed) return path;
    const packedPath = join(await this.#getTempDirectory(), `${sha256.slice(0, 12)}.gz`);
    await pipeline(
      createReadStream(path, { highWaterMark: compressionChunkBytes }),
      compressChunks,
      createWriteStream(packedPath),
    );
    return packedPath;
  }
}

/**
 * Compresses chunks in parallel. Needed when the plugin has no precompressed Node.js, which is the case for the npm
 * package and for the copy installed on a node.
 */
async function* compressChunks(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  const jobs: Promise<Buffer>[] = [];
  for await (const chunk of chunks) {
    const job = gzipAsync(chunk, fastGzipOptions);
    job.catch(() => undefined);
    jobs.push(job);
    if (jobs.length >= maxParallelChunks) yield (await jobs.shift()) ?? Buffer.alloc(0);
  }
  for (const job of jobs) yield await job;
}

// oxlint-disable-next-line typescript/require-await -- callers expect an async iterable, as for a file
async function* splitIntoChunks(bytes: Buffer): AsyncGenerator<Buffer> {
  for (let offset = 0; offset < bytes.length; offset += uploadChunkBytes) {
    yield bytes.subarray(offset, offset + uploadChunkBytes);
  }
}

function sha256(bytes: Buffer): string {
  return createHash('sha256').update(bytes).digest('hex');
}
