/**
 * Calls each step directly with a precondition that doesn't hold, because in an operation an earlier check would refuse
 * first.
 */
import { describe, expect, jest, test } from '@jest/globals';
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { toExecutableStep } from '../../../../agent/operation/steps/drivers.ts';
import { changeMembership } from '../../../../core/api/member/membership.ts';
import { GrpcError } from '../../../../core/cluster/grpc/session.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import { memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import { restoredClusterIdentity } from '../../../../core/cluster/operation/identity.ts';
import type { Step, StepKind } from '../../../../core/cluster/operation/steps.ts';
import { flipped, resealed, structuresOf } from '../../../core/data/snapshot/fixtures/fixtures.ts';
import { putFile } from '../../../support/local/put-file.ts';
import {
  at,
  contextWith,
  endpoint,
  endpoints,
  etcd,
  nobody,
  observe,
  peerUrls,
  type Refusal,
  skipWaits,
  withSplinter,
  clientUrl,
  places,
  withWal,
  oldAndNew,
  exchangeRefusal,
  after,
  dataInUse,
  restored,
  unhealthy,
  removeLeader,
  smallNode,
  otherHash,
  ownData,
  refusing,
} from './simulated-node.ts';

/** A file in this folder, and the title of a test in which the step refuses. */
type Elsewhere = `${string}.test.ts: ${string}`;
type Row<Kind extends StepKind> = readonly (Refusal<Kind> | Elsewhere)[] | { readonly hasNoPrecondition: string };

const patchesObjects = { hasNoPrecondition: 'it reads each object just before it patches it' };

/** The type requires a row for every kind of step. */
const table: { readonly [Kind in StepKind]: Row<Kind> } = {
  receive: ['receive.test.ts: rejects a valid snapshot with the wrong sha256'],
  safeguard: ['safeguard.test.ts: keeps the first copy when repeated'],
  'save-old-data': ['save-old-data.integration.test.ts: offers no snapshot that lacks writes'],
  build: [
    {
      when: "the new data has other member IDs than the other nodes' data",
      step: () => ({
        snapshot: 'snapshot.db',
        places: { dataDir: '/new', besideData: '/new-beside' },
        etcdVersion: '3.5.21',
        name: 'n1',
        token: 'r-2345',
        identity: restoredClusterIdentity([{ name: 'n1', peerUrls }], 'another-token'),
        revision: 1,
        withoutChecksum: false,
      }),
      context: smallNode,
      reason: 'members-differ',
    },
  ],
  'force-new-cluster': [
    { when: 'etcd is using the data', step: () => ({ places }) as never, context: smallNode, reason: 'data-in-use' },
    'force-new-cluster.integration.test.ts: refuses a running member, and a member that differs from the plan',
  ],
  rehearse: [
    'rehearse.test.ts: detects a missing container runtime',
    'rehearse.test.ts: reports a move across file systems',
  ],
  stop: [
    {
      when: "the pod's containers can't be stopped",
      step: () => ({
        workloads: [
          {
            by: 'static-pod',
            component: 'etcd',
            file: '/etcd.yaml',
            aside: '/aside/etcd.yaml',
            namespace: 'kube-system',
            pod: 'etcd-n1',
            container: 'etcd',
          },
        ],
        graceSeconds: 1,
        startsAgain: false,
      }),
      context: { root: new HostFilesystem(at('empty')), run: () => Promise.resolve('') },
      reason: 'runtime-not-found',
    },
    'start.test.ts: refuses to stop etcd if its files were moved after planning',
  ],
  exchange: [
    ...dataInUse,
    exchangeRefusal('the undo has begun', 'being-rolled-back', [...oldAndNew, 'beside/undone/member/db']),
    exchangeRefusal('the new data is gone', 'data-lost', ['data/member/db']),
    exchangeRefusal('the new data has vanished from its final place', 'data-lost', ['beside/old/member/db']),
    exchangeRefusal('the new WAL is gone', 'data-lost', [...oldAndNew, 'wal/0.wal'], withWal),
    exchangeRefusal('etcd was started by hand', 'data-came-back', [...oldAndNew, 'beside/old/member/db']),
    exchangeRefusal(
      'it would overwrite the old WAL',
      'data-came-back',
      [...oldAndNew, 'wal/0.wal', 'beside/old-wal/0.wal', 'beside/kubectl-etcd-new-wal/0.wal'],
      withWal,
    ),
  ],
  'set-aside': [
    ...dataInUse,
    'set-aside.test.ts: refuses to apply once the undo has begun',
    'set-aside.test.ts: fails if the member directory vanished after planning',
  ],
  'own-data': [
    { when: 'the file is a symbolic link', step: ownData('symlink'), reason: 'data-owner-not-set' },
    { when: 'the file has another hard link', step: ownData('hard-link'), reason: 'data-owner-not-set' },
  ],
  'member-remove': [
    {
      when: 'no quorum would remain',
      step: after('n3', { state: 'down' }, removeLeader),
      waits: true,
      reason: 'would-lose-quorum',
    },
    {
      when: 'a remaining voter has no leader',
      step: after('n3', { state: 'cut-off' }, removeLeader),
      waits: true,
      reason: 'would-lose-quorum',
    },
    {
      when: "another member answers at a voter's address",
      step: after('n3', { answersAs: 2 }, removeLeader),
      waits: true,
      reason: 'would-lose-quorum',
    },
    {
      when: 'no quorum confirms the member list',
      step: after('n1', { state: 'cut-off' }, removeLeader),
      waits: true,
      reason: 'no-quorum',
    },
    { when: 'the member remains the leader', step: () => removeLeader, waits: true, reason: 'leader-not-moved' },
  ],
  'member-add': [
    {
      when: 'a member has the peer URL',
      step: () => ({ name: 'n2', peerUrls, asLearner: false }),
      reason: 'peer-url-taken',
    },
  ],
  'member-update': [
    {
      when: 'the member is gone',
      step: () => ({ member: { id: 'a002', name: 'n2', peerUrls: [nobody] }, before: [] }),
      reason: 'membership-refused',
    },
  ],
  'member-promote': [
    { when: 'the learner is gone', step: () => ({ name: 'n2', peerUrls: [nobody] }), reason: 'member-gone' },
    {
      when: "the promoted member doesn't serve",
      step: after('n2', { state: 'down', peerURLs: [nobody] }, { name: 'n2', peerUrls: [nobody] }),
      waits: true,
      reason: 'member-not-well',
    },
  ],
  'catch-up': [
    {
      when: 'there is no member to catch up with',
      step: () => ({ places, ahead: { name: 'n2', url: nobody }, sizeBytes: 1 }),
      context: smallNode,
      waits: true,
      reason: 'member-not-in-sync',
    },
  ],
  defragment: [
    {
      when: 'the disk has no room for the copy',
      step: () => ({ endpoints: [{ name: 'n1', url: clientUrl }] }),
      context: { requireNeeds: refusing('no-room'), verifyAgain: () => Promise.resolve() },
      waits: true,
      reason: 'no-room',
    },
  ],
  settle: [
    {
      when: 'a member is down',
      step: () => ({ endpoints: [{ name: 'n2', url: nobody }] }),
      waits: true,
      reason: 'members-not-healthy',
    },
    {
      when: 'the rollback would restart this member while another is down',
      way: 'undo',
      step: () => ({ endpoints: [], neededToUndo: [{ name: 'n2', url: nobody }] }),
      waits: true,
      reason: 'members-not-healthy',
    },
    { when: 'a member has a cluster of its own', step: () => ({ endpoints: withSplinter }), ...unhealthy },
    {
      when: 'a quorum is back, but a member has a cluster of its own',
      step: () => ({ endpoints: withSplinter, quorum: { size: 2, including: [] } }),
      ...unhealthy,
    },
    {
      when: 'too few members are back',
      step: after('n3', { state: 'down' }, { endpoints, quorum: { size: 3, including: [] } }),
      ...unhealthy,
    },
    {
      when: 'the quorum lacks a required member',
      step: after('n3', { state: 'down' }, { endpoints, quorum: { size: 2, including: ['n3'] } }),
      ...unhealthy,
    },
    'settle.integration.test.ts: never accepts a wiped member',
  ],
  'await-settings': [
    {
      when: 'etcd runs without the new setting',
      step: () => ({ etcdFlags: { 'log-level': 'warn' } }),
      context: { etcdOptions: () => Promise.resolve(new Map([['log-level', 'info']])) },
      reason: 'settings-rejected',
    },
  ],
  'exchange-configuration': [
    'exchange-configuration.test.ts: overwrites neither the original nor a file that has appeared since the plan',
  ],
  'put-back-files': [
    {
      when: 'etcd would start on an empty directory',
      step: () => ({ component: 'etcd', files: [], reloadsUnits: true, startsEtcdOn: at('empty') }),
      reason: 'cluster-changed',
    },
    {
      when: 'the file was edited after planning',
      step: () => ({
        component: 'etcd',
        files: [{ path: at('files/plain'), aside: at('files/aside'), sha256: otherHash }],
        reloadsUnits: true,
      }),
      reason: 'cluster-changed',
    },
  ],
  'start-component': [
    {
      when: 'etcd would start on an empty directory',
      step: () => ({ runsAs: { by: 'systemd', unit: 'etcd.service' }, startsEtcdOn: at('empty') }),
      reason: 'cluster-changed',
    },
  ],
  'stage-authorities': [
    {
      when: 'the file now holds another CA',
      step: () => ({
        authorities: [
          { file: at('files/ca.crt'), certificate: createCertificateAuthority({ clusterName: 'b' }).certificate },
        ],
      }),
      reason: 'authority-unusable',
    },
  ],
  'exchange-files': [
    {
      when: 'the staged file is gone',
      step: () => ({ files: [{ file: at('files/plain'), had: true }] }),
      reason: 'certificate-not-issued',
    },
  ],
  'exchange-certificates': ['exchange-certificates.test.ts: certificate-not-issued'],
  'fetch-authority': ['fetch-authority.test.ts: changes nothing if the node has a different key'],
  check: [
    { when: 'a key is missing', step: () => ({ ...restored, liveKeys: 5 }), reason: 'keys-differ' },
    { when: "the members' data differs", step: after('n3', { hash: 2 }, restored), reason: 'members-differ' },
    { when: 'the revision is too low', step: () => ({ ...restored, revisionAtLeast: 15 }), ...unhealthy },
    { when: 'a member is still in the old cluster', step: after('n3', { clusterId: 8 }, restored), ...unhealthy },
    { when: 'two nodes run the same member', step: after('n3', { answersAs: 2 }, restored), ...unhealthy },
    { when: 'a member has another member list', step: () => ({ ...restored, endpoints: withSplinter }), ...unhealthy },
  ],
  write: [
    {
      when: "etcd doesn't take the write",
      step: () => ({}),
      context: { etcd: () => Promise.resolve({ ...endpoint, url: nobody }) },
      reason: 'write-refused',
    },
  ],
  start: ["watch-exits.test.ts: ends a wait with the component's own error if it rejects a flag"],
  'update-records': ['update-records.test.ts: fails if a new Node is deleted before it gets its role'],
  disarm: ['preconditions.test.ts: never clears the CORRUPT alarm of a current member'],
  'list-members': { hasNoPrecondition: 'it repeats the `start` step' },
  'draft-configuration': ['start.test.ts: a draft neither replaces nor deletes'],
  'replace-addresses': { hasNoPrecondition: 'it keeps the originals' },
  'restart-kubelet': { hasNoPrecondition: 'containers survive the restart' },
  compact: { hasNoPrecondition: 'the plan confirms the loss of the history' },
  fence: { hasNoPrecondition: 'the assumption `silent` covers it' },
  'lift-fence': { hasNoPrecondition: 'the assumption `fence` covers it' },
  'record-cluster': { hasNoPrecondition: 'it only changes the register' },
  'issue-certificates': [
    {
      when: "the CA's key is gone",
      step: () => ({
        pairs: [
          {
            certFile: at('files/new.crt'),
            keyFile: at('files/new.key'),
            authority: { certFile: at('files/ca.crt'), keyFile: at('files/ca.key') },
            profile: memberProfile('n1', []),
          },
        ],
      }),
      reason: 'authority-unusable',
    },
  ],
  'kubeadm-join': ['kubeadm-join.test.ts: leaves a machine alone that has'],
  'issue-kubeconfigs': { hasNoPrecondition: 'it only stages new files' },
  canary: { hasNoPrecondition: 'it only tests, and warns' },
  'move-records': patchesObjects,
  'record-settings': patchesObjects,
  'publish-authority': patchesObjects,
  'publish-control-plane': ['update-records.test.ts: deletes only lost control-plane Nodes'],
};

describe.each(Object.entries(table))('the step %s', (kind, row) => {
  for (const entry of 'hasNoPrecondition' in row ? [] : row) {
    if (typeof entry === 'string') {
      test(`is also tested in ${entry}`, () => {
        const [file, title] = entry.split(': ');
        expect(readFileSync(`${import.meta.dirname}/${file}`, 'utf8')).toContain(title);
      });
      continue;
    }
    const { when, files = [], step, reason, way = 'apply', context, waits } = entry;
    test(`refuses to ${way} if ${when}`, async () => {
      for (const file of files) putFile(at(`files/node/${file}`), '');
      const before = observe();
      if (waits) skipWaits();
      const executable = toExecutableStep({ kind, ...step() } as Step);
      await expect(executable[way](contextWith(context))).rejects.toMatchObject({ reason });
      expect(observe()).toEqual(before);
    });
  }
});

test("undoing `member-add` or `member-promote` never removes a member that the operation didn't add", async () => {
  const learner = { name: 'n2', peerUrls: [nobody], asLearner: true };
  etcd.set('n2', { isLearner: true, peerURLs: [nobody] });
  const before = observe();
  const undoBoth = async () => {
    for (const kind of ['member-add', 'member-promote'] as const) {
      await toExecutableStep({ kind, ...learner }).undo(contextWith());
    }
  };
  await undoBoth();
  const priorIds = `operation/before-${Buffer.from(nobody).toString('hex')}.json`;
  writeFileSync(at(priorIds), JSON.stringify(['1', '2', '3']));
  await undoBoth();
  expect(observe()).toEqual(before);
});

test('`disarm` never clears the CORRUPT alarm of a current member', async () => {
  etcd.alarms.push({ memberID: 2, alarm: 'CORRUPT' });
  const before = observe();
  await toExecutableStep({ kind: 'disarm', all: true }).apply(contextWith());
  expect(observe()).toEqual(before);
});

test("`safeguard` doesn't pass a damaged database off as a safety snapshot", async () => {
  const [structure] = await structuresOf(etcd.snapshot);
  etcd.snapshot = Buffer.from(resealed(flipped(etcd.snapshot, structure?.offset ?? 0)));
  await toExecutableStep({ kind: 'safeguard', file: 'before.db', places }).apply(contextWith());
  expect(globSync('before.db*', { cwd: at('operation') })).toEqual(['before.db.damaged']);
});

test('a change of the membership is never sent twice if its outcome is unclear', async () => {
  skipWaits(11_000);
  const send = jest.fn(() => Promise.reject(new GrpcError(14, 'etcdserver: request timed out')));
  const change = changeMembership({ what: 'adding n4', send, isDone: () => false }, contextWith());
  await expect(change).rejects.toMatchObject({ reason: 'membership-unclear' });
  expect(send).toHaveBeenCalledTimes(1);
});

test.each([
  ['a backup is reading the database', () => undefined, () => Promise.resolve(), 'member-busy'],
  [
    'the cluster can no longer spare the member',
    () => new DisposableStack(),
    refusing('members-not-healthy'),
    'members-not-healthy',
  ],
])("`defragment` doesn't begin if %s", async (_, tryExclusive, verifyAgain, reason) => {
  skipWaits();
  const admission = { askReadersToLeave: () => false, tryExclusive };
  const own = () => Promise.resolve({ ...endpoint, admission } as never);
  const before = observe();
  const step = toExecutableStep({ kind: 'defragment', endpoints: endpoints.slice(0, 1) });
  await expect(
    step.apply(contextWith({ etcd: own, verifyAgain, requireNeeds: () => Promise.resolve() })),
  ).rejects.toMatchObject({ reason });
  expect(observe()).toEqual(before);
});
