/** Checks each kind of assumption against a simulated etcd, and real sockets and files. */
import { afterAll, afterEach, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { DeadMemberMonitor } from '../../../agent/operation/dead-member-monitor.ts';
import { assertPlanAssumptionsHold, type PlanAssumptionContext } from '../../../agent/operation/verify.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import {
  anyMemberId,
  type AssumptionOfKind,
  type PlanAssumption,
} from '../../../core/cluster/operation/assumptions.ts';
import { Etcd } from '../../safeguards/etcd.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { reachWithoutAgents } from '../../support/local/reach.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const root = temporaryFolder();
let listening: Server;
let url: string;
/** The only voter of its cluster, named cp1. The cluster also has a learner that never started. */
const etcd = new Etcd();
const resources = new AsyncDisposableStack();
const now = { clusterId: '7', memberId: '1', learnerId: '2', revision: 14 };
beforeAll(async () => {
  writeFileSync(join(root, 'etcd.yaml'), 'as it was');
  mkdirSync(join(root, 'proc'));
  writeFileSync(join(root, 'proc/locks'), '');
  listening = createServer((socket) => socket.destroy());
  url = `https://127.0.0.1:${await listenLocally(listening)}`;
  await etcd.start(resources);
  etcd.set('n1', { name: 'cp1' });
  etcd.set('n2', { name: '', isLearner: true });
  etcd.members.pop();
});
afterEach(() => void jest.restoreAllMocks());
afterAll(async () => {
  listening.close();
  await resources.disposeAsync();
});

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

const off = (urls: readonly string[]): PlanAssumption => ({
  that: 'silent',
  nodes: [{ node: 'cp2', urls: [...urls] }],
});
const sha256 = createHash('sha256').update('as it was').digest('hex');
const manifest = (path: string, hash = sha256): PlanAssumption => ({
  that: 'configuration',
  files: [{ path, sha256: hash }],
});

const running = { etcd: () => Promise.resolve({ url: etcd.urls[0] ?? '', credentials: {} }) };
/** Nothing listens at this endpoint. */
const silent = { etcd: () => Promise.resolve({ url: 'http://127.0.0.1:1', credentials: {} }) };
const voter = () => ({ id: now.memberId, name: 'cp1', learner: false });
const learner = () => ({ id: now.learnerId, name: '', learner: true });
const gone = { id: 'a003', name: 'cp3', learner: false };
const members = (more: Partial<AssumptionOfKind<'members'>> = {}): PlanAssumption => ({
  that: 'members',
  clusterId: now.clusterId,
  members: [voter(), learner()],
  ...more,
});
const data = (more: Partial<AssumptionOfKind<'data'>> = {}): PlanAssumption => ({
  that: 'data',
  dataDir: '/data',
  clusterId: now.clusterId,
  memberId: now.memberId,
  ...more,
});

/** `change` is part of the refusal, and absent if the assumption holds. */
type Case = readonly [
  what: string,
  assumed: () => PlanAssumption,
  more: Partial<PlanAssumptionContext>,
  change?: string,
];

/** The type requires a row for every kind of assumption. */
const cases: Readonly<Record<PlanAssumption['that'], readonly Case[]>> = {
  silent: [
    ['the dead node is unreachable', () => off(['https://127.0.0.1:1']), {}],
    [
      "the dead node's etcd port is open, although TLS fails",
      () => off(['https://127.0.0.1:1', url]),
      {},
      'cp2 is considered dead, but its etcd answers cp1 at https',
    ],
    [
      "another cluster's etcd has the dead node's address",
      () => off([url]),
      { isStrangerAt: () => Promise.resolve(true) },
    ],
    [
      "the dead node's agent responds",
      () => off([]),
      { askAgent: () => Promise.resolve('{}') },
      'its agent answers cp1',
    ],
    [
      'the dead node\'s agent answers with "access refused"',
      () => off([]),
      { askAgent: failing('access-refused') },
      'its agent answers',
    ],
    ['the dead node has no registered agent', () => off([]), { askAgent: failing('unknown-node') }],
    ["this agent isn't enrolled, and so can't ask", () => off([]), { askAgent: failing('not-enrolled') }],
    [
      "another installation's agent has the dead node's address",
      () => off([]),
      { askAgent: failing('agent-untrusted') },
    ],
    [
      'the request to the dead node times out',
      () => off([]),
      { askAgent: () => Promise.reject(new Error('timed out')) },
    ],
  ],
  members: [
    ['the members are the same', () => members(), running],
    ['the plan lists them in another order', () => members({ members: [learner(), voter()] }), running],
    ['the node is in another cluster', () => members({ clusterId: 'c001' }), running, 'not c001'],
    ['a member has joined', () => members({ members: [voter()] }), running, 'the members are cp1 ('],
    ['a member has left', () => members({ members: [voter(), learner(), gone] }), running, 'cp3 (a003)'],
    ['a member has another name', () => members({ members: [{ ...voter(), name: 'cp9' }, learner()] }), running, 'cp9'],
    ['a member has another ID', () => members({ members: [{ ...voter(), id: 'a009' }, learner()] }), running, 'a009'],
    [
      'a learner has been promoted',
      () => members({ members: [{ ...voter(), learner: true }, learner()] }),
      running,
      'they were',
    ],
    [
      'the member to remove is already gone',
      () => members({ members: [voter(), learner(), gone], leaving: [gone.id] }),
      running,
    ],
    ['the member to remove is still there', () => members({ leaving: [now.learnerId] }), running],
  ],
  serving: [
    [
      'the other voter serves',
      () => ({ that: 'serving', endpoints: [{ name: 'cp1', url: etcd.urls[0] ?? '' }] }),
      running,
    ],
    [
      'the other voter is down',
      () => ({ that: 'serving', endpoints: [{ name: 'cp2', url: 'http://127.0.0.1:1' }] }),
      running,
      'cp2 does not answer',
    ],
  ],
  'no-quorum': [
    ['the operation has stopped etcd', () => ({ that: 'no-quorum', memberId: now.memberId }), {}],
    ["etcd can't confirm a read", () => ({ that: 'no-quorum', memberId: anyMemberId }), silent],
    ['the member has quorum again', () => ({ that: 'no-quorum', memberId: now.memberId }), running, 'has quorum again'],
    ['a wiped node serves a cluster of its own', () => ({ that: 'no-quorum', memberId: 'a009' }), running],
    [
      'no cluster may serve, but one does',
      () => ({ that: 'no-quorum', memberId: anyMemberId }),
      running,
      'serves again',
    ],
  ],
  data: [
    [
      'the data is the same',
      () => data({ members: [now.memberId, now.learnerId], revisionAtMost: now.revision }),
      running,
    ],
    ['the data is from another cluster', () => data({ clusterId: 'c001' }), running, 'of c001'],
    ['the data is from another member', () => data({ memberId: 'a009' }), running, 'it was a009'],
    ['a member has joined', () => data({ members: [now.learnerId] }), running, 'member cp1 has joined'],
    [
      'the revision has passed the limit',
      () => data({ revisionAtMost: now.revision - 1 }),
      running,
      'has reached revision',
    ],
    [
      "the running member's log is unreadable",
      () => data({ dataDir: '/gone', newestAtMost: { term: 0, index: 0 } }),
      running,
    ],
    ['the disk is lost', () => data({ dataDir: '/gone', memberId: 'a009' }), {}],
  ],
  configuration: [
    ['the manifest is unchanged', () => manifest('/etcd.yaml'), {}],
    ['the manifest was edited', () => manifest('/etcd.yaml', 'ab'), {}, '/etcd.yaml on cp1 was edited'],
    ['the manifest was removed', () => manifest('/gone.yaml'), {}, '/gone.yaml on cp1 is gone'],
    ['the operation itself moved the manifest', () => manifest('/gone.yaml'), { hasTouched: true }],
  ],
  fence: [
    ["the node still isn't fenced", () => ({ that: 'fence' }), {}],
    [
      'the node was fenced after planning',
      () => ({ that: 'fence' }),
      { fencedBy: 'r-23456' },
      'cp1 was fenced by r-23456',
    ],
    ['the fence was lifted after planning', () => ({ that: 'fence', by: 'r-23456' }), {}, 'cp1 is no longer fenced'],
    ['the operation itself lifted the fence', () => ({ that: 'fence', by: 'r-23456' }), { hasTouched: true }],
  ],
};

describe.each(Object.entries(cases))('the assumption "%s"', (kind, rows) => {
  for (const [what, assumed, more, change] of rows) {
    test(`${change === undefined ? 'holds' : 'is refused'} if ${what}`, async () => {
      // Skip the wait for the voter to return.
      let nowMs = 0;
      if (kind === 'serving') jest.spyOn(performance, 'now').mockImplementation(() => (nowMs += 15_000));
      const held = assertPlanAssumptionsHold([assumed()], looking(more));
      if (change === undefined) await expect(held).resolves.toBeUndefined();
      else {
        const why = expect.stringContaining(change) as unknown;
        await expect(held).rejects.toMatchObject({ reason: 'cluster-changed', exit: 5, node: 'cp1', why });
      }
    });
  }
});

test('lists each change on a line of its own', async () => {
  const nodes = ['cp2', 'cp3'].map((node) => ({ node, urls: [url] }));
  const assumptions = [manifest('/etcd.yaml'), manifest('/gone.yaml'), { that: 'silent', nodes } as const];
  await expect(assertPlanAssumptionsHold(assumptions, looking())).rejects.toMatchObject({
    why: expect.stringMatching(/^\/gone\.yaml .*\ncp2 .*\ncp3 .*$/) as unknown,
  });
});
