/** What each kind of step needs on a node. Pure. See agent/operation/steps/DESIGN.md. */
import { posix } from 'node:path';
import { omitUndefined } from '../defined.ts';
import { operationKinds } from './kinds.ts';
import type { NodeRequirement, PreflightRequest, PlannedEtcdConfig } from './needs.ts';
import type { DataDirectories } from './places.ts';
import { allSteps, type NodeStep, type Plan } from './plan.ts';
import type { Step, StepKind, StepOfKind } from './steps.ts';
import type { Workload } from './workload.ts';

const mib = 1024 ** 2;
/** etcd preallocates the current and the next file of its write-ahead log. */
const logBytes = 128 * mib;
/** Extra space, because the database may grow while the operation runs. */
const growthBytes = 128 * mib;
/** The space that new data takes in addition to its database. */
export const dataOverheadBytes = logBytes + growthBytes;
const journalBytes = mib / 4;

/** The request for the agent of `node`. @param pending the remaining steps on all nodes. */
export function preflightRequestFor(
  plan: Plan,
  node: string,
  pending: readonly NodeStep[] = allSteps(plan),
): PreflightRequest {
  const on = (steps: readonly NodeStep[]) =>
    steps.filter((each) => each.node === node || affectsAllMembers(each.does)).map(({ does }) => does);
  const around = { planned: on(allSteps(plan)), pending: on(pending) };
  const needs: NodeRequirement[] = [
    { need: 'writable' },
    { need: 'space', bytes: journalBytes },
    ...around.pending.flatMap((step) => needsOfStep(step, around)),
  ];
  // Space requirements add up; every other need is checked once.
  const distinct = new Map(needs.map((each, at) => [each.need === 'space' ? at : JSON.stringify(each), each]));
  return {
    purpose: operationKinds[plan.kind].purpose,
    ...omitUndefined({ etcd: plan.etcd }),
    needs: [...distinct.values()],
  };
}

/** These steps run on one node, but make other members write to their disks. */
function affectsAllMembers({ kind }: Step): boolean {
  return kind === 'compact' || kind === 'defragment';
}

/** The other steps that concern the same node. */
interface Around {
  readonly planned: readonly Step[];
  readonly pending: readonly Step[];
}

const nothing = () => [];

const table: { readonly [Kind in StepKind]: (step: StepOfKind<Kind>, around: Around) => NodeRequirement[] } = {
  receive: ({ sizeBytes, isFetched }) => [{ need: 'space', bytes: isFetched === true ? 0 : sizeBytes }],
  safeguard: ({ places }) => [{ need: 'space', bytes: 0, copyOf: memberIn(places) }],
  build: ({ places }, { planned }) => [...newData(places, snapshotBytes(planned)), { need: 'memory' }],
  'force-new-cluster': forceNewCluster,
  rehearse: ({ places }) => writableData(places),
  stop: ({ workloads }) => workloads.flatMap(movable),
  exchange: ({ places }) => writableData(places),
  'set-aside': ({ places }) => writableData(places),
  start,
  'list-members': (step, around) => start({ ...step, kind: 'start' }, around),
  'catch-up': ({ places, sizeBytes }) => newData(places, sizeBytes),
  compact: () => [{ need: 'space-to-compact' }],
  defragment,
  'draft-configuration': ({ workload }) => movable(workload),
  'issue-certificates': ({ pairs }) => pairs.flatMap(newPair),
  'exchange-certificates': ({ pairs }) => pairs.flatMap(replaceablePair),
  'issue-kubeconfigs': ({ kubeconfigs }) => kubeconfigs.flatMap(newFile),
  'stage-authorities': ({ authorities }) => authorities.flatMap(newFile),
  'exchange-files': ({ files }) => files.map(({ file }) => ({ need: 'replaceable', file })),
  'fetch-authority': ({ authorities }) => authorities.flatMap(newPair),
  'replace-addresses': ({ files }) => files.map((file) => ({ need: 'replaceable', file })),
  'put-back-files': ({ files }) => files.flatMap(({ path }) => newFile({ file: path })),
  // These steps only talk to etcd, an API server or systemd, or write a few bytes to the agent's state.
  fence: nothing,
  'own-data': nothing,
  'lift-fence': nothing,
  'member-remove': nothing,
  'member-add': nothing,
  'member-update': nothing,
  'move-records': nothing,
  'member-promote': nothing,
  check: nothing,
  disarm: nothing,
  write: nothing,
  canary: nothing,
  settle: nothing,
  'await-settings': nothing,
  'record-settings': nothing,
  'record-cluster': nothing,
  'start-component': nothing,
  'restart-kubelet': nothing,
  'publish-control-plane': nothing,
  'update-records': nothing,
  'publish-authority': nothing,
};

function needsOfStep<Kind extends StepKind>(
  step: StepOfKind<Kind> & { readonly kind: Kind },
  around: Around,
): NodeRequirement[] {
  return table[step.kind](step, around);
}

function find<Kind extends StepKind>(steps: readonly Step[], kind: Kind): StepOfKind<Kind> | undefined {
  return steps.find((step): step is StepOfKind<Kind> => step.kind === kind);
}

function snapshotBytes(planned: readonly Step[]): number {
  return find(planned, 'receive')?.sizeBytes ?? 0;
}

function memberIn({ dataDir }: DataDirectories): string {
  return posix.join(dataDir, 'member');
}

/** The old data stays on the disk, so none of its space is reused. */
function newData({ dataDir, walDir = dataDir }: DataDirectories, databaseBytes: number): NodeRequirement[] {
  return [
    { need: 'space', folder: dataDir, bytes: databaseBytes + growthBytes },
    { need: 'space', folder: walDir, bytes: logBytes },
  ];
}

function forceNewCluster({ places, raised }: StepOfKind<'force-new-cluster'>): NodeRequirement[] {
  const { dataDir, walDir } = places;
  const copy = (folder: string, copyOf: string): NodeRequirement => ({ need: 'space', folder, bytes: 0, copyOf });
  return [
    ...newData(places, 0),
    copy(dataDir, memberIn(places)),
    ...(walDir === undefined ? [] : [copy(walDir, walDir)]),
    // Raising the revision builds a second database from the copy.
    ...(raised === undefined ? [] : [copy(dataDir, posix.join(memberIn(places), 'snap/db'))]),
  ];
}

function writableData({ dataDir, walDir, besideData, besideWal }: DataDirectories): NodeRequirement[] {
  const folders = [dataDir, walDir, besideData, besideWal].filter((folder) => folder !== undefined);
  return folders.map((folder) => ({ need: 'writable', folder }));
}

/** What stopping and starting a static pod needs: its manifest is renamed out of the kubelet's folder and back. */
function movable(workload: Workload): NodeRequirement[] {
  if (workload.by !== 'static-pod') return [];
  return [workload.file, workload.aside].map((file) => ({ need: 'replaceable', file }));
}

function start({ workloads, etcdFlags, etcdServers }: StepOfKind<'start'>, around: Around): NodeRequirement[] {
  return workloads.flatMap((workload): NodeRequirement[] => {
    const isEtcd = workload.component === 'etcd';
    const isEdited = isEtcd ? etcdFlags !== undefined : etcdServers !== undefined;
    const edited = isEdited && workload.by !== 'process' ? workload.configuration : undefined;
    const draft = find(around.planned, 'draft-configuration')?.text;
    const moves = find(around.pending, 'replace-addresses')?.moves;
    return [
      ...movable(workload),
      ...(edited === undefined ? [] : [{ need: 'replaceable', file: edited.file } as const]),
      ...(isEtcd ? startEtcd({ workload, ...omitUndefined({ draft, moves }) }, around.planned) : []),
    ];
  });
}

function startEtcd(etcd: PlannedEtcdConfig, planned: readonly Step[]): NodeRequirement[] {
  const database = databaseAfter(planned);
  const data = find(planned, 'set-aside') === undefined ? 'existing' : 'empty';
  return [
    { need: 'listeners', etcd },
    { need: 'space-to-start', etcd },
    ...(find(planned, 'own-data') === undefined ? [{ need: 'ownership', etcd, data } as const] : []),
    ...(database === undefined ? [] : [{ need: 'quota', etcd, database } as const]),
  ];
}

/** The database that must fit in etcd's quota; undefined if the operation doesn't change the data. */
function databaseAfter(planned: readonly Step[]) {
  if (find(planned, 'force-new-cluster') !== undefined) return 'own';
  const joining = find(planned, 'catch-up');
  if (joining !== undefined) return { url: joining.ahead.url };
  if (find(planned, 'build') === undefined) return undefined;
  const shrinking = find(planned, 'defragment');
  return { bytes: shrinking === undefined ? snapshotBytes(planned) : (shrinking.liveBytes ?? 0) };
}

function defragment({ endpoints, liveBytes = 0 }: StepOfKind<'defragment'>, { pending }: Around): NodeRequirement[] {
  // In a restore, the database to be defragmented is not on the node yet.
  const folder = find(pending, 'exchange')?.places.dataDir;
  if (folder !== undefined) return [{ need: 'space', folder, bytes: liveBytes }];
  const compactsFirst = find(pending, 'compact') !== undefined;
  return [{ need: 'space-to-defragment', members: endpoints.map(({ name }) => name), compactsFirst }];
}

interface Pair {
  readonly certFile: string;
  readonly keyFile: string;
}

function replaceablePair({ certFile, keyFile }: Pair): NodeRequirement[] {
  return [certFile, keyFile].map((file) => ({ need: 'replaceable', file }));
}

function newPair(pair: Pair): NodeRequirement[] {
  return [...replaceablePair(pair), ...newFile({ file: pair.certFile })];
}

function newFile({ file }: { readonly file: string }): NodeRequirement[] {
  return [
    { need: 'replaceable', file },
    { need: 'space', folder: posix.dirname(file), bytes: mib / 16 },
  ];
}
