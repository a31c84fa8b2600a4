/** How far a log is, and whether a log is the one of before: cheap enough to be asked every few seconds, while etcd writes it. */
import { skipThroughRecords, type HoppedRecord } from './hop.ts';
import type { WalFolder } from './read-wal.ts';
import { entryIn, hardStateIn, idsIn, recordType, snapshotIn, type LogPosition } from './record.ts';
import { segmentsAmong } from './segments.ts';

/** A record by where it stands and by its checksum, which is that of all before it as well: no other log has the same there. */
export interface LogMark {
  readonly file: string;
  readonly offset: number;
  readonly crc: number;
}

export interface LogGlance {
  readonly memberId: string;
  readonly clusterId: string;
  /** The newest entry, or the raft snapshot that has taken its place; 0 in a log without any. */
  readonly last: LogPosition;
  readonly commit: number;
  readonly mark: LogMark;
}

/** Continues where the last glance ended, or reads the newest segment. @param since of the same log: see `findMark`. @returns undefined without a log. */
export async function readNewEntries(folder: WalFolder, since?: LogGlance): Promise<LogGlance | undefined> {
  const newest = segmentsAmong(folder.files).at(-1);
  if (newest === undefined) return undefined;
  // One that has just been cut has no entry yet: its name says how far the one before it went.
  const before: Partial<LogGlance> & Pick<LogGlance, 'last' | 'commit'> = {
    last: { term: 0, index: Math.max(newest.firstIndex - 1, 0) },
    commit: 0,
  };
  let { memberId, clusterId, last, commit, mark } = since ?? before;
  await using source = await folder.open(newest.file);
  for await (const record of skipThroughRecords(source, mark?.file === newest.file ? mark.offset : 0)) {
    if (record.isLast) break;
    const { type, start, offset, crc } = record;
    if (type === recordType.metadata) ({ memberId, clusterId } = idsIn(start));
    if (type === recordType.entry) last = entryIn(start);
    if (type === recordType.state) commit = hardStateIn(start).commit;
    if (type === recordType.snapshot && snapshotIn(start).index > last.index) last = snapshotIn(start);
    mark = { file: newest.file, offset, crc };
  }
  if (memberId === undefined || clusterId === undefined || mark === undefined) return undefined;
  return { memberId, clusterId, last, commit, mark };
}

/** `purged`: etcd deletes old segments, and the log goes on after it; whether it is the same cannot be told. */
export async function findMark(
  folder: WalFolder,
  { file, offset, crc }: LogMark,
): Promise<'there' | 'missing' | 'purged'> {
  const segments = segmentsAmong(folder.files);
  const [own] = segmentsAmong([file]);
  if (!segments.some((each) => each.file === file))
    return segments.length > 0 && segments.every(({ sequence }) => sequence > (own?.sequence ?? 0))
      ? 'purged'
      : 'missing';
  await using source = await folder.open(file);
  return (await recordAt(source, offset))?.crc === crc ? 'there' : 'missing';
}

async function recordAt(
  source: Parameters<typeof skipThroughRecords>[0],
  offset: number,
): Promise<HoppedRecord | undefined> {
  try {
    return (await skipThroughRecords(source, offset).next()).value ?? undefined;
  } catch {
    // In another log that is the middle of something.
    return undefined;
  }
}

/**
 * Whether a log has a committed entry that there was, and with it all before it. By raft's own rule: of two logs that have an entry of one term in common, all before it is the same;
 * and a leader has one log as long as its term lasts.
 * @returns `unknown` where a raft snapshot of a later term has taken its place; `not-yet` where the log ends before it.
 */
export async function hasEntry(
  folder: WalFolder,
  { term, index }: LogPosition,
): Promise<'yes' | 'no' | 'unknown' | 'not-yet'> {
  let [termThere, isPassed, commit]: [number | undefined, boolean, number] = [undefined, false, 0];
  for await (const record of everyRecord(folder)) {
    if (record.type === recordType.state) commit = hardStateIn(record.start).commit;
    if (record.type !== recordType.entry && record.type !== recordType.snapshot) continue;
    const found = record.type === recordType.entry ? entryIn(record.start) : snapshotIn(record.start);
    if (found.index >= index && found.term === term) return 'yes';
    if (found.index === index) termThere = found.term;
    if (record.type === recordType.snapshot && found.index > index) isPassed = true;
  }
  if (termThere !== undefined && commit >= index) return 'no';
  return isPassed ? 'unknown' : 'not-yet';
}

/** Whether etcd's own tool has made it out of a snapshot: it writes down a raft snapshot of the first term, in which no etcd has lived long enough for one. */
export async function wasRestored(folder: WalFolder): Promise<boolean> {
  const [first] = segmentsAmong(folder.files);
  if (first?.sequence !== 0) return false;
  for await (const { type, start } of everyRecord({ ...folder, files: [first.file] })) {
    if (type !== recordType.snapshot) continue;
    const { term, index } = snapshotIn(start);
    if (index > 0) return term === 1;
  }
  return false;
}

async function* everyRecord(folder: WalFolder): AsyncGenerator<HoppedRecord, void, undefined> {
  for (const { file } of segmentsAmong(folder.files)) {
    await using source = await folder.open(file);
    yield* skipThroughRecords(source);
  }
}
