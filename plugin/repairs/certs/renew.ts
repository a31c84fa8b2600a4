import { autoRenewalRequesterName } from '../../../core/access/auto-renewal.ts';
import { exitCode } from '../../../core/failure.ts';
import { caCertificateReply, certificatesPath } from '../../../core/protocol/certificates.ts';
import { healthFacts, inspect } from '../../cluster/inspect.ts';
import { type Cluster, reachableNodes } from '../../cluster/cluster.ts';
import type { RenewScope } from '../../cluster/renew-command.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import {
  type Propose,
  proposing,
  type Sources,
  type Draft,
  type OperationDraft,
  type Refusal,
  type RunContext,
  type ActionDraft,
} from '../../operation/propose.ts';
import { resumeOpenOperation } from '../../operation/resume/resume-open.ts';
import { connectToInspect, newPlanOrigin, nothingToDo } from '../drafts.ts';
import { assertClusterHealthy, isRenewalDue, withoutKeyCopies } from './automatic.ts';
import {
  planCaValidityExtensions,
  type ExtendedCaCertificate,
  type CaValidityExtension,
} from './extended-authorities.ts';
import { planRenew } from './plan-renew.ts';
import { renewalPlanLines } from './show-plan.ts';
import { renewAndCheckWorkerCerts } from './workers.ts';

export interface RenewRequest extends RenewScope {
  /** Set when the agent of the node `only` starts the renewal. */
  readonly automatic?: boolean | undefined;
}

interface Inspected extends Cluster {
  readonly connection: ClusterConnection;
  readonly inspection: Cluster;
}

/** `certs renew`: renews etcd's certificates, or all of the control plane's. */
export const proposeRenew: Propose<RenewRequest> = proposing(draftRenew);

async function draftRenew(request: RenewRequest, sources: Sources): Promise<Draft> {
  const inspected = await inspectForRenewal(sources);
  const { automatic, only } = request;
  const instead = automatic === true && only !== undefined ? insteadOfAutomaticRenewal(only, inspected) : undefined;
  return instead ?? (await draftRenewalOf(inspected, request, sources.signal));
}

export async function inspectForRenewal(
  sources: Pick<Sources, 'open' | 'progress' | 'signal' | 'alreadyRead'>,
): Promise<Inspected> {
  const connection = await connectToInspect(sources);
  const [inspection, inspected] = await Promise.all([
    inspect(connection, healthFacts, sources),
    inspect(connection, ['state'], sources),
  ]);
  const doAllAnswer = inspected.nodeStates.every(({ etcd, status }) => etcd === undefined || status !== undefined);
  if (doAllAnswer && inspection.quorum === 'kept') return { ...inspected, connection, inspection };
  // Only the disks can show whether members that are down still belong to the cluster.
  return { ...(await inspect(connection, ['data'], { ...sources, addTo: inspected })), connection, inspection };
}

/** Plans the renewal without changing anything on the nodes. @throws {Failure} if the renewal is refused. */
export async function draftRenewalOf(
  { connection, ...cluster }: Inspected,
  { all = false, extendCa, only, automatic = false }: RenewRequest,
  signal: AbortSignal,
): Promise<OperationDraft | Refusal> {
  const { nodeStates } = cluster;
  const managed = installerRefusal({ does: 'renew', node: only }, { connection, nodeStates });
  if (managed !== undefined) return managed;
  const scope = { all, extendCa, only };
  const inspection = automatic ? withoutKeyCopies(cluster.inspection) : cluster.inspection;
  const extensions = planCaValidityExtensions(inspection, scope);
  const extended = await Promise.all(extensions.map((each) => fetchExtended(each, connection, signal)));
  const origin = newPlanOrigin('certs-renew', connection);
  const by = automatic && only !== undefined ? autoRenewalRequesterName(only) : origin.by;
  const plan = planRenew({
    ...cluster,
    ...origin,
    ...scope,
    by,
    inspection,
    extended,
    sshMachine: connection.ssh?.nodes[0],
  });
  const notes: string[] = [];
  if (extendCa === true && extended.length === 0)
    notes.push('No CA is extended: each is still valid for more than nine years.');
  if (!all && (connection.ssh?.workers.length ?? 0) > 0) notes.push('The workers are renewed only with --all.');
  const afterwards = async ({ context }: RunContext) => {
    const hasApiServer = nodeStates.some(({ apiServer }) => apiServer !== undefined);
    if (all && hasApiServer && !automatic) await renewAndCheckWorkerCerts(connection, context);
    return exitCode.done;
  };
  const lines = renewalPlanLines(plan, cluster.inspection, all);
  return { is: 'operation', connection, plan, cluster, lines, notes, afterwards };
}

/**
 * What an agent does if its last renewal was interrupted, or none is due. Undefined if it may start one.
 * @throws {Failure} if the cluster isn't healthy.
 */
function insteadOfAutomaticRenewal(node: string, { connection, inspection }: Inspected): ActionDraft | undefined {
  const nodes = reachableNodes(inspection);
  const by = autoRenewalRequesterName(node);
  const id = nodes.map(({ details }) => details.openOperation).find((open) => open?.by === by)?.id;
  if (id !== undefined) {
    const run = (given: RunContext) => resumeOpenOperation(connection, { id, ...given }).then(() => exitCode.done);
    return { is: 'action', lines: `Continue ${id}, which was interrupted\n`, run };
  }
  const own = nodes.find(({ name }) => name === node);
  if (own !== undefined && !isRenewalDue(own.details, inspection.nowMs))
    return nothingToDo(`No certificate on ${node} is due\n`);
  assertClusterHealthy(inspection);
  return undefined;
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
