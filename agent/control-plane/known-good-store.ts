/** Stores the last few sets of files with which each component worked. Only root can read them. */
import { hash } from 'node:crypto';
import { readdir, readFile, rm, stat, utimes } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import * as v from 'valibot';
import { advise, Failure, systemErrorCode } from '../../core/base/errors/failure.ts';
import { previousFileVersion, type PreviousFileVersion } from '../../core/base/protocol/control-plane.ts';
import { SerialQueue } from '../../core/base/async/serial-queue.ts';
import { writeDurably } from '../../core/base/files/durable.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';
import { withLongerStartupProbe } from '../config-files/edit-probe.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { changedLines, undoLines } from './changed-lines.ts';

/** Relative to the state directory. */
export const knownGoodConfigFolder = 'working';
const maxVersions = 3;
/** Serializes writes, because two inspections may store the same content at once. */
const writeQueue = new SerialQueue();

const knownGoodConfigSchema = v.object({
  /** When this version was last seen working. Set only once a newer version has replaced it. */
  workedAt: v.optional(v.string()),
  /** Identifies a unit's executable, so that an upgrade is noticed. */
  program: v.optional(v.string()),
  /** `content` is absent if the file was edited after the component started, and so has never been seen to work. */
  files: v.array(v.object({ path: v.string(), isDefinition: v.boolean(), content: v.optional(previousFileVersion) })),
});
export type KnownGoodConfig = v.InferOutput<typeof knownGoodConfigSchema>;

/**
 * Each component has its own folder. It holds `versions.json`, which lists the versions newest first, and a copy of
 * each file, named by its sha256.
 */
export class KnownGoodConfigStore {
  readonly #folder: string;
  readonly #indexFile: string;

  constructor(stateDirectory: string, component: string) {
    this.#folder = join(stateDirectory, knownGoodConfigFolder, encodeURIComponent(component));
    this.#indexFile = join(this.#folder, 'versions.json');
  }

  async newest(): Promise<(KnownGoodConfig & { readonly workedAt: string }) | undefined> {
    const [version] = await this.#readIndex();
    return version && { ...version, workedAt: (await stat(this.#indexFile)).mtime.toISOString() };
  }

  /** The version before the newest, if the newest was seen working for less than `trialMs`. */
  async beforeTrial(trialMs: number): ReturnType<KnownGoodConfigStore['newest']> {
    const [newest, [, previous, oldest]] = await Promise.all([this.newest(), this.#readIndex()]);
    if (newest === undefined || previous?.workedAt === undefined) return undefined;
    // If the newest version equals the oldest, someone has already reverted the version in between, so don't offer that
    // one.
    if (isDeepStrictEqual(newest.files, oldest?.files)) return undefined;
    const { workedAt } = previous;
    return Date.parse(newest.workedAt) - Date.parse(workedAt) < trialMs ? { ...previous, workedAt } : undefined;
  }

  pathOf(sha256: string): string {
    return join(this.#folder, sha256);
  }

  /** Undefined if the content is missing or damaged. */
  async read(sha256: string): Promise<Buffer | undefined> {
    const bytes = await readFile(this.pathOf(sha256)).catch(() => undefined);
    return bytes !== undefined && hash('sha256', bytes) === sha256 ? bytes : undefined;
  }

  /** Stores a file's content, at least until the next version is saved. @returns its sha256. */
  async storeContent(bytes: Buffer): Promise<string> {
    const sha256 = hash('sha256', bytes);
    await writeQueue.run(async () => {
      if ((await this.read(sha256)) === undefined) await writeDurably(this.pathOf(sha256), bytes);
    });
    return sha256;
  }

  /**
   * Records that this version works now. If it is unchanged, only updates the index's mtime, to avoid an fsync on a
   * disk that etcd may share.
   */
  async save(version: KnownGoodConfig, contents: readonly Buffer[]): Promise<void> {
    for (const bytes of contents) await this.storeContent(bytes);
    const oldVersions = await this.#readIndex();
    if (JSON.stringify(oldVersions[0]) === JSON.stringify(v.parse(knownGoodConfigSchema, version))) {
      await utimes(this.#indexFile, new Date(), new Date());
      return;
    }
    const previous = await this.newest();
    const versions = [version, ...(previous === undefined ? [] : [previous]), ...oldVersions.slice(1)].slice(
      0,
      maxVersions,
    );
    await writeDurably(this.#indexFile, JSON.stringify(versions));
    const usedHashes = new Set(versions.flatMap(({ files }) => files.map(({ content }) => content?.sha256)));
    for (const name of await readdir(this.#folder)) {
      if (!name.endsWith('.json') && !usedHashes.has(name)) await rm(join(this.#folder, name));
    }
  }

  async #readIndex(): Promise<KnownGoodConfig[]> {
    const text = await readFile(this.#indexFile, 'utf8').catch(() => '');
    // No repair depends on these files, so a damaged index counts as empty.
    return tryDecodeJson(v.array(knownGoodConfigSchema), text) ?? [];
  }
}

export interface HostFile {
  readonly path: string;
  readonly bytes: Buffer;
  readonly content: Omit<PreviousFileVersion, 'copy'>;
  /** Unlike `writtenMs`, this also advances when the file is moved. */
  readonly changedMs: number;
  readonly writtenMs: number;
}

/** Undefined if the file doesn't exist. @throws {Failure} if it can't be read. */
export async function readHostFile(path: string, root: HostFilesystem): Promise<HostFile | undefined> {
  try {
    const bytes = await root.readFile(path);
    // Read the times last, so that an edit in between makes the file look newer rather than older.
    const { mode, uid, gid, ctimeMs, mtimeMs } = await stat(await root.localPath(path));
    const content = { sha256: hash('sha256', bytes), mode: mode & 0o777, uid, gid };
    return { path, bytes, content, changedMs: ctimeMs, writtenMs: mtimeMs };
  } catch (error) {
    if (systemErrorCode(error) === 'ENOENT' || (error instanceof Failure && error.reason === 'host-file-missing')) {
      return undefined;
    }
    throw error;
  }
}

export async function executableFingerprint(
  program: string | undefined,
  root: HostFilesystem,
): Promise<string | undefined> {
  const stats = program === undefined ? undefined : await stat(await root.localPath(program)).catch(() => undefined);
  return stats && `${stats.size} ${stats.mtime.toISOString()}`;
}

/** @throws {Failure} `cluster-changed` if the content is no longer what was inspected. */
export async function readPreviousFileVersion(
  component: string,
  { sha256, copy }: PreviousFileVersion,
  { root, stateDirectory }: { readonly root: HostFilesystem; readonly stateDirectory: string },
  currentFile?: HostFile,
): Promise<Buffer> {
  const store = new KnownGoodConfigStore(stateDirectory, component);
  const bytes = copy === undefined ? await store.read(sha256) : (await readHostFile(copy, root))?.bytes;
  if (bytes !== undefined && hash('sha256', bytes) === sha256) return bytes;
  // Recreate the edit, in case it was proposed by a temporary agent whose store is gone: one line from the copy, or a
  // longer startup probe. The hash proves that the result is the same text.
  const [copyText, currentText] = [String(bytes ?? ''), String(currentFile?.bytes ?? '')];
  const editedText = [
    ...changedLines(copyText, currentText).added.map((line) => undoLines(copyText, currentText, [line])),
    tryExtendStartupProbe(currentText),
  ].find((text) => text !== undefined && hash('sha256', text) === sha256);
  if (editedText !== undefined) return Buffer.from(editedText);
  throw fileChangedFailure(copy ?? store.pathOf(sha256));
}

export function tryExtendStartupProbe(manifest: string): string | undefined {
  try {
    return withLongerStartupProbe(manifest, 'the manifest');
  } catch {
    // Not a manifest with a startup probe.
    return undefined;
  }
}

export function fileChangedFailure(path: string): Failure {
  return new Failure({
    reason: 'cluster-changed',
    what: `${path} has changed since the plan was made`,
    next: advise`roll this operation back; then diagnose again: $ kubectl etcd doctor`,
  });
}
