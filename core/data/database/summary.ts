/** Reads a database's basic facts from a few pages. Takes a few milliseconds regardless of its size. */
import * as v from 'valibot';
import type { Bucket } from '../bbolt/bucket.ts';
import { Database } from '../bbolt/database.ts';
import type { Page } from '../bbolt/page.ts';
import { type RandomAccessSource, openFile } from '../../base/files/source.ts';
import { tryDecodeProtobuf, readFields } from '../../base/encoding/protobuf.ts';
import type { RaisedAlarm } from '../../base/protocol/alarm-text.ts';
import { parseRevision } from './revision.ts';

export interface ConfState {
  /** Member ids, hexadecimal. */
  readonly voters: readonly string[];
  readonly learners: readonly string[];
  readonly votersOutgoing: readonly string[];
  readonly learnersNext: readonly string[];
  readonly autoLeave: boolean;
}

export interface StoredMember {
  /** Hexadecimal, as etcdctl prints it. */
  readonly id: string;
  readonly name: string;
  readonly learner: boolean;
  readonly peerUrls: readonly string[];
  readonly clientUrls: readonly string[];
}

export interface SnapshotSummary {
  /**
   * The last revision in the `key` bucket; 0 if it is empty. etcd continues from this or the compacted revision,
   * whichever is higher.
   */
  readonly revision: number;
  /** Undefined if the database was never compacted. */
  readonly compactedRevision: number | undefined;
  /** Above `compactedRevision` while a compaction is under way. */
  readonly scheduledCompactRevision: number | undefined;
  /** The last raft entry applied. */
  readonly consistentIndex: number | undefined;
  /** The raft term of the entry at `consistentIndex`. Stored by etcd 3.5 and later. */
  readonly term: number | undefined;
  /** Raft's membership configuration. Stored by etcd 3.5 and later. */
  readonly confState: ConfState | undefined;
  /** The version of the storage schema. Stored by etcd 3.6 and later. */
  readonly storageVersion: string | undefined;
  /** The version that the cluster runs at (`3.5.0`): the lowest of its members' minor versions. */
  readonly clusterVersion: string | undefined;
  readonly members: readonly StoredMember[];
  readonly removedMembers: readonly string[];
  readonly alarms: readonly RaisedAlarm[];
  readonly authEnabled: boolean;
  /** bbolt's page size. */
  readonly pageBytes: number;
  /** bbolt's tx.Size(): what `etcdutl snapshot status` calls the total size. */
  readonly databaseBytes: number;
}

/** Reads the summary of an etcd database. @throws {Failure} `not-a-database`, `snapshot-damaged`. */
export async function readSummary(source: RandomAccessSource): Promise<SnapshotSummary> {
  return await summarizeDatabase(await Database.open(source));
}

/**
 * Like `readSummary`, for a file. This is safe while etcd is writing, because the read takes milliseconds and bbolt
 * never overwrites the pages of its last commit.
 */
export async function readFileSummary(file: string): Promise<SnapshotSummary> {
  await using source = await openFile(file);
  return await readSummary(source);
}

/** @param lastRevision finds the last revision of the `key` bucket; by default from the tree's last key. */
export async function summarizeDatabase(
  database: Database,
  lastRevision: (keys: Bucket | undefined) => Promise<number> = lastRevisionOf,
): Promise<SnapshotSummary> {
  const meta = await database.bucket('meta');
  const [cluster, auth] = [await database.bucket('cluster'), await database.bucket('auth')];
  const confState = await readBucketValue(meta, 'confState', (value) => decodeJson(confStateRecord, value));
  return {
    revision: await lastRevision(await database.bucket('key')),
    compactedRevision: await readBucketValue(meta, 'finishedCompactRev', decodeMainRevision),
    scheduledCompactRevision: await readBucketValue(meta, 'scheduledCompactRev', decodeMainRevision),
    consistentIndex: await readBucketValue(meta, 'consistent_index', decodeBigEndian),
    term: await readBucketValue(meta, 'term', decodeBigEndian),
    confState,
    storageVersion: await readBucketValue(meta, 'storageVersion', decodeText),
    clusterVersion: await readBucketValue(cluster, 'clusterVersion', decodeText),
    members: (await readMembers(database)).map((member) => withVoterStatus(member, confState)),
    removedMembers: await decodeAll(await database.bucket('members_removed'), (page, index) =>
      page.key(index).toString(),
    ),
    alarms: await decodeAll(await database.bucket('alarm'), decodeAlarm),
    authEnabled: (await readBucketValue(auth, 'authEnabled', (value) => value[0] === 1)) ?? false,
    pageBytes: database.meta.pageBytes,
    databaseBytes: database.sizeBytes,
  };
}

/** The records of the `members` bucket. @throws {CorruptionError} */
export async function readMembers(database: Database): Promise<StoredMember[]> {
  return await decodeAll(await database.bucket('members'), decodeMember);
}

/** The main revision of the last key; 0 if there is none. @throws {CorruptionError} */
export async function lastRevisionOf(keyBucket: Bucket | undefined): Promise<number> {
  const lastPosition = await keyBucket?.last();
  if (lastPosition === undefined) return 0;
  const revision = parseRevision(lastPosition.page.key(lastPosition.first));
  if (revision === undefined) {
    throw lastPosition.page.damageAt(lastPosition.first, 'the last key of the bucket "key" is not a revision');
  }
  return revision.main;
}

async function readBucketValue<T>(
  bucket: Bucket | undefined,
  key: string,
  decode: (value: Buffer) => T | undefined,
): Promise<T | undefined> {
  const position = await bucket?.find(Buffer.from(key));
  if (position === undefined) return undefined;
  const decoded = decode(position.page.value(position.first));
  if (decoded === undefined) {
    throw position.page.damageAt(
      position.first,
      `the value of ${JSON.stringify(key)} in the bucket ${JSON.stringify(bucket?.name)} is invalid`,
    );
  }
  return decoded;
}

async function decodeAll<T>(
  bucket: Bucket | undefined,
  decode: (page: Page, index: number) => T | undefined,
): Promise<T[]> {
  const records: T[] = [];
  if (bucket === undefined) return records;
  for await (const { page, first } of bucket.leaves()) {
    for (let index = first; index < page.count; index++) {
      const decoded = decode(page, index);
      if (decoded === undefined) {
        throw page.damageAt(index, `an entry of the bucket ${JSON.stringify(bucket.name)} is invalid`);
      }
      records.push(decoded);
      if (records.length > maxRecords) {
        throw page.damageAt(index, `the bucket ${JSON.stringify(bucket.name)} has more than ${maxRecords} entries`);
      }
    }
  }
  return records;
}

/**
 * Limits the members, removed members and alarms that are loaded into memory. etcd has only a handful, so a bucket with
 * this many records is damaged.
 */
const maxRecords = 100_000;

function decodeBigEndian(value: Buffer): number | undefined {
  if (value.length !== 8) return undefined;
  const number = Number(value.readBigUInt64BE());
  return Number.isSafeInteger(number) ? number : undefined;
}

function decodeMainRevision(value: Buffer): number | undefined {
  return parseRevision(value)?.main;
}

function decodeText(value: Buffer): string {
  return value.toString('utf8');
}

/** Parses etcd's JSON, whose member IDs are numbers too large for JavaScript: numbers of 15 digits and more are quoted first. */
function parseJsonWithLargeIds(value: Buffer): unknown {
  try {
    return JSON.parse(value.toString('utf8').replace(/(?<=[:[,]\s*)\d{15,20}(?=\s*[,\]}])/g, '"$&"'));
  } catch {
    return undefined;
  }
}

function decodeJson<Schema extends v.GenericSchema>(schema: Schema, value: Buffer): v.InferOutput<Schema> | undefined {
  const result = v.safeParse(schema, parseJsonWithLargeIds(value));
  return result.success ? result.output : undefined;
}

const memberId = v.pipe(
  v.union([v.pipe(v.string(), v.regex(/^\d{1,20}$/)), v.pipe(v.number(), v.safeInteger(), v.minValue(0))]),
  v.transform((id) => BigInt(id).toString(16)),
);
const optionalArray = <Item extends v.GenericSchema>(item: Item) => v.nullish(v.array(item), []);

const confStateRecord = v.pipe(
  v.object({
    voters: optionalArray(memberId),
    learners: optionalArray(memberId),
    voters_outgoing: optionalArray(memberId),
    learners_next: optionalArray(memberId),
    auto_leave: v.optional(v.boolean(), false),
  }),
  v.transform((record): ConfState => ({
    voters: record.voters,
    learners: record.learners,
    votersOutgoing: record.voters_outgoing,
    learnersNext: record.learners_next,
    autoLeave: record.auto_leave,
  })),
);

const memberRecord = v.object({
  id: memberId,
  name: v.optional(v.string(), ''),
  isLearner: v.optional(v.boolean(), false),
  peerURLs: optionalArray(v.string()),
  clientURLs: optionalArray(v.string()),
});

function decodeMember(page: Page, index: number): StoredMember | undefined {
  const record = decodeJson(memberRecord, page.value(index));
  if (record?.id === undefined) return undefined;
  return {
    id: record.id,
    name: record.name,
    learner: record.isLearner,
    peerUrls: record.peerURLs,
    clientUrls: record.clientURLs,
  };
}

/** etcd 3.5.1 to 3.5.19 don't record a promotion in the member's record (etcd#19557), so trust raft's configuration. */
function withVoterStatus(member: StoredMember, confState: ConfState | undefined): StoredMember {
  return confState?.voters.includes(member.id) === true ? { ...member, learner: false } : member;
}

/** etcd stores an alarm as a key without a value: the marshalled AlarmMember. */
function decodeAlarm(page: Page, index: number): RaisedAlarm | undefined {
  const fields = tryDecodeProtobuf(
    () => new Map([...readFields(page.key(index))].map(({ number, value }) => [number, value])),
  );
  if (fields === undefined) return undefined;
  const [memberId, alarm] = [fields.get(1) ?? 0n, fields.get(2) ?? 0n];
  const alarmNames: Record<string, string> = { '1': 'NOSPACE', '2': 'CORRUPT' };
  return { memberId: memberId.toString(16), alarm: alarmNames[alarm.toString()] ?? alarm.toString() };
}
