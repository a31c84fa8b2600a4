/** The search for copies of the data, with prepared answers from the nodes and the stores. */
import { expect, jest, test } from '@jest/globals';
import { dataFoldersReply } from '../../../../core/base/protocol/in-place.ts';
import type { KnownSnapshot } from '../../../../plugin/cluster/survivors/newer-snapshot.ts';
import * as agents from '../../../../plugin/connect/agent/ask-agents.ts';
import type { StoreContext } from '../../../../plugin/stores/store-connections.ts';

interface Answers {
  readonly folders?: object;
  readonly search?: object;
  readonly stored?: readonly Partial<KnownSnapshot>[];
  readonly storeDoubt?: string;
}
let answers: Answers = {};

const askAgent = (_connection: unknown, _node: unknown, { reply }: { readonly reply: unknown }) =>
  Promise.resolve(
    reply === dataFoldersReply ? { folders: [], ...answers.folders } : { backups: [], ...answers.search },
  );
const fetchNewestBackupPerStore = ({ context }: StoreContext) => {
  if (answers.storeDoubt !== undefined) context.terminal.doubt(answers.storeDoubt);
  return Promise.resolve(answers.stored ?? []);
};
jest.unstable_mockModule('../../../../plugin/connect/agent/ask-agents.ts', () => ({ ...agents, askAgent }));
jest.unstable_mockModule('../../../../plugin/snapshot-source/stored-backups.ts', () => ({ fetchNewestBackupPerStore }));
const { findCopies } = await import('../../../../plugin/repairs/in-place/find-copies.ts');

function search(given: Answers) {
  answers = given;
  const searched = { connection: { nodes: [{ name: 'cp1' }] }, cluster: { identity: {}, nodeStates: [] } };
  const planningContext = { signal: new AbortController().signal, context: { terminal: {} } };
  return findCopies(['cp1'], searched as never, planningContext as never);
}

const takenAt = '2026-03-10T12:00:00.000Z';
const backup = { displayName: 'b in s3', clusterUid: 'ours', revision: 7, takenAt };
const file = (verdict: object) => ({
  backups: [{ kind: 'file', path: '/b.db', modifiedAt: takenAt, isOpenToOthers: false, verdict }],
});

test("finds a store's backup although no agent has a record of it", async () => {
  expect(await search({ stored: [{ ...backup, stored: { name: 'b', store: 's3' } }] })).toEqual({
    copies: [{ ref: 'b', store: 's3', uid: 'ours', revision: 7, time: takenAt, isOpenToOthers: false }],
    gaps: [],
  });
});

test("keeps the revision of a backup that may be a clone's, since the disks may have been set back", async () => {
  expect((await search({ stored: [backup] })).gaps).toMatchObject([{ time: takenAt, revision: 7 }]);
});

test.each<[string, Answers, RegExp]>([
  ['the search for folders is cut short', { folders: { stoppedAt: '/mnt' } }, /search on cp1 .* in \/mnt$/],
  ['the search for snapshots is cut short', { search: { stoppedAt: '/home' } }, /search on cp1 .* in \/home$/],
  ['a file is encrypted', { search: file({ state: 'unverified', why: 'encrypted' }) }, /b.db was not checked/],
  ['a better file was checked instead', { search: file({ state: 'unverified', why: '', isNotChosen: true }) }, /^$/],
  ['a store is down', { storeDoubt: 'store s3 may have a newer backup' }, /^store s3 may have/],
  ["a backup may be a clone's", { stored: [backup] }, /^b in s3 is used only if you name it$/],
])('says where another copy may be if %s', async (_, given, expected) => {
  const { copies, gaps } = await search(given);
  expect(copies).toEqual([]);
  expect(gaps.map(({ why }) => why).join()).toMatch(expected);
});
