/** Calls each guard directly, on both sides of each of its conditions. In a whole plan, one guard can hide another. */
import type { ClusterView } from '../../../core/cluster/view/view.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Cluster } from '../../../plugin/cluster/cluster.ts';
import { clockNotAhead } from '../../../plugin/safety/clock-guard.ts';
import * as lossGuards from '../../../plugin/safety/loss-guards.ts';
import * as newDataGuards from '../../../plugin/safety/new-data-guards.ts';
import * as ownDataGuards from '../../../plugin/safety/own-data-guards.ts';
import { fitsClusterVersion, fitsOwnData } from '../../../plugin/safety/version-guards.ts';
import { copy, type Copy } from '../repairs/nodes-with-data.ts';
import { describeGuard, nothing } from './describe-guard.ts';
import {
  inStep,
  up,
  down,
  withData,
  withEtcd,
  detached,
  kubeletDown,
  asUnit,
  empty,
  unmounted,
  restored,
  expelling,
  unknown,
  unread,
  hangs,
  three,
  advertising,
  otherPort,
  otherHost,
  all,
  divided,
  parted,
} from './states.ts';

const damaged = { damage: { foundAt: '2026-11-21T08:00:00Z', why: 'page 7 is torn' } };
const forced = (state: NodeState) => withEtcd(state, { initial: { forcesNewCluster: true } });

const viaCp1 = { 'change-members': ['cp1'] };
describeGuard('writesKeptByCluster', lossGuards.writesKeptByCluster, [
  [
    'the node is ahead',
    [down(2, {}, copy(2, { 2: 130 })), up(0), up(1)],
    /^consent: .*\[loses the writes that only cp3 has/,
    viaCp1,
  ],
  [
    'the node went on alone',
    [down(0, {}, { ...restored, newestRevision: 50 }), up(1), up(2)],
    /^warn: .*\[loses the writes that only cp1/,
    { 'change-members': ['cp2'] },
  ],
  ["the node's data wasn't read", [unread, up(0), up(1)], /^warn: the data on cp3 could not be read/, viaCp1],
  [
    'the node has no data',
    [empty(unread), up(0), up(1)].map((state) => ({ ...state, data: undefined })),
    nothing,
    viaCp1,
  ],
  ['the node has reported nothing', [unknown(2), up(0), up(1)], nothing, viaCp1],
]);

const withSetAside = (state: NodeState, more: Partial<Copy>) =>
  withData(state, { setAside: [{ ...copy(1, { 2: 130 }), folder: '/old', ...more }] });
const newAndEmpty: Copy = { ...copy(1, {}), clusterId: 'beef' };
const remnant: Copy = { ...newAndEmpty, revision: undefined, log: undefined };
describeGuard('writesKeptBySource', lossGuards.writesKeptBySource, [
  [
    'another member is ahead',
    [down(0), down(1, {}, copy(1, { 2: 130 }))],
    /^warn: this loses the writes that only cp2 has[^\n]*$/,
  ],
  [
    'a salvage takes the missing writes from that member',
    [down(0), down(1, {}, copy(1, { 2: 130 }))],
    nothing,
    { 'salvage-from': ['cp1'] },
  ],
  [
    "the cluster's data that was set aside is ahead",
    [down(0), withSetAside(down(1), {})],
    /only cp2 has \(\/old is at/,
  ],
  [
    'the source is a new cluster, and the real data was set aside',
    [down(0), withSetAside(down(1), { clusterId: 'beef' })],
    /only cp2 has/,
  ],
  ['the data from before a restore was set aside', [down(0, {}, restored), withSetAside(empty(down(1)), {})], nothing],
  ['another member has a new cluster without writes', [down(0), down(1, {}, newAndEmpty)], nothing],
  [
    'another member has a new cluster with one write',
    [down(0), down(1, {}, { ...copy(1, { 2: 1 }), clusterId: 'beef', newestRevision: 2 })],
    /only cp2 has/,
  ],
  ["another member's remaining files show no write", [down(0), down(1, {}, remnant)], nothing],
  ["the source's data wasn't read", [down(0, { data: undefined }), down(1)], nothing],
  ["another member's data wasn't read", [down(0), down(1, { data: undefined }, copy(1, { 2: 130 }))], nothing],
  [
    "a salvage can't merge another member's history, whichever has the later term",
    parted.slice(0, 2),
    /^warn: this loses the writes that only cp2 has/,
    { 'salvage-from': ['cp1'] },
  ],
  [
    "a salvage can't merge another member's history",
    parted.slice(0, 2).toReversed(),
    /^warn: this loses the writes that only cp1 has/,
    { 'salvage-from': ['cp2'] },
  ],
]);

describeGuard('dataWasRead', lossGuards.dataWasRead, [
  ["a member's disk couldn't be read", [unknown(0), up(1, hangs)], /^warn: .*could not be checked, on cp2 \[loses/],
  ['that node runs no etcd', [up(0), up(1, { ...hangs, etcd: undefined })], nothing],
  ['the node itself has no data to lose', [empty(down(0)), up(1, hangs)], nothing],
]);

describeGuard('sourceUndamaged', lossGuards.sourceUndamaged, [
  [
    'values are corrupt',
    [down(0, {}, { ...inStep(0), alteredCount: 2 })],
    /^warn: this keeps 2 corrupt.*--dead=cp3 \[loses/,
    { 'declare-dead': ['cp3'] },
  ],
  ['the database is damaged', [down(0, damaged)], /^warn: the database on cp1 is damaged/],
]);

/** One hash for each node: a number, or a number with the revisions that it covers. */
const hashed =
  (...hashes: readonly (number | object | undefined)[]) =>
  ({ nodes }: Cluster) => ({
    nodes: nodes.map((node, at) => {
      const hash = hashes[at];
      const fields = typeof hash === 'number' ? { hash } : hash;
      return { ...node, hash: fields && { revision: 91, compactRevision: -1, hash: 2, ...fields } };
    }),
  });
const four = [...three, up(2, { node: 'cp4' })];
describeGuard('valuesKeptByCluster', lossGuards.valuesKeptByCluster, [
  [
    'only the node has its values',
    three,
    /^warn: .*\[loses the values that only cp1 has\]$/,
    {},
    hashed(1, 2, undefined),
  ],
  ['the node shares its values with another', three, /^warn: [^[]*$/, {}, hashed(1, 1, 2)],
  [
    'half of the members disagree',
    four,
    /^warn: [^[]*$/,
    {},
    (cluster) => ({
      ...hashed(1, 1, 2, 2)(cluster),
      view: { ...cluster.view, cluster: undefined, others: [], stopped: [] },
    }),
  ],
  ['the other hash is of another revision', three, nothing, {}, hashed(1, { revision: 92 })],
  ['the other hash is after another compaction', three, nothing, {}, hashed(1, { compactRevision: 5 })],
  ['the other hash is of another cluster', [up(0, {}, restored), up(1), up(2)], nothing, {}, hashed(1, 2)],
  ['the node has no hash', [up(1), up(0), up(2)], nothing, {}, hashed(undefined, 1, 2)],
  [
    'the node has no hash, and is listed last',
    three,
    nothing,
    {},
    (cluster) => ({ nodes: hashed(undefined, 1, 2)(cluster).nodes.toReversed() }),
  ],
]);
describeGuard('valuesKeptBySource', lossGuards.valuesKeptBySource, [
  ['no hash has a majority', three, /^warn: .*\[loses the values that differ/, {}, hashed(1, 2, 3)],
  [
    'only half of the members agree with the source',
    three,
    /^warn: .*\[loses the values that differ/,
    {},
    hashed(1, 2),
  ],
]);
describeGuard('valuesKeptBySnapshot', lossGuards.valuesKeptBySnapshot, [
  ['a restore replaces differing values', three, /^warn: /, {}, hashed(1, 1, 2)],
  ['the data comes from members', three, nothing, { 'copy-from': ['cp1'], 'recover-from': ['cp1'] }, hashed(1, 1, 2)],
]);

describeGuard('diskMounted', newDataGuards.diskMounted, [
  ["the disk isn't mounted", [unmounted(down(0))], /^doubt: cp1: nothing is mounted at \/mnt/],
]);

const rejecting = down(0, { process: { state: 'exited', lastError: 'flag provided but not defined: -x' } });
describeGuard('settingsAccepted', newDataGuards.settingsAccepted, [
  ['etcd rejects a setting', [rejecting], /^refuse settings-rejected: /],
  ['the plan corrects the settings', [rejecting], nothing, { 'correct-settings': ['cp1'] }],
]);

const fixedFlags = { etcdFlagsFixed: 'a script passes them' };
describeGuard('forceFlagRemovable', newDataGuards.forceFlagRemovable, [
  ["the flag can't be edited", [forced(down(0, fixedFlags))], /^refuse setting-not-editable: /],
  ["the flag isn't set", [withEtcd(down(0, fixedFlags), { initial: undefined })], nothing],
  ["the node's etcd is unknown", [unknown(0)], nothing],
]);

const restoring = { 'replace-data': ['cp1', 'cp2'] };
describeGuard('listensAtPeerUrl', newDataGuards.listensAtPeerUrl, [
  [
    'a restore is sure to fail',
    [advertising(otherPort)],
    /^refuse peer-url-dead: .*set --initial-advertise-peer-urls/,
    restoring,
  ],
  [
    'NAT may forward the address',
    [advertising(otherPort, otherHost)],
    /^doubt: cp1: this node's member would advertise/,
    restoring,
  ],
  ['the plan corrects the address', [advertising(otherPort)], nothing, { ...restoring, 'correct-addresses': ['cp1'] }],
]);

const starting = { 'start-on-own-data': ['cp1'] };
const renewing = { ...starting, 'correct-certificates': ['cp1'] };
const notStartable = /^refuse member-not-startable: .*kubectl etcd doctor\]$/;
const startsAnyway = /^warn: etcd on cp1 starts although/;
const rivals = [down(0, {}, expelling), down(1), down(2)];
const undecided = ({ view }: Cluster) => ({
  view: {
    ...view,
    cluster: undefined,
    stopped: [...view.stopped, ...(view.cluster ? [view.cluster] : [])],
  } as ClusterView,
});
describeGuard('dataFitsCluster', ownDataGuards.dataFitsCluster, [
  ['there is no data', [empty(down(0)), down(1), down(2)], notStartable, starting],
  ["the disk isn't mounted", [unmounted(down(0))], /^refuse member-not-startable: .*\[next mount the disk/, starting],
  [
    'a renewal in an outage lets the kubelet start an empty etcd',
    [empty(down(0)), down(1), down(2)],
    startsAnyway,
    renewing,
  ],
  [
    'a renewal in an outage lets the kubelet start etcd without its disk',
    [unmounted(down(0)), down(1), down(2)],
    startsAnyway,
    renewing,
  ],
  [
    'a renewal in an outage would itself start an empty etcd',
    [asUnit(empty(down(0))), down(1), down(2)],
    notStartable,
    renewing,
  ],
  [
    'a renewal would start an empty etcd beside serving members',
    [empty(down(0)), up(1), up(2)],
    notStartable,
    renewing,
  ],
  ['a renewal chooses one of several clusters', rivals, startsAnyway, renewing, undecided],
  [
    'a renewal would start forced data, although the real cluster is known',
    [down(0, {}, expelling), up(1), up(2)],
    notStartable,
    renewing,
    ({ view }) => ({ view: { ...view, quorum: { ...view.quorum, voters: [] } } as unknown as ClusterView }),
  ],
  [
    'that choice ignores an unreachable node',
    rivals,
    notStartable,
    renewing,
    (cluster) => ({
      ...undecided(cluster),
      unreachableNodes: new Map([['cp4', new Failure({ reason: 'node-not-reached', what: 'it is off' })]]),
    }),
  ],
  ['a renewal would start two clusters', divided, notStartable, { ...renewing, 'start-on-own-data': all }],
  ['only one of two clusters is started', divided, nothing, starting],
]);

const refusedDetached = /^refuse data-detached: /;
describeGuard('dataAttached', ownDataGuards.dataAttached, [
  ['the data is replaced anyway', [up(0, detached)], /^warn: .*a rollback cannot/, { 'replace-data': ['cp1'] }],
  [
    'the cluster is recovered from that data',
    [up(0, detached)],
    refusedDetached,
    { 'replace-data': ['cp1'], 'recover-from': ['cp1'] },
  ],
  ['that data is salvaged', [up(0, detached)], refusedDetached, { 'replace-data': ['cp1'], 'salvage-from': ['cp1'] }],
  ['only a stopped kubelet is started', [up(0, { ...detached, ...kubeletDown })], nothing, starting],
  [
    'etcd is stopped while the kubelet is',
    [up(0, { ...detached, ...kubeletDown })],
    refusedDetached,
    { stop: ['cp1'] },
  ],
  [
    'etcd is defragmented while the kubelet is stopped',
    [up(0, { ...detached, ...kubeletDown })],
    refusedDetached,
    { defragment: ['cp1'] },
  ],
  ['a unit is started', [asUnit(up(0, detached))], refusedDetached, starting],
  ["etcd's setup is unknown", [{ ...unknown(0), ...detached }], refusedDetached, starting],
]);

describeGuard('notForced', ownDataGuards.notForced, [
  ['the flag is set', [forced(down(0, { members: undefined }))], /^refuse setting-not-editable: /],
  ['the plan removes the flag', [forced(down(0))], nothing, { 'correct-force-flag': ['cp1'] }],
  ["the node's etcd is unknown", [unknown(0)], nothing],
  ['the flags are unknown', [withEtcd(down(0), { initial: undefined })], nothing],
]);
describeGuard('survivesRestart', ownDataGuards.survivesRestart, [
  [
    'a damaged member serves',
    [up(0, { ...damaged, obstacles: undefined })],
    /^refuse member-damaged: /,
    { stop: ['cp1'] },
  ],
  ['a damaged member is down', [down(0, damaged)], /^warn: cp1: /, { stop: ['cp1'] }],
]);
describeGuard('survivesRewrite', ownDataGuards.survivesRewrite, [
  ['the database is damaged', [up(0, damaged)], /^refuse member-damaged: /],
  ['the database is intact', [up(0)], nothing],
]);

const clocks =
  (aheadMs: number) =>
  ({ nodes }: Cluster) => ({
    nodes: nodes.map((node, at) => (at === 0 ? { ...node, clock: { aheadMs, uncertaintyMs: 1 } } : node)),
    quorum: 'kept' as const,
  });
describeGuard('clockNotAhead', clockNotAhead, [
  ['the clock is 23 hours ahead', three, nothing, {}, clocks(23 * 3_600_000)],
  ['the clock is further ahead', three, /^refuse clocks-differ: /, {}, clocks(23 * 3_600_000 + 1)],
]);

const joining = { 'copy-from': ['cp1'], 'replace-data': ['cp3'] };
const oldEtcd = { etcdVersion: '3.4.20' };
describeGuard('fitsClusterVersion', fitsClusterVersion, [
  [
    'the others run a newer etcd',
    [down(2, oldEtcd), up(1), up(0)],
    /^refuse etcd-too-old: .*cannot join cp1, cp2, .*set etcd's image/,
    joining,
  ],
  [
    "another member's data is newer",
    [down(2, oldEtcd), up(0, { dataVersion: '3.5' })],
    /^refuse etcd-too-old: /,
    joining,
  ],
  ['a stopped member has a newer etcd', [down(2, oldEtcd), up(0), down(1)], /^refuse etcd-too-old: /, joining],
  ["a voter's version is unknown", [down(2, oldEtcd), up(0)], nothing, joining],
]);
describeGuard('fitsOwnData', fitsOwnData, [
  ['the data is newer', [down(0, { ...oldEtcd, dataVersion: '3.5' })], /^refuse etcd-too-old: /],
  ['the data has the same version', [down(0, { dataVersion: '3.5' })], nothing],
]);
