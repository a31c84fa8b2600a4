/** Tests recognising a write-ahead log and finding how far it has got, on logs written by real etcds. */
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { openFile } from '../../../../core/base/files/source.ts';
import {
  checkWalBookmark,
  findWalEnd,
  checkWalContainsEntry,
  wasWalCreatedByRestore,
  type WalEndState,
} from '../../../../core/data/wal/log-end.ts';
import type { WalFolder } from '../../../../core/data/wal/read-wal.ts';
import { names, ThreeEtcds, type Name } from '../../../agent/operation/steps/three-etcds.ts';

let cluster: ThreeEtcds;
beforeAll(async () => void (cluster = await ThreeEtcds.start('3.5')), 60_000);
afterAll(async () => cluster[Symbol.asyncDispose]());

function logOf(dataDir: string): WalFolder {
  const name = join(dataDir, 'member/wal');
  return { name, files: readdirSync(name), open: async (file) => openFile(join(name, file)) };
}
const log = (name: Name) => logOf(cluster.place(name).dataDir);
const tail = async (name: Name, since?: WalEndState): Promise<WalEndState> => {
  const found = await findWalEnd(log(name), since);
  if (found === undefined) throw new Error(`${name} has no log`);
  return found;
};
async function write(name: Name, count: number): Promise<void> {
  for (let at = 0; at < count; at += 1) expect(await cluster.put(name, `key-${at}`)).toBe(true);
}

describe("a member's write-ahead log", () => {
  let before: WalEndState;
  test('is still recognised as the same log after more entries are written', async () => {
    await write('n1', 30);
    before = await tail('n1');
    expect(before.last.index).toBeGreaterThan(30);
    expect(before.last.index - before.commit).toBeLessThan(3);
    expect(before.clusterId).toBe(cluster.members('n1').clusterId);
    await write('n1', 10);
    expect(await checkWalBookmark(log('n1'), before.mark)).toBe('there');
    const later = await tail('n1', before);
    // Resuming gives the same result as reading from the start.
    expect(later).toEqual(await tail('n1'));
    expect(later.last.index - before.last.index).toBe(10);
    expect(await checkWalContainsEntry(log('n1'), before.last)).toBe('yes');
    expect(await wasWalCreatedByRestore(log('n1'))).toBe(false);
  }, 30_000);

  test("is distinguished from another member's log, a wiped log and a purged log", async () => {
    expect(await checkWalBookmark(log('n2'), before.mark)).toBe('missing');
    expect(await checkWalBookmark({ ...log('n1'), files: [] }, before.mark)).toBe('missing');
    const later = { ...log('n1'), files: ['0000000000000005-0000000000001234.wal'] };
    expect(await checkWalBookmark(later, before.mark)).toBe('purged');
    expect(await checkWalBookmark(later, { ...before.mark, file: '0000000000000007-0000000000002234.wal' })).toBe(
      'missing',
    );
  });

  test('is no longer recognised after a wipe, but regains committed entries from its peers', async () => {
    await cluster.kill('n1');
    rmSync(join(cluster.place('n1').dataDir, 'member'), { recursive: true });
    const all = names.map((name) => `${name}=${cluster.place(name).peerUrl}`).join(',');
    // The wiped member keeps crashing while the leader remembers its old progress.
    for (let healthy = false; !healthy;) {
      cluster.launch('n1', [`--initial-cluster=${all}`, '--initial-cluster-state=existing']);
      healthy = await cluster.untilHealthy('n1').then(
        () => true,
        () => false,
      );
      if (!healthy) {
        const leader = cluster.leader();
        await cluster.kill(leader);
        cluster.launch(leader);
        await cluster.untilHealthy(leader);
      }
    }
    await write('n1', 1);
    await sleep(200);
    expect(await checkWalBookmark(log('n1'), before.mark)).toBe('missing');
    expect(await checkWalContainsEntry(log('n1'), before.last)).toBe('yes');
    expect(await checkWalContainsEntry(log('n1'), { ...before.last, term: before.last.term + 50 })).toBe('no');
    expect(await checkWalContainsEntry(log('n1'), { term: 90, index: 9_999 })).toBe('not-yet');
  }, 60_000);

  test('is recognised as restored from a snapshot, even with unchanged ids', async () => {
    const snapshot = join(cluster.work, 'snapshot.db');
    cluster.ctl('n2', 'snapshot', 'save', snapshot);
    const dataDir = join(cluster.work, 'restored');
    const { peerUrl } = cluster.place('n2');
    const all = names.map((name) => `${name}=${cluster.place(name).peerUrl}`).join(',');
    execFileSync(
      join(cluster.folder, 'etcdutl'),
      [
        'snapshot',
        'restore',
        snapshot,
        '--name=n2',
        `--initial-cluster=${all}`,
        `--initial-advertise-peer-urls=${peerUrl}`,
        `--data-dir=${dataDir}`,
      ],
      { stdio: 'ignore' },
    );
    const { memberId, clusterId } = await tail('n2');
    expect(await findWalEnd(logOf(dataDir))).toMatchObject({ memberId, clusterId });
    expect(await wasWalCreatedByRestore(logOf(dataDir))).toBe(true);
    expect(await wasWalCreatedByRestore(log('n2'))).toBe(false);
  }, 30_000);
});
