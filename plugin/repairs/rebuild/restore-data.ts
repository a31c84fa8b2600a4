import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import type { BodyOf } from '../../../core/api/routes/endpoint.ts';
import { memberApi } from '../../../core/api/routes/members.ts';
import { etcdVersionHasBehavior } from '../../../core/base/versions/etcd-versions.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { clusterOfStates } from '../../cluster/cluster.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAgent, askEachNode } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection, ClusterNodeInfo } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { runPreflightAndWarn, buildPreflightRequests } from '../../operation/preflight.ts';
import { runOperation } from '../../operation/run-operation.ts';
import type { OutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { review } from '../../safety/review.ts';
import { sendSnapshot } from '../../transfer/send-snapshot.ts';
import { chooseRestoreRevisionBump } from '../restore/bump.ts';
import { selectNodes } from '../restore/node-selection.ts';
import { requireRestorableNodes } from '../restore/refusals.ts';
import { draftEtcdManifest } from './machine-files.ts';
import { planRebuild } from './plan-rebuild.ts';
import type { RebuildInputs } from './rebuild-inputs.ts';
import type { RebuildTarget } from './target.ts';

/** Restores the snapshot to all machines in one operation, which ends by starting the control plane. */
export async function restoreData(
  connection: ClusterConnection,
  { backup, machines, oldNode, endpoint, keys, rehearsal, liveOldNodes = [] }: RebuildInputs,
  { context, format }: { readonly context: CommandContext; readonly format: OutputFormat },
): Promise<void> {
  const { terminal, signal } = context;
  const { snapshot, cluster: snapshotCluster, localSnapshot, files } = backup;
  using progress = new Progress(terminal, 'checking the new machines');
  const { cluster } = connection;
  const target = { files, cluster: snapshotCluster, oldNode, machines, endpoint };
  const { nodeStates, drafts } = await inspectMachines(connection, {
    target,
    oldVersion: snapshot.etcdVersion,
    signal,
  });
  const allNodes = connection.nodes.map(({ name }) => name);
  const selection = selectNodes({ nodes: allNodes, dead: [] }, { knownNodes: connection.nodes, nodeStates });
  const nodes = requireRestorableNodes({
    cluster,
    snapshot,
    nodeStates,
    unreachableNodes: new Map(),
    selection,
    differentCluster: undefined,
    upgradeAdvice:
      drafts.size === 0
        ? undefined
        : 'run the command again with a manifest that has a newer etcd image: --supply /etc/kubernetes/manifests/etcd.yaml=FILE',
  });
  const { bump } = chooseRestoreRevisionBump('auto', snapshot, nodes, Date.now());
  const unreviewedPlan = planRebuild({
    id: newOperationId('restore'),
    by: defaultAccessFileOwner(),
    snapshot,
    machines,
    oldNode,
    snapshotCluster,
    endpoint,
    newKeys: keys?.generated,
    isOriginalRunning: liveOldNodes.length > 0,
    isRehearsal: rehearsal !== undefined,
    cluster,
    nodes,
    drafts,
    bump,
    leftOut: [],
    aftermath: [],
    restartKubelets: false,
    now: new Date(),
    uploadNode: connection.nodes.map(({ name }) => name).sort()[0] ?? '',
    isBumpChosen: bump !== undefined,
  });
  const { plan, warnings } = review(unreviewedPlan, clusterOfStates(cluster, nodeStates));
  progress.end();
  for (const warning of warnings) terminal.note(`warning: ${warning}`);
  await runPreflightAndWarn(connection, buildPreflightRequests(plan), context);
  await runOperation({
    connection,
    plan,
    context,
    format,
    prepareStep: async ({ node, does: action }, onBytes) => {
      if (action.kind !== 'receive' || action.from !== undefined) return;
      await sendSnapshot({
        connection,
        plan,
        node,
        snapshot,
        path: localSnapshot.file,
        file: action.file,
        onBytes,
        signal,
      });
    },
  });
}

interface Options {
  readonly target: RebuildTarget;
  /** The version of the etcd that wrote the snapshot. */
  readonly oldVersion: string | undefined;
  readonly signal: AbortSignal;
}

/** How long to wait for the agents and kubelets, which have only just been started. */
const startupTimeoutMs = 60_000;
const pollIntervalMs = 250;
const startupReasons = new Set<Reason>(['kubelet-not-running', 'runtime-unavailable', 'runtime-without-pods']);

/**
 * Inspects each machine as if etcd's manifest were in place. The machine's agent takes etcd's version and tools from
 * the image.
 * @returns the machines' states, and the manifests that have yet to be written, keyed by node.
 * @throws {Failure} `etcd-not-started`, or why an agent doesn't answer.
 */
async function inspectMachines(
  connection: ClusterConnection,
  options: Options,
): Promise<{ readonly nodeStates: readonly NodeState[]; readonly drafts: ReadonlyMap<string, string> }> {
  const { signal } = options;
  const results = await askEachNode(connection, signal, (node) =>
    pollUntil({ timeoutMs: startupTimeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
      try {
        return await inspectMachine(connection, node, options);
      } catch (error) {
        if (!(error instanceof Failure) || hasTimedOut()) throw error;
      }
      return keepPolling;
    }),
  );
  const nodeStates: NodeState[] = [];
  const drafts = new Map<string, string>();
  for (const [node, result] of results) {
    if (result instanceof Failure) throw result;
    nodeStates.push(result.nodeState);
    if (result.draft !== undefined) drafts.set(node, result.draft);
  }
  return { nodeStates, drafts };
}

async function inspectMachine(
  connection: ClusterConnection,
  node: ClusterNodeInfo,
  { target, oldVersion, signal }: Options,
) {
  const fetchState = async (body: BodyOf<typeof memberApi.host>) => {
    const request = { ...memberApi.host.request({ body }), timeoutMs: startupTimeoutMs };
    return (await askAgent(connection, node, request, signal)).survey;
  };
  const currentState = await fetchState({});
  const machine = target.machines.find(({ name }) => name === node.name);
  // Draft a manifest unless etcd already has one. An unused etcd.service from the distribution's package doesn't count
  // as a configured etcd.
  const draft =
    machine === undefined || currentState.etcd?.host === 'static-pod' ? undefined : draftEtcdManifest(machine, target);
  const nodeState = draft === undefined ? currentState : await fetchState({ draft });
  const startupObstacle = nodeState.obstacles.find(({ reason }) => startupReasons.has(reason));
  if (startupObstacle !== undefined) {
    throw new Failure({
      reason: 'etcd-not-started',
      what: 'etcd cannot be started on this machine',
      node: node.name,
      why: startupObstacle.what,
      next: advise`on the machine: $ journalctl -u kubelet; then run the same command again`,
    });
  }
  // The agent can't tell etcd's version if the image hasn't been pulled and its name has no version. Use the snapshot's
  // version then, since the same image wrote the snapshot.
  const hasKnownDataLayout = oldVersion !== undefined && etcdVersionHasBehavior(oldVersion, 'hasKnownDataLayout');
  const etcdVersion = nodeState.etcdVersion ?? (draft !== undefined && hasKnownDataLayout ? oldVersion : undefined);
  return { nodeState: { ...nodeState, ...omitUndefined({ etcdVersion }) }, draft: draft?.text };
}
