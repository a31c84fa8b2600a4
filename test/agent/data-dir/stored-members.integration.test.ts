/** Tests reading the member list from the damaged files of real clusters that were built by joining. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from '@jest/globals';
import { readMemberWalFolder } from '../../../agent/data-dir/member-files.ts';
import {
  resolveStoredMembers,
  membersFromSummary,
  readMembersFromDisk,
  readDatabaseSummary,
} from '../../../agent/data-dir/stored-members.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { readRaftState } from '../../../agent/inspect/inspect-raft.ts';
import { replayMembership } from '../../../core/data/wal/membership.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { describeEach } from '../../support/local/tier.ts';
import { joinedCluster, type JoinedCluster } from './joined-cluster.ts';

const root = new HostFilesystem('/');
const sorted = <Member extends { readonly id: string }>(members: readonly Member[] | undefined) =>
  members?.toSorted((a, b) => a.id.localeCompare(b.id));

const zero = (file: string) => {
  const { size } = statSync(file);
  truncateSync(file, 0);
  truncateSync(file, size);
};
const damages = {
  zeroed: zero,
  truncated: (file: string) => truncateSync(file, 8192),
  deleted: (file: string) => rmSync(file),
};

/** Changes one byte in the last occurrence of `text`. */
async function alter(file: string, text: string): Promise<void> {
  await using handle = await open(file, 'r+');
  const at = (await handle.read(Buffer.alloc(1024 ** 2))).buffer.lastIndexOf(text);
  expect(at).toBeGreaterThan(0);
  await handle.write('#', at);
}

describeEach(['3.4 without', '3.4 with', '3.5 without', '3.5 with'], ['3.4 without', '3.5 with'])(
  'etcd %s raft snapshots',
  (variant) => {
    const hasSnapshots = variant.endsWith('with');
    const work = temporaryFolder();
    let cluster: JoinedCluster;
    beforeAll(async () => {
      cluster = await joinedCluster(variant.startsWith('3.4') ? '3.4' : '3.5', { work, hasSnapshots });
    }, 120_000);

    function copyOf(name: string) {
      const dataDir = join(mkdtempSync(join(work, 'copy-')), 'data');
      execFileSync('cp', ['-r', '--sparse=always', join(work, name), dataDir]);
      const [snap, wal] = [join(dataDir, 'member/snap'), join(dataDir, 'member/wal')];
      const filesIn = (folder: string, end: string) =>
        readdirSync(folder)
          .flatMap((file) => (file.endsWith(end) ? [join(folder, file)] : []))
          .sort();
      const etcd = { name, dataDir, peerUrls: [] };
      const read = async () => {
        const { noRaft } = await readRaftState(etcd, undefined, { root, node: name });
        const found = await resolveStoredMembers(
          etcd,
          { members: membersFromSummary(await readDatabaseSummary(etcd, { root })), noRaft },
          { root },
        );
        expect(await readMembersFromDisk(etcd, { root })).toEqual(found.members ?? found.partialMembers ?? []);
        return { members: sorted(found.members), partialMembers: sorted(found.partialMembers) };
      };
      const [segment = ''] = filesIn(wal, '.wal');
      return { db: join(snap, 'db'), wal, segment, snapshots: filesIn(snap, '.snap'), read };
    }

    test.each([
      ['n1', 'zeroed'],
      ['n1', 'truncated'],
      ['n1', 'deleted'],
      ['n2', 'zeroed'],
    ] as const)('lists what etcd listed, on %s with its database %s', async (name, damage) => {
      const { db, snapshots, read } = copyOf(name);
      expect(snapshots.length > 0).toBe(hasSnapshots);
      damages[damage](db);
      expect(await read()).toEqual({ members: sorted(cluster.members) });
    });

    test('reports only a partial list if a membership change in the log is damaged', async () => {
      const { db, segment, read } = copyOf('n1');
      zero(db);
      await alter(segment, cluster.lastAddedUrl);
      const others = cluster.members.filter(({ peerUrls }) => !peerUrls.includes(cluster.lastAddedUrl));
      const { members, partialMembers } = await read();
      expect(members).toBeUndefined();
      expect(partialMembers).toEqual(expect.arrayContaining(others));
    });

    test('reports only a partial list if the log is cut off', async () => {
      const { db, segment, read } = copyOf('n1');
      zero(db);
      truncateSync(segment, readFileSync(segment).lastIndexOf(cluster.lastAddedUrl));
      const { members, partialMembers = [] } = await read();
      expect(members).toBeUndefined();
      expect(partialMembers.map(({ name }) => name)).toEqual(expect.arrayContaining(['n1', 'n2']));
    });

    test('falls back on the members bucket of a damaged database', async () => {
      const { db, wal, snapshots, read } = copyOf('n1');
      for (const path of [wal, ...snapshots]) rmSync(path, { recursive: true });
      // Wipe the pages that hold keys.
      const bytes = readFileSync(db);
      for (let at = bytes.indexOf('/key/'); at >= 0; at = bytes.indexOf('/key/', at)) {
        bytes.fill(0, at - (at % 4096), at - (at % 4096) + 4096);
      }
      writeFileSync(db, bytes);
      const { members, partialMembers } = await read();
      expect(members).toBeUndefined();
      expect(partialMembers?.map(({ id }) => id)).toEqual(sorted(cluster.members)?.map(({ id }) => id));
    });

    test('reports nothing if the data is gone', async () => {
      const { db, read } = copyOf('n1');
      rmSync(join(db, '../..'), { recursive: true });
      expect(await read()).toEqual({});
    });

    test('gives up with an incomplete list when time runs out', async () => {
      const folder = await readMemberWalFolder({ wal: join(work, 'n1/member/wal') });
      const replay = (signal: AbortSignal) => replayMembership(folder, { start: { index: 0, members: [] }, signal });
      expect(await replay(new AbortController().signal)).toMatchObject({ isComplete: true });
      expect(await replay(AbortSignal.abort())).toMatchObject({ isComplete: false });
    });

    if (hasSnapshots) {
      describe('with more damage', () => {
        test('uses an older raft snapshot if the newest is damaged', async () => {
          const { db, snapshots, read } = copyOf('n1');
          zero(db);
          await alter(snapshots.at(-1) ?? '', 'n2');
          expect(await read()).toEqual({ members: sorted(cluster.members) });
        });

        test('ignores damage in the log before the raft snapshot', async () => {
          const { db, segment, read } = copyOf('n1');
          zero(db);
          await alter(segment, '"name":"n2"');
          expect(await read()).toEqual({ members: sorted(cluster.members) });
        });

        test("reports the raft snapshot's members as partial if the log is gone", async () => {
          const { db, wal, read } = copyOf('n1');
          zero(db);
          rmSync(wal, { recursive: true });
          const { members, partialMembers = [] } = await read();
          expect(members).toBeUndefined();
          expect(partialMembers.map(({ name }) => name)).toEqual(expect.arrayContaining(['n1', 'n2']));
        });

        test('prefers the log to a stale database that lists only the first member', async () => {
          const { db, read } = copyOf('n1');
          writeFileSync(db, readFileSync(cluster.firstDatabase));
          expect(await read()).toEqual({ members: sorted(cluster.members) });
        });
      });
    }
  },
);
