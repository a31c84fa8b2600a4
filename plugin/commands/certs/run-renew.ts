import { autoRenewalRequesterName } from '../../../core/access/auto-renewal.ts';
import { exitCode, wrongUsageFailure, type ExitCode } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { caCertificateReply, certificatesPath } from '../../../core/protocol/certificates.ts';
import { fetchNodeData } from '../../cluster/ask-data.ts';
import { clusterOf, type Cluster } from '../../cluster/cluster.ts';
import { deriveClusterFacts, reachableNodes } from '../../cluster/facts.ts';
import { inspectForOperation } from '../../cluster/inspect-for-operation.ts';
import { inspectNodes, busyAgentTimeoutMs } from '../../cluster/inspect-nodes.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import type { RenewScope } from '../../cluster/renew-command.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { handOverToInstaller } from '../../distributions/hand-over.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { resumeOpenOperation } from '../../operation/resume/resume-open.ts';
import { assertClusterHealthy, isRenewalDue, withoutKeyCopies } from '../../repairs/certs/automatic.ts';
import {
  planCaValidityExtensions,
  type ExtendedCaCertificate,
  type CaValidityExtension,
} from '../../repairs/certs/extended-authorities.ts';
import { planRenew } from '../../repairs/certs/plan-renew.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renewAndCheckWorkerCerts } from './run-workers.ts';
import { renewalPlanLines } from './view.ts';

export interface RenewFlags extends PlanFlags {
  readonly all?: boolean;
  readonly extendCa?: boolean;
  /** Set when the node's own agent starts the renewal. */
  readonly automatic?: boolean;
  readonly output?: string;
}

interface Inspected extends Cluster {
  readonly connection: ClusterConnection;
  readonly inspection: Inspection;
}

/** `certs renew`: inspects the nodes, shows the plan, asks for confirmation and runs it. */
export async function runRenew(node: string | undefined, input: CommandInput<RenewFlags>): Promise<ExitCode> {
  const { flags, context, open } = input;
  const { all = false, extendCa, automatic = false } = flags;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  if (automatic && (node === undefined || flags.dryRun === true || extendCa === true))
    throw wrongUsageFailure({
      reason: 'wrong-usage',
      what: '--automatic is reserved for renewals that the agents start',
      next: 'to renew now, omit --automatic; to turn on automatic renewal: kubectl etcd certs auto on',
    });
  const connection = await open();
  const inspected = await inspectForRenewal(connection, context);
  const by = automatic && node !== undefined ? autoRenewalRequesterName(node) : defaultAccessFileOwner();
  if (automatic && !(await mayStartAutomatically(inspected, { node, by }, input))) return exitCode.done;
  const inspection = automatic ? withoutKeyCopies(inspected.inspection) : inspected.inspection;
  const plan = await prepareRenewal({ ...inspected, inspection }, { all, extendCa, only: node, by }, flags, context);
  const lines = renewalPlanLines(plan, inspected.inspection, all);
  if (!all && (connection.ssh?.workers.length ?? 0) > 0)
    context.terminal.note('The workers are renewed only with --all.');
  const exit = await confirmAndRun({ connection, plan, cluster: inspected, context, format, flags, lines });
  const hasApiServer = inspected.nodeStates.some(({ apiServer }) => apiServer !== undefined);
  if (all && hasApiServer && !automatic && flags.dryRun !== true) await renewAndCheckWorkerCerts(connection, context);
  return exit;
}

export async function inspectForRenewal(
  connection: ClusterConnection,
  { terminal, signal }: CommandContext,
): Promise<Inspected> {
  using _ = new Progress(
    terminal,
    `checking ${connection.nodes.length} ${connection.nodes.length === 1 ? 'node' : 'nodes'}`,
  );
  const [inspection, inspected] = await Promise.all([
    inspectNodes(connection, signal, { reachWithinMs: busyAgentTimeoutMs }),
    inspectForOperation(connection, signal),
  ]);
  const doAllAnswer = inspected.nodeStates.every(({ etcd, status }) => etcd === undefined || status !== undefined);
  if (doAllAnswer && deriveClusterFacts(inspection).quorum === 'kept') return { ...inspected, connection, inspection };
  // Only the disks can show whether members that are down still belong to the cluster.
  const data = await fetchNodeData(connection, signal);
  const nodeStates = inspected.nodeStates.map((state) => ({ ...state, data: data.get(state.node) }));
  return clusterOf({ ...inspected, nodeStates, connection, inspection });
}

/** Plans the renewal without changing anything on the nodes. @throws {Failure} if the renewal is refused. */
export async function prepareRenewal(
  { connection, ...inspected }: Inspected,
  { by = defaultAccessFileOwner(), ...scope }: RenewScope & { readonly by?: string },
  flags: PlanFlags,
  context: CommandContext,
): Promise<Plan> {
  const { nodeStates, inspection } = inspected;
  const handedOver = await handOverToInstaller(
    { does: 'renew', node: scope.only },
    { connection, nodeStates, flags, context },
  );
  if (handedOver !== undefined) throw handedOver;
  const extensions = planCaValidityExtensions(inspection, scope);
  const extended = await Promise.all(extensions.map((each) => fetchExtended(each, connection, context.signal)));
  if (scope.extendCa === true && extended.length === 0)
    context.terminal.note('No CA is extended: each is still valid for more than nine years.');
  const id = newOperationId('certs-renew');
  return planRenew({ id, now: new Date(), by, ...inspected, ...scope, extended, sshMachine: connection.ssh?.nodes[0] });
}

/** Whether to start an automatic renewal. False if none is due, or if an interrupted one was handled instead. */
async function mayStartAutomatically(
  { connection, inspection }: Inspected,
  { node, by }: { readonly node: string | undefined; readonly by: string },
  { flags, context }: CommandInput<RenewFlags>,
): Promise<boolean> {
  const nodes = reachableNodes(inspection);
  const id = nodes.map(({ details }) => details.openOperation).find((open) => open?.by === by)?.id;
  if (id !== undefined) {
    await resumeOpenOperation(connection, { id, flags, context });
    return false;
  }
  const own = nodes.find(({ name }) => name === node);
  if (own !== undefined && !isRenewalDue(own.details, inspection.nowMs)) {
    context.terminal.print(`No certificate on ${own.name} is due\n`);
    return false;
  }
  assertClusterHealthy(inspection);
  return true;
}

async function fetchExtended(
  extension: CaValidityExtension,
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<ExtendedCaCertificate> {
  const { node, ...json } = extension.source;
  const request = {
    target: certificatesPath.authority,
    schema: caCertificateReply,
    send: { method: 'POST', json } as const,
  };
  return { ...extension, ...(await askAgent(connection, getNodeByName(connection, node), request, signal)) };
}
