import { Readable } from 'node:stream';
import { isSameAuthority } from '../../../core/cluster/access/read-certificate.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { inspectionApi } from '../../../core/api/routes/inspection.ts';
import { exitCode, Failure, advise, catchFailure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { applyAddressMappings } from '../../../core/cluster/operation/address-moves.ts';
import { isOperationIdOfKind } from '../../../core/cluster/operation/kinds.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { assertWorkersAnswer, inspectWorkers, type InspectedWorker } from '../../cluster/inspect-workers.ts';
import { inspect } from '../../cluster/inspect.ts';
import { loadAccessFiles } from '../../connect/agent/access-directory.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { replaceAccessFile } from '../../connect/agent/replace-access-file.ts';
import type { CommandContext } from '../../connect/context.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import {
  type Propose,
  defineRepair,
  type Draft,
  type RunContext,
  type ActionDraft,
  type PlanningContext,
} from '../../operation/propose.ts';
import { adviceForReaddressedKubeconfig } from '../../operation/dead-kubeconfig.ts';
import { resumeOpenOperation } from '../../operation/resume/resume-open.ts';
import { fetchNewestBackupPerStore } from '../../snapshot-source/stored-backups.ts';
import { newPlanOrigin, nothingToDo, printOutcome } from '../drafts.ts';
import { uncomparedData } from '../recover/method.ts';
import { raisedVersionLines } from '../recover/older-members.ts';
import { hasUnusableData } from '../unusable-data.ts';
import { inspectAddressChanges, type ReaddressInspection } from './inspect-moves.ts';
import { completedReaddressPlans, type NodeAddressChange } from './moves.ts';
import { planReaddress } from './plan-readdress.ts';
import {
  mapOldAddressesToNew,
  describeWorkerAddressChanges,
  workerAddressChanges,
  workerReaddressScript,
  type WorkerAddressChanges,
} from './worker-moves.ts';

export interface ReaddressRequest {
  /** The new address of each node. By default, each node proposes its own new address. */
  readonly addresses?: Iterable<readonly [node: string, address: string]>;
  readonly dead?: readonly string[] | undefined;
  readonly ignoreSnapshots?: boolean;
  /** Continues a move that was interrupted, instead of refusing because its operation is open. */
  readonly mayContinue?: boolean;
}

/** `readdress`: moves nodes and workers to their new addresses. */
export const proposeReaddress: Propose<ReaddressRequest> = defineRepair(draftReaddress);

async function draftReaddress(request: ReaddressRequest, planningContext: PlanningContext): Promise<Draft> {
  const { dead = [], ignoreSnapshots = false } = request;
  const { access: flags = {}, progress, signal } = planningContext;
  const newAddresses = new Map(request.addresses);
  const connection = await planningContext.open();
  assertWorkersAnswer(connection);
  progress.wait("comparing the nodes' addresses");
  const workers = await inspectWorkers(connection);
  const controlPlaneAddresses = new Map(
    [...newAddresses].filter(([name]) => !workers.some(({ node }) => node === name)),
  );
  for (const node of [...controlPlaneAddresses.keys(), ...dead]) getNodeByName(connection, node);

  const interruptedOperationId =
    request.mayContinue === true ? await findInterruptedMove(connection, signal) : undefined;
  if (interruptedOperationId !== undefined) {
    const prepare = async (runContext: RunContext, currentContext: PlanningContext): Promise<Draft> => {
      currentContext.progress.end();
      if (
        !(await resumeOpenOperation(connection, {
          ...runContext,
          id: interruptedOperationId,
          flags: { ...runContext.flags, dead: [] },
        }))
      ) {
        return await draftReaddress({ ...request, mayContinue: false }, currentContext);
      }
      const pendingChanges = await planWorkerAddressChanges(connection, { workers, newAddresses }, signal);
      const moveWorkers = () =>
        readdressWorkers(pendingChanges, connection, runContext.context).then(() => exitCode.done);
      return { is: 'action', lines: formatWorkerChanges(pendingChanges).join('\n'), run: moveWorkers };
    };
    return {
      is: 'preparation',
      lines: '',
      notes: [`Continuing ${interruptedOperationId}, which was interrupted`],
      prepare,
    };
  }

  const fetchBackups = (narrowedConnection: ClusterConnection) =>
    fetchNewestBackupPerStore({
      flags,
      context: planningContext.context,
      open: () => Promise.resolve(narrowedConnection),
    });
  const moveInspection = await inspectAddressChanges(
    connection,
    { newAddresses: controlPlaneAddresses, dead, ignoreSnapshots, fetchBackups },
    planningContext,
  );
  const plan = moveInspection && planReaddress({ ...moveInspection, ...newPlanOrigin('readdress', connection) });
  const workerChanges = await planWorkerAddressChanges(connection, { workers, newAddresses, plan }, signal);
  if (moveInspection === undefined || plan === undefined) return draftWorkersOnly(workerChanges, connection);
  const nodes = connection.nodes.filter(({ name }) => plan.nodes.includes(name));
  return {
    is: 'operation',
    connection,
    plan,
    cluster: moveInspection.inspection,
    // Confirming the plan accepts what a recovery may lose, as with `recover`.
    consent: { isStrict: false },
    losses: moveInspection.recovery === undefined ? [] : uncomparedData(moveInspection.recovery).losses,
    lines: [planLines(plan, moveInspection), ...formatWorkerChanges(workerChanges)].join('\n'),
    // Announce the new addresses before the first step, so that the agents can reach each other and `operation resume`
    // can reach them.
    reinspect: () => announceNewAddresses({ ...connection, nodes }, moveInspection.nodeMoves, signal),
    afterSuccess: async (runContext) => {
      const { context } = runContext;
      await readdressWorkers(workerChanges, connection, context);
      const kubeconfigAdvice = await adviceForReaddressedKubeconfig(moveInspection.moves, runContext);
      if (kubeconfigAdvice !== undefined) context.terminal.note(kubeconfigAdvice);
      const staysDown = moveInspection.changes.every(({ node }) => hasUnusableData(node.nodeState));
      return staysDown ? exitCode.degraded : exitCode.done;
    },
  };
}

async function findInterruptedMove(connection: ClusterConnection, signal: AbortSignal): Promise<string | undefined> {
  const { nodeStates } = await inspect(connection, ['state'], { signal });
  return nodeStates
    .flatMap(({ openOperation }) => openOperation ?? [])
    .find((id) => isOperationIdOfKind('readdress', id));
}

/** Drafts the repair for the case that only the workers need changes. */
function draftWorkersOnly(changes: readonly WorkerChange[], connection: ClusterConnection): ActionDraft {
  const workerNames = changes.map(({ worker }) => workerDisplayName(worker));
  if (workerNames.length === 0) {
    const message = "Nothing to move: on the nodes that answer, etcd's addresses and its member list are right\n";
    return nothingToDo(message, { outcome: 'nothing-to-move', workers: workerNames });
  }
  const lines = formatWorkerChanges(changes).join('\n');
  return {
    is: 'action',
    lines,
    document: { outcome: 'planned', workers: workerNames },
    stakes: { cluster: connection.cluster.name, stops: `the kubelet on ${workerNames.join(', ')}`, loses: 'no data' },
    run: async (runContext) => {
      await readdressWorkers(changes, connection, runContext.context);
      const message = 'Updated the workers; the control plane needed no change\n';
      return printOutcome(message, { outcome: 'workers-moved', workers: workerNames }, runContext);
    },
  };
}

/** Adds the new addresses to the agents' records and to this machine's access files. The old addresses are kept too. */
async function announceNewAddresses(
  connection: ClusterConnection,
  moves: readonly NodeAddressChange[],
  signal: AbortSignal,
): Promise<void> {
  const request = accessApi.addAddresses.request({ body: { moves } });
  const replies = [...(await askEachAgent(connection, request, signal)).values()];
  for (const reply of replies) if (reply instanceof Failure) throw reply;
  for (const { path, access } of (await loadAccessFiles()).files) {
    if (!replies.some((reply) => !(reply instanceof Failure) && isSameAuthority(reply.authority, access.authority))) {
      continue;
    }
    const nodes = access.nodes.map((accessNode) => {
      const addedAddresses = moves.filter(({ node }) => node === accessNode.name).map(({ to }) => to);
      return { ...accessNode, addresses: [...new Set([...addedAddresses, ...accessNode.addresses])] };
    });
    const servers = access.cluster.apiServers.flatMap((server) => [
      server,
      { ...server, url: applyAddressMappings(server.url, moves) },
    ]);
    const apiServers = [...new Map(servers.map((server) => [server.url, server])).values()];
    await replaceAccessFile(path, { ...access, nodes, cluster: { ...access.cluster, apiServers } });
  }
}

function describeStrategy({ changes, recovery, members, servingNodes }: ReaddressInspection): string {
  if (recovery !== undefined) {
    return `there is no quorum: ${recovery.survivor.name}, which has the newest readable data, starts alone, and the others copy from it`;
  }
  const restartsVoter = changes.some(({ node, restartsEtcd }) => restartsEtcd && servingNodes.includes(node.name));
  return restartsVoter && servingNodes.length - 1 <= members.length / 2
    ? 'every member keeps its data; etcd is down while a member restarts'
    : 'one node at a time; every member keeps its data';
}

function planLines(plan: Plan, inspection: ReaddressInspection): string {
  const { nodeMoves, changes, recovery, unrecorded = [] } = inspection;
  const moveDescriptions = nodeMoves.map(({ node, from, to }) => `${node} from ${from} to ${to}`);
  const editedFileLines = changes.flatMap(({ node, pairs, files }) => {
    const paths = [...pairs.map(({ certFile }) => certFile), ...files.map(({ path }) => path)];
    return paths.length === 0 ? [] : [`  ${node.name}: ${paths.join(', ')}`];
  });
  return [
    moveDescriptions.length === 0
      ? `Update ${unrecorded.length > 0 ? "kubeadm's ConfigMaps" : "etcd's member list"} to the configured addresses`
      : `Move ${moveDescriptions.join(', ')}`,
    `  ${describeStrategy(inspection)}`,
    ...(recovery === undefined ? [] : [...uncomparedData(recovery).warnings, ...raisedVersionLines(recovery)]).map(
      (line) => `  ${line}`,
    ),
    ...(recovery?.revisionBump.why === undefined ? [] : [`  ${recovery.revisionBump.why}`]),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    ...(editedFileLines.length === 0
      ? []
      : ['', 'Files that name an old address (originals are kept):', ...editedFileLines]),
    '',
  ].join('\n');
}

// The address changes for one worker named in --ssh. Workers have no agent, so a script applies the changes.

interface WorkerChange {
  readonly worker: InspectedWorker;
  readonly moves: WorkerAddressChanges;
}

/**
 * The workers that need updating, given the address changes in `plan` and any earlier ones.
 * @throws {Failure} `two-clusters`, `address-unclear`; exit code 5.
 */
async function planWorkerAddressChanges(
  connection: ClusterConnection,
  {
    workers,
    newAddresses,
    plan,
  }: {
    readonly workers: readonly InspectedWorker[];
    readonly newAddresses: ReadonlyMap<string, string>;
    readonly plan?: Plan | undefined;
  },
  signal: AbortSignal,
): Promise<WorkerChange[]> {
  if (workers.length === 0) return [];
  const addressMappings = mapOldAddressesToNew([
    ...(await completedReaddressPlans(connection, signal)),
    ...(plan === undefined ? [] : [plan]),
  ]);
  const clusterCaIds = [...(await askEachAgent(connection, inspectionApi.details.request(), signal)).values()]
    .flatMap((details) => (details instanceof Failure ? [] : (details.controlPlane ?? [])))
    .flatMap(({ role, facts }) => (role === 'kubernetes-ca' ? (facts?.identity ?? []) : []));
  return workers.flatMap((worker) => {
    const { machine, node = machine, authorities, addresses } = worker;
    if (!authorities.some((authority) => clusterCaIds.includes(authority))) {
      throw refusalFailure({
        reason: 'two-clusters',
        node: machine,
        what: "its kubelet does not trust this cluster's CA",
        next: "name only this cluster's machines in --ssh",
      });
    }
    const moves = workerAddressChanges(worker, addressMappings, newAddresses.get(node));
    if (moves.unclearAddresses.length > 0) {
      throw refusalFailure({
        reason: 'address-unclear',
        node,
        what: `the machine does not have the address ${moves.unclearAddresses.join(', ')}, and its new address is unclear`,
        why: `it has ${addresses.map(({ address }) => address).join(', ')}`,
        next: `add ${addresses.map(({ address }) => `${node}=${address}`).join(' or ')} to the command`,
      });
    }
    return moves.nodeIpMoves.length + moves.serverMoves.length === 0 ? [] : [{ worker, moves }];
  });
}

function formatWorkerChanges(changes: readonly WorkerChange[]): string[] {
  if (changes.length === 0) return [];
  return [
    'Workers to update (the originals are kept, and the kubelet restarts):',
    ...changes.map(
      ({ worker, moves }) =>
        `  ${workerDisplayName(worker)}: ${describeWorkerAddressChanges(worker, moves).join('; ')}`,
    ),
    '',
  ];
}

function workerDisplayName({ node, machine }: InspectedWorker): string {
  return node ?? machine;
}

/** @throws {Failure} `workers-not-moved`, but only after trying every worker. */
async function readdressWorkers(
  changes: readonly WorkerChange[],
  connection: ClusterConnection,
  { terminal, signal }: CommandContext,
): Promise<void> {
  const failures: Failure[] = [];
  for (const login of connection.ssh?.workers ?? []) {
    const change = changes.find(({ worker }) => worker.machine === login.machine);
    if (change === undefined) continue;
    signal.throwIfAborted();
    const scriptOptions = { script: workerReaddressScript(change.moves), argv: [], input: Readable.from([]) };
    const outcome = await catchFailure(
      runRemoteScript(login, { ...scriptOptions, what: "cannot update the kubelet's addresses" }),
    );
    if (outcome instanceof Failure) failures.push(outcome);
    else terminal.note(`${workerDisplayName(change.worker)}: updated the kubelet's addresses, and restarted it`);
  }
  if (failures.length === 0) return;
  throw new Failure({
    reason: 'workers-not-moved',
    what: `${failures.length} of ${changes.length} workers were not updated`,
    why: failures.map(({ message }) => message).join('\n'),
    next: advise`the control plane is not affected; to try again, run the same command`,
  });
}
