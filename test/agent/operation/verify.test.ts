/** Checks a plan's assumptions against real sockets and files. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type AddressInfo, type Server } from 'node:net';
import { join } from 'node:path';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { DeadMemberMonitor } from '../../../agent/operation/dead-member-monitor.ts';
import { assertPlanAssumptionsHold, type PlanAssumptionContext } from '../../../agent/operation/verify.ts';
import { Failure } from '../../../core/errors/failure.ts';
import type { PlanAssumption } from '../../../core/operation/assumptions.ts';
import type { Reason } from '../../../core/errors/reasons.ts';

let root: string;
let listening: Server;
let url: string;
beforeAll(async () => {
  root = mkdtempSync('/tmp/kev-');
  writeFileSync(join(root, 'etcd.yaml'), 'as it was');
  listening = createServer((socket) => socket.destroy());
  await new Promise<void>((resolve) => listening.listen(0, '127.0.0.1', resolve));
  url = `https://127.0.0.1:${(listening.address() as AddressInfo).port}`;
});
afterAll(() => {
  listening.close();
  rmSync(root, { recursive: true, force: true });
});

const failing = (reason: Reason) => () => Promise.reject(new Failure({ reason, what: 'it fails' }));
const looking = (more: Partial<PlanAssumptionContext> = {}): PlanAssumptionContext => ({
  node: 'cp1',
  root: new HostFilesystem(root),
  signal: new AbortController().signal,
  etcd: failing('etcd-not-found'),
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

test.each<[what: string, assumed: () => PlanAssumption, more: Partial<PlanAssumptionContext>, why: string | undefined]>(
  [
    ['passes if a node assumed to be dead is unreachable', () => off(['https://127.0.0.1:1']), {}, undefined],
    [
      'fails if a node assumed to be dead has its etcd port open, even if TLS fails',
      () => off([url]),
      {},
      'cp2 is considered dead, but its etcd answers cp1 at https',
    ],
    [
      'fails if the agent of a node assumed to be dead responds',
      () => off([]),
      { askAgent: () => Promise.resolve('{}') },
      'but its agent answers cp1',
    ],
    [
      'fails if the agent of a node assumed to be dead answers with "access refused"',
      () => off([]),
      { askAgent: failing('access-refused') },
      'its agent answers',
    ],
    [
      'passes if a node assumed to be dead has no registered agent',
      () => off([]),
      { askAgent: failing('unknown-node') },
      undefined,
    ],
    [
      "passes if another installation's agent has the dead node's address",
      () => off([]),
      { askAgent: failing('agent-untrusted') },
      undefined,
    ],
    ['passes if the manifest is unchanged', () => manifest('/etcd.yaml'), {}, undefined],
    ['fails if the manifest was edited', () => manifest('/etcd.yaml', 'ab'), {}, '/etcd.yaml on cp1 was edited'],
    ['fails if the manifest was removed', () => manifest('/gone.yaml'), {}, '/gone.yaml on cp1 is gone'],
    [
      'passes if the operation itself moved the manifest',
      () => manifest('/gone.yaml'),
      { hasTouched: true },
      undefined,
    ],
    ["passes if the node still isn't fenced", () => ({ that: 'fence' }), {}, undefined],
    [
      'fails if the node was fenced after planning',
      () => ({ that: 'fence' }),
      { fencedBy: 'r-23456' },
      'cp1 was fenced by r-23456',
    ],
    ['treats a stopped etcd as having no quorum', () => ({ that: 'no-quorum', memberId: 'a001' }), {}, undefined],
  ],
)("rechecking a plan's assumptions %s", async (_, assumed, more, why) => {
  const held = assertPlanAssumptionsHold([assumed()], looking(more));
  if (why === undefined) await expect(held).resolves.toBeUndefined();
  else {
    await expect(held).rejects.toMatchObject({
      reason: 'cluster-changed',
      exit: 5,
      why: expect.stringContaining(why) as unknown,
    });
  }
});
