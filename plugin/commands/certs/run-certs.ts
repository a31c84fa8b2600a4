import { wrongUsage, type ExitCode } from '../../../core/failure.ts';
import { authorityReply, certificatesPath } from '../../../core/protocol/certificates.ts';
import { usualHolder } from '../../connect/agent/access-directory.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { nodeNamed, type Reach } from '../../connect/agent/reach.ts';
import type { CommandInput } from '../../connect/context.ts';
import { handOver } from '../../distributions/hand-over.ts';
import { inspectNodes, patientMs } from '../../inspect/inspect-nodes.ts';
import { neededRenewal, renewCommand } from '../../inspect/renew-command.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { inspectForOperation } from '../../operation/inspect-for-operation.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { authoritiesToExtend, type ExtendedAuthority, type Extension } from '../../plans/certs/extended-authorities.ts';
import { planRenew } from '../../plans/certs/plan-renew.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { certificatesOf, exitCodeOfCertificates } from './check.ts';
import { mendWorkers } from './run-workers.ts';
import { renderCertificates, renewLines } from './view.ts';

type Parts = Pick<CommandInput, 'context' | 'open'>;

/** `certs check`: every certificate on every node; the exit code says whether one needs attention. */
export async function runCheck({
  flags,
  context,
  open,
}: Parts & { readonly flags: { readonly output?: string; readonly etcd?: string } }): Promise<ExitCode> {
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['wide', 'json', 'yaml']);
  const { inspection } = await withReach({ context, open }, async (reach) => ({
    inspection: await inspectNodes(reach, signal),
  }));
  const document = certificatesOf(inspection);
  const { widthColumns, paint } = terminal;
  // We don't renew the certificates of an etcd that the API server doesn't use.
  const renewal = flags.etcd === undefined ? neededRenewal(inspection) : undefined;
  terminal.print(renderCertificates(document, { format, next: renewal && renewCommand(renewal), widthColumns, paint }));
  return exitCodeOfCertificates(document);
}

export interface RenewFlags extends PlanFlags {
  readonly all?: boolean;
  readonly extendCa?: boolean;
  readonly ssh?: readonly string[];
  readonly output?: string;
}

/** `certs renew`: inspects the nodes, shows the plan, asks for confirmation and runs it. */
export async function runRenew({
  node,
  flags,
  context,
  open,
}: Parts & { readonly node: string | undefined; readonly flags: RenewFlags }): Promise<ExitCode> {
  const { signal } = context;
  const { all = false, extendCa, ssh = [] } = flags;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  if (ssh.length > 0 && !all)
    throw wrongUsage({
      reason: 'wrong-usage',
      what: '--ssh needs --all',
      next: 'to renew only the workers: kubectl etcd certs workers --ssh MACHINES',
    });
  const { inspection, inspected, reach } = await withReach({ context, open }, async (at) => {
    const [seen, looked] = await Promise.all([
      inspectNodes(at, signal, { reachWithinMs: patientMs }),
      inspectForOperation(at, signal),
    ]);
    return { inspection: seen, inspected: looked, reach: at };
  });
  const handedOver = await handOver(
    { does: 'renew', node },
    { reach, nodeStates: inspected.nodeStates, flags, context },
  );
  if (handedOver !== undefined) throw handedOver;
  const id = newOperationId('certs-renew');
  const scope = { all, extendCa, only: node };
  const extensions = authoritiesToExtend(inspection, scope);
  const extended = await Promise.all(extensions.map((each) => fetchExtended(each, reach, signal)));
  if (extendCa === true && extended.length === 0)
    context.terminal.note('No CA is extended: each is still valid for more than nine years.');
  const plan = planRenew({ id, now: new Date(), by: usualHolder(), inspection, ...inspected, ...scope, extended });
  const lines = renewLines(plan, certificatesOf(inspection), all);
  const exit = await confirmAndRun({ reach, plan, context, format, flags, lines });
  const hasApiServer = inspected.nodeStates.some(({ apiServer }) => apiServer !== undefined);
  if (all && flags.dryRun !== true && (hasApiServer || ssh.length > 0)) await mendWorkers(ssh, reach, context);
  return exit;
}

/** Gets the new certificate for the plan. This changes nothing on the node. */
async function fetchExtended(extension: Extension, reach: Reach, signal: AbortSignal): Promise<ExtendedAuthority> {
  const { node, ...json } = extension.source;
  const request = {
    target: certificatesPath.authority,
    schema: authorityReply,
    send: { method: 'POST', json } as const,
  };
  return { ...extension, ...(await askAgent(reach, nodeNamed(reach, node), request, signal)) };
}

async function withReach<Found>({ context, open }: Parts, look: (reach: Reach) => Promise<Found>): Promise<Found> {
  using progress = new Progress(context.terminal, 'connecting to the nodes');
  const reach = await open();
  progress.wait(`checking ${reach.nodes.length} ${reach.nodes.length === 1 ? 'node' : 'nodes'}`);
  return await look(reach);
}
