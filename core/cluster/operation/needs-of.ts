/** What each kind of step needs on a node. Pure. See agent/operation/steps/DESIGN.md. */
import { posix } from 'node:path';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { connectionNeeds } from './connections-of.ts';
import { operationKinds } from './kinds.ts';
import { pathsForKubelet } from './kubeadm-join.ts';
import type { NodeRequirement, PreflightRequest, PlannedEtcdConfig } from './needs.ts';
import type { DataDirectories } from './locations.ts';
import { allSteps, type NodeStep, type Plan } from './plan.ts';
import type { Step, StepKind, StepOfKind } from './steps.ts';
import type { Workload } from './workload.ts';

const mib = 1024 ** 2;
/** etcd preallocates the current and the next file of its write-ahead log. */
const preallocatedWalBytes = 128 * mib;
/** Extra space, because the database may grow while the operation runs. */
const growthMarginBytes = 128 * mib;
/** The space that new data takes in addition to its database. */
export const dataOverheadBytes = preallocatedWalBytes + growthMarginBytes;
const journalBytes = mib / 4;

/**
 * Builds the preflight request that asks the agent on `node` to check the plan's requirements.
 * @param pendingSteps the remaining steps on all nodes.
 */
export function preflightRequestFor(
  plan: Plan,
  node: string,
  pendingSteps: readonly NodeStep[] = allSteps(plan),
): PreflightRequest {
  const stepsForNode = (steps: readonly NodeStep[]) =>
    steps.filter((step) => step.node === node || affectsAllMembers(step.does)).map(({ does }) => does);
  const nodeSteps = {
    plannedSteps: stepsForNode(allSteps(plan)),
    pending: stepsForNode(pendingSteps),
    nodes: plan.nodes,
    operation: plan.id,
  };
  const needs: NodeRequirement[] = [
    { need: 'writable' },
    { need: 'space', bytes: journalBytes },
    ...nodeSteps.pending.flatMap((step) => needsOfStep(step, nodeSteps)),
    ...connectionNeeds(plan, node, pendingSteps),
  ];
  // Space requirements add up; every other need is checked once.
  const distinctNeeds = new Map(
    needs.map((need, index) => [need.need === 'space' ? index : JSON.stringify(need), need]),
  );
  return {
    purpose: operationKinds[plan.kind].purpose,
    ...omitUndefined({ etcd: plan.etcd }),
    needs: [...distinctNeeds.values()],
  };
}

/** Whether the step makes other members write to their disks, even though it runs on only one node. */
function affectsAllMembers({ kind }: Step): boolean {
  return kind === 'compact' || kind === 'defragment';
}

/** The other steps that concern the same node. */
interface NodeSteps {
  readonly plannedSteps: readonly Step[];
  readonly pending: readonly Step[];
  /** All nodes of the plan. */
  readonly nodes: string[];
  readonly operation: string;
}

const noNeeds = () => [];

const needsByKind: {
  readonly [Kind in StepKind]: (step: StepOfKind<Kind>, nodeSteps: NodeSteps) => NodeRequirement[];
} = {
  receive: ({ sizeBytes, isFetched }) => [{ need: 'space', bytes: isFetched === true ? 0 : sizeBytes }],
  safeguard: ({ places }) => [{ need: 'space', bytes: 0, copyOf: memberDirOf(places) }],
  // `safeguard` has asked for the space.
  'save-old-data': noNeeds,
  build: ({ places }, { plannedSteps }) => [...newDataNeeds(places, snapshotBytes(plannedSteps)), { need: 'memory' }],
  'force-new-cluster': forceNewClusterNeeds,
  rehearse: ({ places }) => writableDataNeeds(places),
  stop: ({ workloads }) => workloads.flatMap(manifestMoveNeeds),
  exchange: ({ places }) => writableDataNeeds(places),
  'set-aside': ({ places }) => writableDataNeeds(places),
  start: startNeeds,
  'list-members': (step, nodeSteps) => startNeeds({ ...step, kind: 'start' }, nodeSteps),
  'catch-up': ({ places, sizeBytes }) => newDataNeeds(places, sizeBytes),
  compact: () => [{ need: 'space-to-compact' }],
  defragment: defragmentNeeds,
  'draft-configuration': ({ workload }) => manifestMoveNeeds(workload),
  'issue-certificates': ({ pairs }) => pairs.flatMap(newPairNeeds),
  'exchange-certificates': ({ pairs }) => pairs.flatMap(replacePairNeeds),
  'issue-kubeconfigs': ({ kubeconfigs }) => kubeconfigs.flatMap(newFileNeeds),
  'stage-authorities': ({ authorities }) => authorities.flatMap(newFileNeeds),
  'exchange-files': ({ files }) => files.map(({ file }) => ({ need: 'replaceable', file })),
  'fetch-authority': ({ authorities }) => authorities.flatMap(newPairNeeds),
  'kubeadm-join': (join, { operation }) => {
    const { template, address, member } = join;
    const { minor, pki, dataDir, files, socket } = template;
    return [
      { need: 'joinable', minor, pki, dataDir, address, socket, kubeletPaths: pathsForKubelet(join), operation },
      { need: 'space', folder: dataDir, bytes: member.sizeBytes + dataOverheadBytes },
      ...[dataDir, ...files.map((file) => posix.dirname(file))].map(
        (folder) => ({ need: 'writable', folder }) as const,
      ),
    ];
  },
  'replace-addresses': ({ files }) => files.map((file) => ({ need: 'replaceable', file })),
  'exchange-configuration': ({ files }) => files.flatMap(({ path }) => newFileNeeds({ file: path })),
  'put-back-files': ({ files }) => files.flatMap(({ path }) => newFileNeeds({ file: path })),
  // These steps only talk to etcd, an API server or systemd, or write a few bytes to the agent's state. Their
  // connections to etcd are in connections-of.ts.
  fence: noNeeds,
  'own-data': noNeeds,
  'lift-fence': noNeeds,
  'member-remove': noNeeds,
  'member-add': noNeeds,
  'member-update': noNeeds,
  'move-records': noNeeds,
  'member-promote': noNeeds,
  check: noNeeds,
  disarm: noNeeds,
  write: noNeeds,
  canary: noNeeds,
  settle: noNeeds,
  'await-settings': noNeeds,
  'record-settings': noNeeds,
  'record-cluster': noNeeds,
  'start-component': noNeeds,
  'restart-kubelet': noNeeds,
  'publish-control-plane': noNeeds,
  'update-records': noNeeds,
  'publish-authority': noNeeds,
};

function needsOfStep<Kind extends StepKind>(
  step: StepOfKind<Kind> & { readonly kind: Kind },
  nodeSteps: NodeSteps,
): NodeRequirement[] {
  return needsByKind[step.kind](step, nodeSteps);
}

function findStep<Kind extends StepKind>(steps: readonly Step[], kind: Kind): StepOfKind<Kind> | undefined {
  return steps.find((step): step is StepOfKind<Kind> => step.kind === kind);
}

function snapshotBytes(plannedSteps: readonly Step[]): number {
  return findStep(plannedSteps, 'receive')?.sizeBytes ?? 0;
}

function memberDirOf({ dataDir }: DataDirectories): string {
  return posix.join(dataDir, 'member');
}

/** The disk space for a new database and log. The full amount must be free, because the old data stays on the disk. */
function newDataNeeds({ dataDir, walDir = dataDir }: DataDirectories, databaseBytes: number): NodeRequirement[] {
  return [
    { need: 'space', folder: dataDir, bytes: databaseBytes + growthMarginBytes },
    { need: 'space', folder: walDir, bytes: preallocatedWalBytes },
  ];
}

function forceNewClusterNeeds({ places, raised }: StepOfKind<'force-new-cluster'>): NodeRequirement[] {
  const { dataDir, walDir } = places;
  const spaceForCopy = (folder: string, sourcePath: string): NodeRequirement => ({
    need: 'space',
    folder,
    bytes: 0,
    copyOf: sourcePath,
  });
  return [
    ...newDataNeeds(places, 0),
    spaceForCopy(dataDir, memberDirOf(places)),
    ...(walDir === undefined ? [] : [spaceForCopy(walDir, walDir)]),
    // Raising the revision builds a second database from the copy.
    ...(raised === undefined ? [] : [spaceForCopy(dataDir, posix.join(memberDirOf(places), 'snap/db'))]),
  ];
}

function writableDataNeeds({ dataDir, walDir, besideData, besideWal }: DataDirectories): NodeRequirement[] {
  const folders = [dataDir, walDir, besideData, besideWal].filter((folder) => folder !== undefined);
  return folders.map((folder) => ({ need: 'writable', folder }));
}

/** What stopping and starting a static pod needs: its manifest is renamed out of the kubelet's folder and back. */
function manifestMoveNeeds(workload: Workload): NodeRequirement[] {
  if (workload.by !== 'static-pod') return [];
  return [workload.file, workload.aside].map((file) => ({ need: 'replaceable', file }));
}

function startNeeds(
  { workloads, etcdFlags, etcdServers }: StepOfKind<'start'>,
  nodeSteps: NodeSteps,
): NodeRequirement[] {
  return workloads.flatMap((workload): NodeRequirement[] => {
    const isEtcd = workload.component === 'etcd';
    const isEdited = isEtcd ? etcdFlags !== undefined : etcdServers !== undefined;
    const editedConfig = isEdited && workload.by !== 'process' ? workload.configuration : undefined;
    const draft = findStep(nodeSteps.plannedSteps, 'draft-configuration')?.text;
    const moves = findStep(nodeSteps.pending, 'replace-addresses')?.moves;
    return [
      ...manifestMoveNeeds(workload),
      ...(editedConfig === undefined ? [] : [{ need: 'replaceable', file: editedConfig.file } as const]),
      ...(isEtcd ? startEtcdNeeds({ workload, ...omitUndefined({ draft, moves }) }, nodeSteps) : []),
    ];
  });
}

function startEtcdNeeds(etcd: PlannedEtcdConfig, nodeSteps: NodeSteps): NodeRequirement[] {
  const { plannedSteps } = nodeSteps;
  const database = resultingDatabase(nodeSteps);
  const dataState = findStep(plannedSteps, 'set-aside') === undefined ? 'existing' : 'empty';
  return [
    { need: 'listeners', etcd },
    { need: 'space-to-start', etcd },
    ...(findStep(plannedSteps, 'own-data') === undefined
      ? [{ need: 'ownership', etcd, data: dataState } as const]
      : []),
    ...(database === undefined ? [] : [{ need: 'quota', etcd, database } as const]),
  ];
}

/** The database that must fit in etcd's quota; undefined if the operation doesn't change the data. */
function resultingDatabase({ plannedSteps, nodes }: NodeSteps) {
  if (findStep(plannedSteps, 'force-new-cluster') !== undefined) return 'own';
  const catchUpStep = findStep(plannedSteps, 'catch-up');
  if (catchUpStep !== undefined) return { ...catchUpStep.ahead, nodes };
  if (findStep(plannedSteps, 'build') === undefined) return undefined;
  const defragmentStep = findStep(plannedSteps, 'defragment');
  return { bytes: defragmentStep === undefined ? snapshotBytes(plannedSteps) : (defragmentStep.liveBytes ?? 0) };
}

function defragmentNeeds(
  { endpoints, liveBytes = 0 }: StepOfKind<'defragment'>,
  { pending }: NodeSteps,
): NodeRequirement[] {
  // In a restore, the database isn't on the node yet and can't be measured there, so use the size from the plan.
  const folder = findStep(pending, 'exchange')?.places.dataDir;
  if (folder !== undefined) return [{ need: 'space', folder, bytes: liveBytes }];
  const compactsFirst = findStep(pending, 'compact') !== undefined;
  return [{ need: 'space-to-defragment', members: endpoints.map(({ name }) => name), compactsFirst }];
}

interface KeyPairFiles {
  readonly certFile: string;
  readonly keyFile: string;
}

function replacePairNeeds({ certFile, keyFile }: KeyPairFiles): NodeRequirement[] {
  return [certFile, keyFile].map((file) => ({ need: 'replaceable', file }));
}

function newPairNeeds(pair: KeyPairFiles): NodeRequirement[] {
  return [...replacePairNeeds(pair), ...newFileNeeds({ file: pair.certFile })];
}

function newFileNeeds({ file }: { readonly file: string }): NodeRequirement[] {
  return [
    { need: 'replaceable', file },
    { need: 'space', folder: posix.dirname(file), bytes: mib / 16 },
  ];
}
