import { beforeEach, describe, expect, test } from '@jest/globals';
import { copyFileSync, existsSync, mkdirSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import type { FenceEnforcer } from '../../../agent/operation/fence-enforcer.ts';
import { deleteRetainedData, listRetainedData } from '../../../agent/operation/retained-data.ts';
import type { NodeOperationService } from '../../../agent/operation/operations.ts';
import { operationDataPaths } from '../../../agent/operation/steps/step.ts';
import { OperationStore } from '../../../agent/operation/store.ts';
import { clientProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import type { RetainedDataReply } from '../../../core/cluster/operation/messages.ts';
import type { NodeStep, Plan } from '../../../core/cluster/operation/plan.ts';
import type { StepOfKind } from '../../../core/cluster/operation/steps.ts';
import type { Workload } from '../../../core/cluster/operation/workload.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { fixtures } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const aside = '/etc/kubernetes/kubectl-etcd';

function planNumber(id: string): Plan {
  const places = {
    dataDir: '/etcd',
    walDir: '/wal',
    besideData: `/etcd-kubectl-etcd/${id}`,
    besideWal: `/wal/.kubectl-etcd/${id}`,
  };
  const workload: Workload = {
    by: 'static-pod',
    component: 'etcd',
    file: '/etc/kubernetes/manifests/etcd.yaml',
    aside: `${aside}/${id}/etcd.yaml`,
    namespace: 'kube-system',
    pod: 'etcd-n1',
    container: 'etcd',
  };
  const on = (node: string): NodeStep[] => [
    { id: `save.${node}`, node, does: { kind: 'safeguard', file: 'before.db', places } },
    { id: `stop.${node}`, node, does: { kind: 'stop', workloads: [workload], graceSeconds: 2, startsAgain: true } },
    { id: `exchange.${node}`, node, does: { kind: 'exchange', places, hadMember: true } },
  ];
  return { ...planOf('all: n1 n2'), id, phases: [{ name: 'all', what: 'all', steps: [...on('n1'), ...on('n2')] }] };
}

const one = planNumber('r-1111');
const two = planNumber('r-2222');
let work = '';
let operations: NodeOperationService;
let fenced: RetainedDataReply['kept'] = [];

beforeEach(async () => {
  work = temporaryFolder();
  const store = new OperationStore({ stateDirectory: join(work, 'state'), node: 'n1' });
  const fenceEnforcer = { movedAside: () => Promise.resolve(fenced) } as Partial<FenceEnforcer> as FenceEnforcer;
  fenced = [];
  operations = {
    store,
    root: new HostFilesystem(join(work, 'host')),
    node: 'n1',
    fenceEnforcer,
  } as Partial<NodeOperationService> as NodeOperationService;
  for (const plan of [one, two]) {
    await store.begin(plan);
    if (plan === one) await store.append(plan.id, { event: 'closed', at: plan.createdAt, outcome: 'done', by: 'anna' });
  }
});

function put(path: string, bytes = 10): void {
  const here = join(work, 'host', path);
  putFile(here, Buffer.alloc(bytes));
}

/** Creates the named kinds of files that an operation can leave on a node. */
function left(plan: Plan, ...whats: ('kept' | 'keptWal' | 'undone' | 'built' | 'manifest')[]): void {
  const exchange = plan.phases[0]?.steps[2]?.does;
  if (exchange?.kind !== 'exchange') throw new Error('no exchange');
  for (const what of whats) {
    if (what === 'manifest') put(`${aside}/${plan.id}/etcd.yaml`);
    else put(`${operationDataPaths(exchange.places)[what] ?? ''}/member/snap/db`, 100);
  }
}

describe('listing the data that operations have kept', () => {
  test("lists this node's kept files with their sizes", async () => {
    expect(await listRetainedData(operations)).toEqual([]);
    left(one, 'kept', 'keptWal', 'manifest');
    writeFileSync(join(operations.store.folderOf('r-1111'), 'before.db'), Buffer.alloc(7));
    const kept = await listRetainedData(operations);
    expect(kept.map(({ operation, what, sizeBytes }) => `${operation} ${what} ${sizeBytes}`).sort()).toEqual([
      'r-1111 old data 100',
      'r-1111 old manifest of etcd 10',
      'r-1111 old write-ahead log 100',
      'r-1111 snapshot taken before 7',
    ]);
    expect(kept.map(({ path }) => path).sort()).toEqual(
      [
        join(operations.store.folderOf('r-1111'), 'before.db'),
        '/etc/kubernetes/kubectl-etcd/r-1111/etcd.yaml',
        '/etcd-kubectl-etcd/r-1111/old',
        '/wal/.kubectl-etcd/r-1111/old-wal',
      ].sort(),
    );
  });

  test('lists the unused new data of an abandoned operation', async () => {
    left(one, 'built');
    expect(await listRetainedData(operations)).toMatchObject([{ what: 'new data, never used', sizeBytes: 100 }]);
  });

  test('lists data that was half moved when the agent was killed and the operation abandoned', async () => {
    for (const half of ['old.moving/member/snap/db', 'kubectl-etcd-new/member/snap/db']) {
      put(`/etcd-kubectl-etcd/r-1111/${half}`);
    }
    put('/wal/.kubectl-etcd/r-1111/kubectl-etcd-new-wal.entering/0.wal');
    expect((await listRetainedData(operations)).map(({ what, path }) => `${what}: ${path}`).sort()).toEqual([
      'new data, never used: /etcd-kubectl-etcd/r-1111/kubectl-etcd-new',
      'new write-ahead log, never used: /wal/.kubectl-etcd/r-1111/kubectl-etcd-new-wal.entering',
      'old data: /etcd-kubectl-etcd/r-1111/old.moving',
    ]);
  });

  test('lists the new data of an open operation as not yet in place', async () => {
    left(two, 'built');
    expect(await listRetainedData(operations)).toMatchObject([
      { operation: 'r-2222', what: 'new data, not in place yet' },
    ]);
  });
});

describe('deleting the data that operations have kept', () => {
  test("deletes only the named operation's files and the directories that they leave empty", async () => {
    left(one, 'kept', 'undone', 'built', 'manifest');
    left(two, 'kept');
    put('/etcd/member/snap/db');
    put('/wal/0.wal');
    put('/etc/kubernetes/manifests/etcd.yaml');
    const { deleted } = await deleteRetainedData(operations, ['r-1111']);
    expect(deleted).toHaveLength(4);
    expect((await listRetainedData(operations)).map(({ operation }) => operation)).toEqual(['r-2222']);
    expect(readdirSync(join(work, 'host/etcd-kubectl-etcd'))).toEqual(['r-2222']);
    expect(existsSync(join(work, 'host', aside))).toBe(false);
    for (const path of ['etcd/member/snap/db', 'wal/0.wal']) expect(existsSync(join(work, 'host', path))).toBe(true);
  });

  test('deletes nothing if any named operation is open', async () => {
    left(one, 'kept');
    left(two, 'kept');
    await expect(deleteRetainedData(operations, ['r-1111', 'r-2222'])).rejects.toMatchObject({
      reason: 'operation-open',
      exit: 5,
    });
    expect(await listRetainedData(operations)).toHaveLength(2);
  });

  test("deletes nothing for an operation that this node doesn't know", async () => {
    left(one, 'kept');
    expect(await deleteRetainedData(operations, ['r-3333'])).toEqual({ deleted: [], needed: [] });
    expect(await listRetainedData(operations)).toHaveLength(1);
  });

  test('keeps the manifest that a fence moved aside, and deletes an older copy', async () => {
    left(one, 'manifest');
    const own = { operation: 'r-4444', path: `${aside}/r-4444/etcd.yaml`, what: 'manifest of etcd', sizeBytes: 10 };
    fenced = [{ ...own, since: one.createdAt, inPlaceOf: '/etc/kubernetes/manifests/etcd.yaml', held: true }];
    expect((await listRetainedData(operations)).map(({ operation }) => operation)).toEqual(['r-1111', 'r-4444']);
    // This holds even if the operation was abandoned.
    await operations.store.append('r-1111', { event: 'closed', at: one.createdAt, outcome: 'abandoned', by: 'anna' });
    expect(await deleteRetainedData(operations, ['r-1111', 'r-4444'])).toMatchObject({
      deleted: [{ operation: 'r-1111' }],
      needed: [],
    });
    expect(await listRetainedData(operations)).toEqual(fenced);
  });

  test("deletes a completed operation's data even if nothing replaced it, as after a member removal", async () => {
    left(one, 'kept', 'manifest');
    expect(await deleteRetainedData(operations, ['r-1111'])).toMatchObject({ deleted: { length: 2 }, needed: [] });
    expect(await listRetainedData(operations)).toEqual([]);
  });

  test('keeps files that may be the only copy after an operation was abandoned halfway, and deletes the rest', async () => {
    await operations.store.append('r-1111', { event: 'closed', at: one.createdAt, outcome: 'abandoned', by: 'anna' });
    left(one, 'kept', 'built', 'manifest');
    put('/etc/kubernetes/manifests/etcd.yaml');
    const { deleted, needed } = await deleteRetainedData(operations, ['r-1111']);
    expect(deleted.map(({ what }) => what).sort()).toEqual(['new data, never used', 'old manifest of etcd']);
    expect(needed).toMatchObject([{ reason: 'kept-still-needed', node: 'n1', exit: 5 }]);
    // The hint must not tell the user to put back data that was removed from the cluster.
    expect(needed[0]?.next).not.toContain('put it back');
    expect((await listRetainedData(operations)).map(({ what }) => what)).toEqual(['old data']);

    // The data is useless without its WAL.
    left(one, 'keptWal');
    expect(await deleteRetainedData(operations, ['r-1111'])).toMatchObject({ deleted: [], needed: { length: 2 } });
    rmSync(join(work, 'host/wal'), { recursive: true });

    rmSync(join(work, 'host/etc/kubernetes/manifests/etcd.yaml'));
    put('/etcd/member/snap/db');
    left(one, 'manifest');
    expect(await deleteRetainedData(operations, ['r-1111'])).toMatchObject({
      deleted: [{ what: 'old data' }],
      needed: [{ what: expect.stringContaining(`${aside}/r-1111/etcd.yaml`) as unknown }],
    });
  });
});

test('keeps the manifest of a node that a renewal left stopped', async () => {
  const renewal = planNumber('c-3333');
  const closed = { event: 'closed', at: renewal.createdAt, outcome: 'done', by: 'root' } as const;
  await operations.store.append(two.id, closed);
  await operations.store.begin(renewal);
  await operations.store.append(renewal.id, closed);
  left(renewal, 'manifest');
  expect(await deleteRetainedData(operations, [renewal.id])).toMatchObject({ deleted: [], needed: [{}] });
});

describe('deleting kept data after a rollback', () => {
  beforeEach(() =>
    operations.store.append('r-1111', { event: 'closed', at: one.createdAt, outcome: 'rolled-back', by: 'anna' }),
  );

  test("keeps the only copy of a manifest that the rollback didn't put back", async () => {
    left(one, 'undone', 'manifest');
    expect(await deleteRetainedData(operations, ['r-1111'])).toMatchObject({
      deleted: [{ what: 'data that was rolled back' }],
      needed: [{ reason: 'kept-still-needed', why: expect.stringContaining('was rolled back') as unknown }],
    });
    expect((await listRetainedData(operations)).map(({ what }) => what)).toEqual(['old manifest of etcd']);
  });

  test("keeps a manifest in the operation's directory while the node is fenced", async () => {
    left(one, 'manifest');
    const own = { operation: 'r-4444', path: `${aside}/r-1111/etcd.yaml`, what: 'manifest of etcd', sizeBytes: 10 };
    fenced = [{ ...own, since: one.createdAt, inPlaceOf: '/etc/kubernetes/manifests/etcd.yaml', held: true }];
    expect(await deleteRetainedData(operations, ['r-1111'])).toMatchObject({ deleted: [], needed: [{}] });
  });

  test('deletes the copy of a manifest that is back in place', async () => {
    left(one, 'undone', 'manifest');
    put('/etc/kubernetes/manifests/etcd.yaml');
    expect(await deleteRetainedData(operations, ['r-1111'])).toMatchObject({ deleted: { length: 2 }, needed: [] });
  });
});

describe('kept data', () => {
  const pki = '/etc/kubernetes/pki/etcd';
  const pairs = [{ certFile: `${pki}/server.crt`, keyFile: `${pki}/server.key` }];
  const issue: StepOfKind<'issue-certificates'> = {
    kind: 'issue-certificates',
    pairs: pairs.map((pair) => ({
      ...pair,
      authority: { certFile: `${pki}/ca.crt`, keyFile: `${pki}/ca.key` },
      profile: clientProfile('etcd'),
    })),
  };
  const exchange: StepOfKind<'exchange-certificates'> = {
    kind: 'exchange-certificates',
    pairs: pairs.map((pair) => ({ ...pair, hadCert: true, hadKey: true })),
  };
  const plan: Plan = {
    ...planOf('all: n1'),
    id: 'c-3333',
    phases: [
      {
        name: 'all',
        what: 'all',
        steps: [issue, exchange].map((does) => ({ id: `${does.kind}.n1`, node: 'n1', does })),
      },
    ],
  };

  beforeEach(async () => {
    await operations.store.append('r-2222', { event: 'closed', at: two.createdAt, outcome: 'done', by: 'anna' });
    await operations.store.begin(plan);
    await operations.store.append('c-3333', { event: 'closed', at: two.createdAt, outcome: 'abandoned', by: 'anna' });
    // On the host, the PKI directory is a symlink.
    mkdirSync(join(work, 'host/etc/kubernetes'), { recursive: true });
    symlinkSync('/data/pki', join(work, 'host/etc/kubernetes/pki'));
  });

  test('includes unused new certificates, listed at their real path, which can be deleted', async () => {
    put('/data/pki/etcd/server.key');
    put('/data/pki/etcd/.kubectl-etcd/c-3333/new/server.key', 5);
    expect(await listRetainedData(operations)).toMatchObject([
      { path: '/data/pki/etcd/.kubectl-etcd/c-3333/new', sizeBytes: 5, what: 'new certificates and keys, never used' },
    ]);
    await deleteRetainedData(operations, ['c-3333']);
    expect(readdirSync(join(work, 'host/data/pki/etcd'))).toEqual(['server.key']);
  });

  test('includes only the old certificates once they are replaced, and deleting them leaves no empty directory', async () => {
    put('/data/pki/etcd/server.key');
    put('/data/pki/etcd/.kubectl-etcd/c-3333/old/server.key');
    mkdirSync(join(work, 'host/data/pki/etcd/.kubectl-etcd/c-3333/new'));
    expect(await listRetainedData(operations)).toMatchObject([{ what: 'old certificates and keys' }]);
    await deleteRetainedData(operations, ['c-3333']);
    expect(readdirSync(join(work, 'host/data/pki/etcd'))).toEqual(['server.key']);
  });

  test.each<[what: string, served: number, deleted: number]>([
    ["from etcd's old data directory is not deleted if the cluster reports revision 0", 0, 0],
    ["from etcd's old data directory is not deleted if the cluster has restarted from scratch", 1, 0],
    ["from etcd's old data directory is deleted if the cluster has a higher revision", 1_000_000, 1],
  ])('%s', async (_, served, deleted) => {
    left(one, 'kept');
    copyFileSync(
      join(import.meta.dirname, '../../core/data/snapshot/fixtures/etcd-3.5.db'),
      join(work, 'host/etcd-kubectl-etcd/r-1111/old/member/snap/db'),
    );
    const outcome = await deleteRetainedData(operations, ['r-1111'], { revision: served, members: 3, clusters: [] });
    expect(outcome.deleted).toHaveLength(deleted);
    expect(outcome.needed.map(({ reason }) => reason)).toEqual(deleted === 1 ? [] : ['kept-still-needed']);
    expect(await listRetainedData(operations)).toHaveLength(1 - deleted);
  });

  test.each<[what: string, cluster: string, deleted: number]>([
    ['is not deleted if only a smaller, unrelated cluster answers', 'beef', 0],
    ['is deleted if its own cluster has since become smaller', 'c0ffee', 1],
  ])('%s', async (_, cluster, deleted) => {
    const plan = planNumber('r-4444');
    const assumes = { that: 'data', dataDir: '/etcd', clusterId: 'c0ffee', memberId: 'a1' } as const;
    const closed = { event: 'closed', at: plan.createdAt, outcome: 'done', by: 'anna' } as const;
    await operations.store.append(two.id, closed);
    await operations.store.begin({
      ...plan,
      phases: plan.phases.map((phase) => ({ ...phase, assumes: [{ node: 'n1', assumes }] })),
    });
    await operations.store.append(plan.id, closed);
    left(plan, 'kept');
    copyFileSync(fixtures.etcd35, join(work, 'host/etcd-kubectl-etcd/r-4444/old/member/snap/db'));
    await deleteRetainedData(operations, [plan.id], { revision: 1_000_000, members: 0, clusters: [cluster] });
    expect(await listRetainedData(operations)).toHaveLength(1 - deleted);
  });
});
