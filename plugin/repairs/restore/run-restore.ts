import { exitCode, type ExitCode } from '../../../core/failure.ts';
import { SortedKeys } from '../../../core/keyspace/sorted-keys.ts';
import { once } from '../../../core/once.ts';
import { type NodeStep, allSteps } from '../../../core/operation/plan.ts';
import { fetchClusterIdentifiers } from '../../cluster/cluster-marks.ts';
import { inspectNodesAndEtcdData } from '../../cluster/inspect-for-operation.ts';
import { collectUnverifiedMemberLists } from '../../cluster/survivors/member-hints.ts';
import { hasAllAcknowledgedWrites } from '../../cluster/survivors/surviving-log.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { handOverToInstaller } from '../../distributions/hand-over.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { buildPreflightRequests, assertPreflightPasses } from '../../operation/needs.ts';
import { listKnownMembers } from '../../operation/silent.ts';
import { assertCanConfirm } from '../../report/ask.ts';
import { formatCount } from '../../report/counted.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { stdinArgument } from '../../snapshot-files/find-input.ts';
import type { SnapshotSourceFlags } from '../../snapshot-source/local-snapshot.ts';
import type { SignatureVerdictsToReject } from '../../stores/catalog/trust.ts';
import { type CheckedSnapshot, checkSnapshot } from '../../transfer/checked-snapshot.ts';
import { sendSnapshot } from '../../transfer/send-snapshot.ts';
import { reconnectWorkers } from '../../workers/reconnect.ts';
import { restoreFollowUps } from './aftermath.ts';
import { excludedMachines, nodesByRole } from './api-server-nodes.ts';
import { chooseRestoreRevisionBump } from './bump.ts';
import { selectNodes, parseNodeSelection } from './left-out.ts';
import { fetchNamingHistory } from './naming-history.ts';
import { newCaFollowUp, publicationAfterRestore, publicationWarnings } from './new-control-plane.ts';
import { missingApiServerWarnings } from './no-api-server.ts';
import { kubernetesVersionGap, separateBuiltInRoles } from './other-kubernetes.ts';
import { planRestore } from './plan-restore.ts';
import type { RestorableNode } from './ready-node.ts';
import { assertSameCluster, requireRestorableNodes } from './refusals.ts';
import { restoreWarnings, uncomparedDataWarnings } from './risks.ts';
import { renderRestorePlan } from './show-plan.ts';
import { computeDataLoss, chooseDownloadNode, stageDownloadedBackup } from './snapshot-place.ts';
import {
  snapshotOriginWarning,
  needsClusterIdentifiers,
  needsNamingHistory,
  identifySnapshotCluster,
} from './whose-snapshot.ts';

export interface RestoreFlags extends PlanFlags, SnapshotSourceFlags {
  readonly bumpRevision: string;
  readonly allowNonKubernetes?: boolean;
  readonly nodes?: readonly string[];
  readonly dead?: readonly string[];
  readonly restartKubelets?: boolean;
  readonly output?: string;
}

const doubts: SignatureVerdictsToReject = ['unsigned', 'foreign', 'revoked'];

/** `restore`: inspects the snapshot and all nodes, shows the plan, asks for confirmation and runs it. */
export async function runRestore(
  options: CommandInput<RestoreFlags & ClusterAccessFlags> & {
    /** A file, a snapshot URL, or with --store a name or `latest`. */
    readonly given: string;
    /** Set when the restore runs as part of another command: see confirmAndRun. */
    readonly inspectAgain?: (() => Promise<unknown>) | undefined;
    /** Set if the snapshot was salvaged from this node a moment ago. */
    readonly salvagedNode?: string | undefined;
    /** Set if the snapshot was saved from one of the members a moment ago. */
    readonly isJustSaved?: boolean | undefined;
  },
): Promise<ExitCode> {
  const { given, flags, context, inspectAgain } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const asked = parseNodeSelection(flags);
  const open = once(options.open);
  if (given === stdinArgument && flags.dryRun !== true) {
    // A pipe can be read only once, so check first that the restore can be confirmed.
    terminal.takeInput();
    assertCanConfirm(flags, terminal, (await open()).cluster.name);
  }
  using progress = new Progress(terminal, `reading ${given}`);
  // A signature from outside this cluster proves nothing, since a forger could use their own key. Accept it only with
  // --different-cluster.
  const refused = flags.differentCluster === undefined ? doubts : doubts.filter((each) => each !== 'foreign');
  await using keys = new SortedKeys();
  await using checked = await checkSnapshot(given, {
    flags,
    parts: { flags, context, open },
    progress,
    refused,
    isForRestore: true,
    keys,
    // The plan checks the rest of the space.
    moreCopies: 0,
    chooseNode: (connection, via) => chooseDownloadNode(connection, { ...asked, via, signal }),
  });
  const makePlan = () => inspectAndPlan({ ...options, asked, checked, keys, open, progress });
  const planned = await makePlan();
  const { plan, connection, snapshot, warnings, lost, doubt } = planned;
  progress.end();
  const before = async ({ node, does }: NodeStep, onBytes: (done: number) => void) => {
    if (does.kind !== 'receive' || does.from !== undefined) return;
    if (checked.onNode?.node.name === node && (await stageDownloadedBackup(checked.onNode, plan, context))) return;
    if (does.isFetched === true) {
      // The plan has reserved no space for an upload.
      const uploads = allSteps(plan).map((step) =>
        step.does.kind === 'receive' ? { ...step, does: { ...step.does, isFetched: false } } : step,
      );
      await assertPreflightPasses(connection, buildPreflightRequests(plan, uploads), context.signal);
    }
    await sendSnapshot({
      connection,
      plan,
      node,
      snapshot,
      path: await checked.localFile(),
      file: does.file,
      onBytes,
      signal,
    });
  };
  const exit = await confirmAndRun({
    connection,
    plan,
    before,
    context,
    format,
    flags,
    lines: planned.lines,
    cluster: planned.cluster,
    warning: doubt && `warning: ${doubt}`,
    inspectAgain,
    planAgain: makePlan,
    document: { compared: lost, warnings: [...checked.warnings, ...warnings] },
  });
  if (planned.publication === undefined || flags.dryRun === true) return exit;
  return (await reconnectWorkers(connection, context)) === 'failed' ? exitCode.degraded : exit;
}

async function inspectAndPlan({
  asked,
  checked,
  keys,
  flags,
  context,
  open,
  progress,
  salvagedNode,
  isJustSaved = false,
}: Omit<Parameters<typeof runRestore>[0], 'given'> & {
  readonly asked: ReturnType<typeof parseNodeSelection>;
  readonly checked: CheckedSnapshot;
  readonly keys: SortedKeys;
  readonly progress: Progress;
}) {
  const { signal } = context;
  const { facts: snapshot, localFile, onNode } = checked;
  progress.wait('connecting to the nodes');
  const connection = await open();
  progress.wait(`checking ${formatCount(connection.nodes.length, 'node')}`);
  const seen = await inspectNodesAndEtcdData(connection, signal);
  const { nodeStates, unreached } = seen;
  const { cluster } = connection;
  const answering = nodeStates.map(({ node }) => node);
  const origin = { cluster, snapshot, isFromNodes: isJustSaved || salvagedNode !== undefined };
  const identities = {
    ...origin,
    marks: needsClusterIdentifiers(origin) ? await fetchClusterIdentifiers(connection, answering, signal) : [],
    naming: needsNamingHistory(origin) ? await fetchNamingHistory(connection, answering, signal) : undefined,
    peerUrls: nodeStates.flatMap(({ etcd }) => etcd?.peerUrls ?? []),
    differentCluster: flags.differentCluster,
    allowNonKubernetes: flags.allowNonKubernetes,
  };
  const assertOurs = () => assertSameCluster(identities);
  const handed = { ...snapshot, localFile, takenAt: snapshot.manifest?.time, assertOurs, progress };
  const handedOver = await handOverToInstaller(
    { does: 'restore', snapshot: handed },
    { connection, nodeStates, flags, context },
  );
  if (handedOver !== undefined) throw handedOver;
  const isPartial = asked.nodes !== undefined || asked.dead.length > 0;
  const live = isPartial && unreached.size > 0 ? await listKnownMembers(connection, [...unreached.keys()], signal) : [];
  const roles = nodesByRole(asked, { known: connection.nodes, nodeStates, unreached });
  const { apiServerNodes } = roles;
  const verdict = identifySnapshotCluster(identities);
  const hints = collectUnverifiedMemberLists(
    roles.nodeStates,
    verdict.whose === 'another' ? [] : (snapshot.members ?? []),
    snapshot.revision,
  );
  const part = selectNodes(roles.asked, { ...roles, live, hints });
  const { leftOut } = part;
  const nodes = requireRestorableNodes({
    ...identities,
    canAsk: flags.yes !== true,
    nodeStates: roles.nodeStates,
    unreached: roles.unreached,
    roles,
    part,
  });
  const { bump, warnings: ofBump } = chooseRestoreRevisionBump(flags.bumpRevision, snapshot, nodes, Date.now());
  const missing = apiServerNodes.length > 0 ? [] : missingApiServerWarnings(nodes, snapshot);
  const memberCount = nodes.length + leftOut.length;
  const losesNothing = hasAllAcknowledgedWrites(snapshot.manifest?.salvaged, { nodeStates, memberCount, salvagedNode });
  const doubt = snapshotOriginWarning(identities);
  progress.wait('comparing with the current data');
  const lost = await computeDataLoss(checked, { connection, nodes, keys, signal });
  const replaced = nodes.map(({ name }) => name).filter((name) => name !== salvagedNode);
  const restored = [...nodes.map(({ nodeState }) => nodeState), ...apiServerNodes];
  const gap = kubernetesVersionGap(snapshot, restored);
  const { rest, builtInRoles } = separateBuiltInRoles(lost, gap);
  const publication = publicationAfterRestore({
    snapshot,
    isOurs: verdict.whose === 'ours',
    nodeStates: restored,
    keep: [...connection.nodes.map(({ name }) => name), ...leftOut.map(({ node }) => node)],
  });
  const warnings = [
    ...publicationWarnings(
      publication,
      (connection.ssh?.workers ?? []).map(({ machine }) => machine),
    ),
    ...(doubt === undefined ? [] : [doubt]),
    ...(gap === undefined ? [] : [gap.warning]),
    ...(losesNothing ? [] : ofBump),
    ...missing.map(({ what, next }) => `${what}; ${next}`),
    ...restoreWarnings(nodes, snapshot),
    ...(losesNothing || lost.live === null ? [] : uncomparedDataWarnings(seen.view, replaced, lost.live.node)),
  ];
  const installedAt = nodes.flatMap(({ nodeState }) => nodeState.installedAt ?? []);
  const first = firstNode(onNode?.node.name ?? connection.fromNode, nodes);
  const restore = planRestore({
    id: newOperationId('restore'),
    now: new Date(),
    by: defaultAccessFileOwner(),
    first,
    isFetched: first === onNode?.node.name,
    cluster,
    snapshot,
    nodes,
    apiServerNodes,
    leftOut,
    gone: excludedMachines(leftOut, roles),
    bump,
    silent: part.silent,
    isBumpChosen: flags.bumpRevision === 'auto' && bump !== undefined,
    restartKubelets: flags.restartKubelets,
    publication,
    aftermath: [
      ...(publication?.hasNewCa === true ? [newCaFollowUp(connection.ssh?.nodes[0])] : []),
      ...missing,
      ...(gap === undefined ? [] : [gap.followUp]),
      ...restoreFollowUps(snapshot, rest, {
        bumped: bump !== undefined,
        losesNothing,
        installedAt,
        registered: publication?.step.nodes ?? [],
        hasNewCa: publication?.hasNewCa === true,
        controlPlane:
          apiServerNodes.length > 0 ? apiServerNodes.map(({ node }) => node) : connection.nodes.map(({ name }) => name),
      }),
    ],
  });
  const plan = salvagedNode === undefined ? restore : { ...restore, salvagedFrom: salvagedNode };
  const planned = { plan, connection, snapshot, nodes, warnings, lost, losesNothing, verdict, doubt, publication };
  return { ...planned, cluster: seen, lines: renderRestorePlan({ ...planned, lost: rest, builtInRoles }) };
}

/** The node that gets the snapshot first: the one where it already is, or else the first by name. */
function firstNode(holder: string | undefined, nodes: readonly RestorableNode[]): string {
  const own = nodes.find(({ name }) => name === holder);
  return (own ?? nodes.toSorted((one, other) => (one.name < other.name ? -1 : 1))[0])?.name ?? '';
}
