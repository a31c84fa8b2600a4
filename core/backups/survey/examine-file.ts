/** Identifies the databases in one file, which may be compressed, encrypted or an archive. */
import type { FileHandle } from 'node:fs/promises';
import { guessFileFormat, formatProbeBytes } from '../../data/database/guess-format.ts';
import { openDatabase } from '../../data/database/open-database.ts';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { Failure, messageOf, systemErrorCode, isOneOf } from '../../base/errors/failure.ts';
import { sourceOfHandle, type RandomAccessSource } from '../../base/files/source.ts';
import { searchClusterOrigin } from '../../data/keyspace/cluster-uid.ts';
import type { BackupVerdict, SurveyedBackup } from '../../base/protocol/found-backups.ts';
import type { Reason } from '../../base/errors/reasons.ts';
import type { DecryptionKeys } from '../seal/unseal.ts';
import { sizeProblems } from '../../data/snapshot/verify.ts';
import { databasesIn, isArchive, looksLikeBbolt } from '../unpack/read-foreign.ts';
import { isCompressedOrEncrypted } from '../unpack/unwrap.ts';
import { identifyDatabase, type IdentifyOptions } from './identify.ts';
import {
  baseName,
  describeDeltasAfter,
  isCompanionFile,
  isDelta,
  isNamedLikeSnapshot,
  isUnfinishedFile,
} from './names.ts';

/** A file that may hold backups: on this machine, on a node or in a store. */
export interface BackupFile {
  readonly metadata: Pick<SurveyedBackup, 'kind' | 'path' | 'sizeBytes' | 'modifiedAt' | 'isOpenToOthers'>;
  /** Set if each read is a round trip over the network. */
  readonly isRemote?: boolean;
  /** Absent if the file can only be streamed. */
  readonly open?: (signal: AbortSignal) => Promise<RandomAccessSource>;
  readonly read: (signal: AbortSignal) => AsyncIterable<Buffer>;
}

/** Opens an unlinked temporary file to unpack one database into. `maxBytes` is the limit on its size. */
export type OpenScratch = () => Promise<{ readonly handle: FileHandle; readonly maxBytes: number } | undefined>;

export interface ExamineOptions extends IdentifyOptions {
  readonly identities: DecryptionKeys;
  readonly openScratch: OpenScratch;
}

type Finding = Pick<SurveyedBackup, 'verdict' | 'identity'>;

/**
 * Identifies an uncompressed database by reading a few pages.
 * @returns an empty list if the file isn't a backup, and undefined if it must be unpacked first.
 */
export async function examineInPlace(file: BackupFile, options: ExamineOptions): Promise<SurveyedBackup[] | undefined> {
  const { metadata } = file;
  const isNamedLikeBackup = isNamedLikeSnapshot(metadata.path) || /back-?up/i.test(baseName(metadata.path));
  if (metadata.kind === 'file' && isUnfinishedFile(metadata.path)) {
    return isNamedLikeBackup ? [{ ...metadata, verdict: unfinishedVerdict }] : [];
  }
  if (file.open === undefined) return undefined;
  try {
    await using source = await file.open(options.signal);
    const firstBytes = await source.read(0, Math.min(formatProbeBytes, source.sizeBytes));
    if (isCompressedOrEncrypted(firstBytes) || isArchive(firstBytes)) return undefined;
    if (metadata.kind === 'data-directory') {
      return (await identifyMemberDatabase(source, options)).map((finding) => ({ ...metadata, ...finding }));
    }
    if (looksLikeBbolt(firstBytes)) {
      return (await identify(source, options)).map((finding) => ({ ...metadata, ...finding }));
    }
    const verdict = isNamedLikeBackup ? verdictOnOtherFormat(metadata.path, firstBytes) : undefined;
    return verdict === undefined ? [] : [{ ...metadata, verdict }];
  } catch (error) {
    return [{ ...metadata, verdict: verdictOnError(error, options.signal) }];
  }
}

/** Unpacks each database in turn. An archive that is cut off still yields the databases before the cut. */
export async function examineByUnpacking(file: BackupFile, options: ExamineOptions): Promise<SurveyedBackup[]> {
  const { metadata } = file;
  const { identities, signal } = options;
  const backups: SurveyedBackup[] = [];
  const deltaPaths: string[] = [];
  let databaseCount = 0;
  const onOtherFile = (entry: string | undefined, firstBytes: Buffer | Failure) => {
    const name = entry ?? metadata.path;
    if (isDelta(name)) deltaPaths.push(name);
    else if (isNamedLikeSnapshot(name) && !isCompanionFile(name)) {
      const verdict =
        firstBytes instanceof Failure ? verdictOnError(firstBytes, signal) : verdictOnOtherFormat(name, firstBytes);
      if (verdict !== undefined) backups.push({ ...metadata, ...omitUndefined({ entry }), verdict });
    }
  };
  try {
    for await (const { entry, bytes, modifiedAt } of databasesIn(file.read(signal), { identities, onOtherFile })) {
      databaseCount += 1;
      const backup = { ...metadata, ...omitUndefined({ entry }), modifiedAt: modifiedAt ?? metadata.modifiedAt };
      try {
        await using source = await unpackToScratch(bytes, options);
        const findings = isUnfinishedFile(entry ?? '')
          ? [{ verdict: unfinishedVerdict }]
          : await identify(source, options);
        backups.push(
          ...findings.map((finding) => ({ ...backup, ...finding, ...(entry && { sizeBytes: source.sizeBytes }) })),
        );
      } catch (error) {
        backups.push({ ...backup, verdict: verdictOnError(error, signal) });
      }
    }
  } catch (error) {
    backups.push({ ...metadata, verdict: verdictOnError(error, signal) });
  }
  return backups.map(({ entry, ...backup }) => ({
    ...backup,
    // If the archive holds only one database, the archive's path is enough to name it.
    ...omitUndefined({ entry: Math.max(databaseCount, backups.length) > 1 ? entry : undefined }),
    ...omitUndefined({ notApplied: entry && describeDeltasAfter(entry, deltaPaths) }),
  }));
}

/** @throws {Failure} `disk-full`; the errors of `bytes`. */
export async function unpackToScratch(
  bytes: AsyncIterable<Buffer>,
  { openScratch, signal }: Pick<ExamineOptions, 'openScratch' | 'signal'>,
): Promise<RandomAccessSource> {
  const noSpaceFailure = () =>
    new Failure({ reason: 'disk-full', what: 'there is too little free space to unpack it' });
  const scratch = await openScratch();
  if (scratch === undefined) throw noSpaceFailure();
  await using cleanup = new AsyncDisposableStack();
  const handle = cleanup.use(scratch.handle);
  let sizeBytes = 0;
  for await (const chunk of bytes) {
    signal.throwIfAborted();
    sizeBytes += chunk.length;
    if (sizeBytes > scratch.maxBytes) throw noSpaceFailure();
    await handle.writeFile(chunk);
  }
  const source = await sourceOfHandle('the unpacked database', handle);
  cleanup.move();
  return source;
}

/** @returns nothing for the bbolt database of another program, such as containerd. */
async function identify(source: RandomAccessSource, options: IdentifyOptions): Promise<Finding[]> {
  const database = await openDatabase(source);
  const [problem] = sizeProblems(database, source);
  if (problem !== undefined) return [{ verdict: { state: 'damaged', why: problem.text } }];
  if ((await database.bucket('key')) === undefined && (await database.bucket('meta')) === undefined) return [];
  const identity = await identifyDatabase(database, options);
  return [{ identity, verdict: { state: 'unverified', why: 'only the chosen backup is verified', isNotChosen: true } }];
}

/**
 * Identifies the database of a data directory. If it is damaged, searches its raw bytes for the cluster's UID, because
 * the data may still be salvaged with the help of the log.
 */
async function identifyMemberDatabase(source: RandomAccessSource, options: IdentifyOptions): Promise<Finding[]> {
  const { signal } = options;
  const findings = await identify(source, options).catch((error: unknown) => [
    { verdict: verdictOnError(error, signal) },
  ]);
  const verdict = findings[0]?.verdict;
  if (verdict?.state !== 'damaged') return findings;
  const origin = await searchClusterOrigin(source, signal);
  return [{ verdict: { ...verdict, ...omitUndefined({ clusterUid: origin?.uid }) } }];
}

export const noTimeText = 'there was no time';
const unfinishedVerdict: BackupVerdict = { state: 'damaged', why: 'it is still being written, or was interrupted' };
const damageReasons: readonly Reason[] = [
  'seal-damaged',
  'archive-damaged',
  'snapshot-damaged',
  'snapshot-altered',
  'not-a-database',
  'import-too-large',
];

/**
 * The verdict on a file that is named like a backup but isn't a database. Undefined if it was never meant to be one,
 * such as a backup script.
 */
function verdictOnOtherFormat(name: string, firstBytes: Buffer): BackupVerdict | undefined {
  if (firstBytes.length === 0) return { state: 'damaged', why: 'it is empty' };
  const format = guessFileFormat(firstBytes);
  if (/\.(gpg|pgp|asc|enc|aes|lz4|7z|Z|zlib)$/.test(name) || /^(encrypted|lz4)/.test(format ?? '')) {
    return { state: 'unverified', why: 'it must first be decrypted or unpacked with another tool' };
  }
  if (/SQLite|program/.test(format ?? '') || (/^(text|JSON)$/.test(format ?? '') && !/\.db\b/.test(name))) {
    return undefined;
  }
  return { state: 'damaged', why: `it is not a database${format === undefined ? '' : `, but looks like ${format}`}` };
}

/**
 * Converts a read error to a verdict. The file counts as unverified unless the error proves damage. Rethrows
 * programming errors.
 */
export function verdictOnError(error: unknown, signal: AbortSignal): BackupVerdict {
  if (signal.aborted) return { state: 'unverified', why: noTimeText };
  if (!(error instanceof Failure) && systemErrorCode(error) === undefined) throw error;
  const reason = error instanceof Failure ? error.reason : undefined;
  if (reason === 'seal-identity-needed') return { state: 'unverified', why: 'it is encrypted, and needs --identity' };
  return { state: isOneOf(reason, ...damageReasons) ? 'damaged' : 'unverified', why: messageOf(error).slice(0, 300) };
}
