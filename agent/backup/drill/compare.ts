import { KeyValueParser } from '../../../core/database/key-value.ts';
import { openDatabase } from '../../../core/database/open-database.ts';
import type { KeyBucketSummary } from '../../../core/database/status.ts';
import { Failure } from '../../../core/failure.ts';
import type { RandomAccessSource } from '../../../core/files/source.ts';
import { readSortedKeyRuns, readValue, type KeyRecord } from '../../../core/keyspace/keyspace.ts';
import { checkRestoredCluster, type RestoredClusterCheck } from '../../etcd/check-restored.ts';
import { MemberClient, type MemberEndpoint } from '../../etcd/member-client.ts';

/**
 * Timeout for counting or hashing the keys. Both visit every key, which is slow on a busy node with gigabytes of data.
 */
const scanWithinMs = 300_000;
const answerWithinMs = 10_000;

const next = 'do not rely on this snapshot: save another, and run a drill on the new one';

/** @throws {Failure} `drill-differs`, naming the first difference from the snapshot. */
export function assertRestoredContentMatches(expected: KeyBucketSummary, restored: KeyBucketSummary): void {
  for (const [what, key] of [
    ['revisions', 'revisions'],
    ['keys', 'liveKeys'],
    ['hash of all keys and values', 'hash'],
  ] as const)
    if (expected[key] !== restored[key]) throw differs(what, expected[key], restored[key]);
}

/**
 * Runs a restore's final checks on the drill's etcd.
 * @returns its HashKV.
 * @throws {Failure} `drill-differs`.
 */
export async function verifyRestoredEtcd(
  endpoint: MemberEndpoint,
  expected: Pick<RestoredClusterCheck, 'identity' | 'revisionAtLeast' | 'liveKeys' | 'signal'>,
): Promise<number> {
  const connect = () => new MemberClient(endpoint);
  const { hash } = await checkRestoredCluster({
    ...expected,
    members: expected.identity.members.map(({ name }) => ({ name, connect })),
    connectOwn: connect,
    scanWithinMs,
    fail: (problem) => new Failure({ ...problem, reason: 'drill-differs', next }),
    progress: () => undefined,
  });
  return hash;
}

/** Compares a sample of recently changed objects with the snapshot, byte by byte. @returns how many. @throws {Failure} `drill-differs`. */
export async function verifySampledObjects(
  client: MemberClient,
  source: RandomAccessSource,
  { most, signal }: { readonly most: number; readonly signal: AbortSignal },
): Promise<number> {
  const database = await openDatabase(source);
  const records = await newestRecords({ source, signal });
  const step = Math.max(1, Math.floor(records.length / most));
  const sample = records.filter((_, index) => index % step === 0).slice(0, most);
  for (const record of sample) {
    const wanted = await readValue(database, record);
    const given = valueIn(await client.keyValue(Buffer.from(record.key, 'latin1'), answerWithinMs));
    if (given?.modRevision !== record.modRevision || !wanted.equals(given.value))
      throw differs(
        JSON.stringify(record.key),
        `${wanted.length} bytes of revision ${record.modRevision}`,
        given === undefined ? 'nothing' : `${given.value.length} bytes of revision ${given.modRevision}`,
      );
  }
  return sample.length;
}

/** The newest records, as many as `readSortedKeyRuns` returns in one batch: roughly ten thousand. */
async function newestRecords({
  source,
  signal,
}: {
  readonly source: RandomAccessSource;
  readonly signal: AbortSignal;
}): Promise<readonly KeyRecord[]> {
  const database = await openDatabase(source);
  for await (const run of readSortedKeyRuns({ database, prefixes: [''], signal, runBytes: sampledRunBytes }))
    return [...run.sorted()].filter(({ version }) => version > 0);
  return [];
}

const sampledRunBytes = 1024 * 1024;

function valueIn(keyValue: Buffer | undefined): { readonly modRevision: number; readonly value: Buffer } | undefined {
  const parser = new KeyValueParser();
  if (keyValue === undefined || !parser.parse(keyValue, 0, keyValue.length)) return undefined;
  return { modRevision: parser.modRevision, value: keyValue.subarray(parser.valueStart, parser.valueEnd) };
}

function differs(what: string, wanted: number | string, given: number | string): Failure {
  return new Failure({
    reason: 'drill-differs',
    what: 'the restored data differs from the snapshot',
    why: `${what}: ${wanted} in the snapshot, ${given} in the etcd restored from it`,
    next,
  });
}
