/** Checks the assumptions about a member's log against the files of a real etcd. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { cpSync, mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { readMemberFileState } from '../../../agent/data-dir/member-files.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { readRaftLogPosition } from '../../../agent/inspect/inspect-raft.ts';
import { DeadMemberMonitor } from '../../../agent/operation/dead-member-monitor.ts';
import { assertPlanAssumptionsHold, type PlanAssumptionContext } from '../../../agent/operation/verify.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import type { AssumptionOfKind, PlanAssumption } from '../../../core/cluster/operation/assumptions.ts';
import { writeSnapshot } from '../../core/data/snapshot/fixtures/bbolt-writer.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { realEtcd, startEtcd, type RunningEtcd } from '../etcd-tools/real-etcd.ts';
import { reachWithoutAgents } from '../../support/local/reach.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const root = temporaryFolder();
/** The only voter of its cluster, named cp1. */
let etcd: RunningEtcd;
let now: { clusterId: string; memberId: string; revision: number; term: number; index: number };
beforeAll(async () => {
  mkdirSync(join(root, 'proc'));
  writeFileSync(join(root, 'proc/locks'), '');
  const { folder } = await realEtcd('3.5');
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const flags = ['--heartbeat-interval=10', '--election-timeout=100'];
  etcd = await startEtcd({
    argv: [join(folder, 'etcd')],
    folder,
    dataDirectory: join(root, 'data'),
    name: 'cp1',
    peerUrl,
    flags,
  });
  // Wait for the last entry that etcd adds to its log by itself.
  while ((await (await fetch(`${etcd.clientUrl}/version`)).text()).includes('not_decided')) await sleep(20);
  using client = new MemberClient({ url: etcd.clientUrl, credentials: {} });
  await client.put('/key', 'value', 10_000);
  const status = await client.status(10_000);
  const { raft } = await readRaftLogPosition({ dataDir: '/data' }, status, looking());
  now = { ...status.header, term: raft?.lastEntry?.term ?? 0, index: raft?.lastEntry?.index ?? 0 };
}, 60_000);
afterAll(async () => etcd[Symbol.asyncDispose]());

const failing = (reason: Reason) => () => Promise.reject(new Failure({ reason, what: 'it fails' }));
const looking = (more: Partial<PlanAssumptionContext> = {}): PlanAssumptionContext => ({
  node: 'cp1',
  root: new HostFilesystem(root),
  signal: new AbortController().signal,
  etcd: failing('etcd-not-found'),
  reach: reachWithoutAgents(),
  hasTouched: false,
  fencedBy: undefined,
  askAgent: failing('agent-unreachable'),
  deadMembers: new DeadMemberMonitor(),
  ...more,
});

const running = { etcd: () => Promise.resolve({ url: etcd.clientUrl, credentials: {} }) };
const data = (more: Partial<AssumptionOfKind<'data'>> = {}): PlanAssumption => ({
  that: 'data',
  dataDir: '/data',
  clusterId: now.clusterId,
  memberId: now.memberId,
  ...more,
});
const upTo = (terms: number, entries: number) => () =>
  data({ newestAtMost: { term: now.term + terms, index: now.index + entries } });

test.each<[what: string, assumed: () => PlanAssumption, more: Partial<PlanAssumptionContext>, change: string]>([
  ['the log ends at the planned entry', upTo(0, 0), running, ''],
  ['the log has one entry more', upTo(0, -1), running, 'more than the chosen member'],
  ['the log is shorter, but has a later term', upTo(-1, 1), running, 'more than the chosen member'],
  ['the log is longer, but has an earlier term', upTo(1, -1), running, ''],
  ["a stopped member's files are the same", () => data({ dataDir: stoppedCopy(), members: [] }), {}, ''],
  [
    "a stopped member's files are from another member",
    () => data({ dataDir: stoppedCopy(), memberId: 'a009' }),
    {},
    'it was a009',
  ],
])('checks the assumption when %s', async (_, assumed, more, change) => {
  const held = assertPlanAssumptionsHold([assumed()], looking(more));
  if (change === '') await expect(held).resolves.toBeUndefined();
  else await expect(held).rejects.toMatchObject({ reason: 'cluster-changed', why: expect.stringContaining(change) });
});

/** Copies the idle member's files, without the WAL segment that etcd has allocated in advance. */
function stoppedCopy(): string {
  const filter = (path: string) => !path.endsWith('.tmp');
  cpSync(join(root, 'data'), join(root, 'stopped'), { recursive: true, force: false, filter });
  return '/stopped';
}

test("waits for the files of an etcd that doesn't answer to settle, instead of skipping the check", async () => {
  writeFileSync(join(root, 'proc/locks'), readFileSync('/proc/locks'));
  utimesSync(join(root, 'data/member/snap/db'), new Date(), new Date());
  const held = assertPlanAssumptionsHold([data({ memberId: 'a009' })], looking());
  await expect(held).rejects.toMatchObject({ reason: 'cluster-changed' });
});

test("a member's files give no position to check if its log lacks entries that its database has applied", async () => {
  const member = join(root, 'lagging/member');
  cpSync(join(root, 'data/member/wal'), join(member, 'wal'), {
    recursive: true,
    filter: (path) => !path.endsWith('.tmp'),
  });
  mkdirSync(join(member, 'snap'));
  const readWithApplied = (index: number) => {
    const appliedIndex = Buffer.alloc(8);
    appliedIndex.writeBigUInt64BE(BigInt(index));
    writeFileSync(join(member, 'snap/db'), writeSnapshot({ meta: { consistent_index: appliedIndex }, key: {} }));
    return readMemberFileState({ member, wal: join(member, 'wal') });
  };
  const { index } = (await readWithApplied(1)).wal.last;
  expect(await readWithApplied(index)).toMatchObject({ commitIndex: index });
  await expect(readWithApplied(index + 1)).rejects.toMatchObject({ reason: 'log-behind-database' });
  writeFileSync(join(member, `snap/${'2'.padStart(16, '0')}-${'2'.padStart(16, '0')}.snap`), '');
  await expect(readWithApplied(1)).rejects.toMatchObject({ reason: 'database-stale' });
});
