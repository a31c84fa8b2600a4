/** Compares the changes that are read from a real etcd's log with the writes that it accepted. */
import { beforeAll, expect, test } from '@jest/globals';
import { join } from 'node:path';
import { inMemorySource } from '../../../../core/base/files/source.ts';
import { readChangesFromWal, type AppliedState } from '../../../../core/data/salvage/log-changes.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { segmentsOf } from '../wal/real-wal.ts';
import { purged } from './injuries.ts';
import { call, coded, seeded, started } from './workload.ts';

const { signal } = new AbortController();
const scratch = temporaryFolder();
/** What etcd accepted, oldest first, as `KEY VALUE REVISION`. Each value is unique. */
const accepted: string[] = [];
let segments: ReadonlyMap<string, Buffer>;
let applied: AppliedState;

/** Writes as Kubernetes does, with conflicts, missing leases, alarms and unconditional puts. Ends under an alarm. */
beforeAll(async () => {
  await using etcd = await started('3.5', scratch, `http://127.0.0.1:${await freePort()}`);
  const random = seeded(7);
  const versions = new Map<string, { readonly now: number; readonly before: number }>();
  let revision = 1;
  const write = async (name: string, text: string | undefined, how: 'usual' | 'stale' | 'no lease' | 'put') => {
    const [key, { now, before }] = [coded(name), versions.get(name) ?? { now: 0, before: 0 }];
    const put = { key, value: coded(text ?? ''), lease: how === 'no lease' ? 5 : 0 };
    const compare = [{ key, target: 'MOD', mod_revision: how === 'stale' && before > 0 ? before : now }];
    const success = [text === undefined ? { request_delete_range: { key } } : { request_put: put }];
    const { header } = await (how === 'put' ? call(etcd, 'kv/put', put) : call(etcd, 'kv/txn', { compare, success }));
    if (Number(header?.revision ?? 0) <= revision) return;
    accepted.push(`${name} ${text ?? 'deleted'} ${++revision}`);
    versions.set(name, { now: text === undefined ? 0 : revision, before: now });
  };
  const alarm = (action: string, type: string) => call(etcd, 'maintenance/alarm', { action, alarm: type, memberID: 1 });
  for (let step = 1; step <= 400; step++) {
    const type = step % 100 < 50 ? 'NOSPACE' : 'CORRUPT';
    if (step % 50 === 30) await alarm('ACTIVATE', type);
    if (step % 50 === 45) await alarm('DEACTIVATE', type);
    if (step % 3 === 0) await write('lease', `renewal-${step}`, 'usual');
    const how = (['stale', 'no lease', 'put'] as const)[random(12)] ?? 'usual';
    await write(`k${random(12)}`, how === 'usual' && random(4) === 0 ? undefined : `v${step}`, how);
  }
  await alarm('ACTIVATE', 'NOSPACE');
  for (let step = 0; step < 30; step++) await write(`k${step % 12}`, step < 24 ? `late-${step}` : undefined, 'usual');
  const index = Number((await call(etcd, 'maintenance/status', {})).raftIndex);
  applied = { index, revision, alarms: [{ memberId: '1', alarm: 'NOSPACE' }], authEnabled: false };
  segments = segmentsOf(join(scratch, 'member/wal'));
}, 120_000);

/** Reads the log, without the bytes before `offset`. An estimated revision is shown as `~`. */
async function changesFrom(offset: number): Promise<{ readonly from: number; readonly found: string[] }> {
  const log = purged(Buffer.concat([...segments.values()]), offset);
  const folder = {
    name: 'wal',
    files: [...segments.keys()],
    open: () => Promise.resolve(inMemorySource('segment', log)),
  };
  using changes = await readChangesFromWal(folder, applied, signal);
  const found: string[] = [];
  for await (const { key, revision, isEstimate, read } of changes.newestFirst(() => true)) {
    found.unshift(`${key} ${String((await read?.()) ?? 'deleted')} ${isEstimate === true ? '~' : revision}`);
  }
  return { from: changes.span.from, found };
}

const offsetOf = (text: string) => Buffer.concat([...segments.values()]).indexOf(text);

test('a log from the creation of the cluster gives exactly the writes that etcd accepted', async () => {
  expect((await changesFrom(0)).found).toEqual(accepted);
});

test('a purged log never gives a refused value, even if it begins during an alarm', async () => {
  for (const cut of [...[12, 33, 39, 60, 84, 135, 210, 282, 333].map((step) => `renewal-${step}`), 'late-3']) {
    const { from, found } = await changesFrom(offsetOf(cut));
    const isAccepted = (line: string) =>
      accepted.some((candidate) => `${candidate}~`.startsWith(line.replace(/~$/, '')));
    expect({ cut, wrong: found.filter((line) => !isAccepted(line)) }).toEqual({ cut, wrong: [] });
    // Doubtful values are left out, but they are few.
    expect(found.length).toBeGreaterThanOrEqual(0.8 * (applied.revision - from));
    if (cut === 'renewal-12') expect(from).toBeLessThan(30);
  }
});

test('reads a log only if it may begin before the changes that are already known', async () => {
  // The log has the entries 0x100 to 0x200, so it can't reach back beyond revision 744.
  const files = ['0000000000000007-0000000000000100.wal'];
  const folder = { name: 'wal', files, open: () => Promise.reject(new Error('opened')) };
  const read = (knownAfter: number) =>
    readChangesFromWal(folder, { ...applied, index: 0x200, revision: 1000, knownAfter }, signal);
  expect((await read(743)).span).toMatchObject({ from: 1000, to: 1000 });
  await expect(read(744)).rejects.toThrow('opened');
});
