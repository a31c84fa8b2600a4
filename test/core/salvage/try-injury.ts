import { Database } from '../../../core/bbolt/database.ts';
import { checkPages } from '../../../core/database/check-pages.ts';
import { inMemorySource } from '../../../core/files/source.ts';
import { readKeys, readValue } from '../../../core/keyspace/keyspace.ts';
import { salvage } from '../../../core/salvage/salvage.ts';
import { databaseInjuries, logInjuries, type Files } from './injuries.ts';
import { seeded, type Worked } from './workload.ts';

type Kind = [ofDatabase: string, ofLog: string];
export const kinds = Object.keys(databaseInjuries).flatMap((one) =>
  Object.keys(logInjuries).map((other): Kind => [one, other]),
);

export function filesOf({ database, segments }: Worked): Files {
  return { database: Buffer.from(database), log: Buffer.concat([...segments.values()]) };
}

/**
 * Salvages the files, and returns the report and the snapshot.
 * @param residentBytes the memory limit. The default is so low that even this small member needs the temporary file.
 */
export async function salvaged(
  { segments }: Pick<Worked, 'segments'>,
  { database, log }: Files,
  donors: readonly Buffer[] = [],
  residentBytes = 160 * 1024,
) {
  const remains = {
    name: 'data',
    database: database && inMemorySource('db', database),
    log: { name: 'wal', files: [...segments.keys()], open: () => Promise.resolve(inMemorySource('segment', log)) },
    donors: donors.map((donor) => inMemorySource('backup', donor)),
  };
  using result = await salvage(remains, { residentBytes });
  const snapshot = Buffer.concat(await Array.fromAsync((await result.write()).bytes, (piece) => Buffer.from(piece)));
  return { report: { ...result.report, keys: [...result.inexactKeys()] }, snapshot };
}

/**
 * Damages the files, salvages them, and compares the report with etcd's original data. In the result, `right` counts
 * the keys that have their original value.
 */
export async function tryInjury(worked: Worked, [ofDatabase, ofLog]: Kind, injury: number) {
  const truth = new Map(worked.truth.kvs.map(({ key, value = '', mod_revision: at }) => [atob(key), { at, value }]));
  const random = seeded(injury * 1000 + ofDatabase.length * 31 + ofLog.length);
  const files = filesOf(worked);
  databaseInjuries[ofDatabase]?.(files, random, worked);
  logInjuries[ofLog]?.(files, random, worked);
  const { report, snapshot } = await salvaged(worked, files, [], 1024 ** 3);
  const source = inMemorySource('salvaged', snapshot);
  const pages = await checkPages(source, new AbortController().signal);
  const problems = 'damage' in pages ? [pages.damage] : [];
  const database = await Database.open(source);
  const doubted = new Set(report.keys.map(({ key }) => key));
  const exact = new Set<string>();
  let right = 0;
  for await (const record of readKeys({ database, prefixes: [''] })) {
    const { key, modRevision } = record;
    const isRight = truth.get(key)?.value === (await readValue(database, record)).toString('base64');
    if (isRight) right += 1;
    if (doubted.has(key)) continue;
    exact.add(key);
    if (!isRight || truth.get(key)?.at !== String(modRevision))
      problems.push(`${key} at ${modRevision} is called exact, but etcd had it at ${truth.get(key)?.at}`);
  }
  if (report.counts.exact !== exact.size) problems.push('the report miscounts the exact keys');
  for (const key of report.mayLackOthers ? [] : truth.keys())
    if (!exact.has(key) && !doubted.has(key)) problems.push(`${key} is missing, and the report doesn't say so`);
  if (ofLog === 'whole log' && !report.isExact) problems.push('a whole log should give an exact result');
  return { report, snapshot, problems, right };
}
