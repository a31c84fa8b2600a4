import type { ExitCode } from '../../../core/failure.ts';
import { usualHolder } from '../../connect/agent/access-directory.ts';
import type { Reach } from '../../connect/agent/reach.ts';
import type { CommandInput } from '../../connect/context.ts';
import { handOver } from '../../distributions/hand-over.ts';
import { inspectNodes, patientMs } from '../../inspect/inspect-nodes.ts';
import { confirmAndRun, type PlanFlags } from '../../operation/confirm-and-run.ts';
import { inspectForOperation } from '../../operation/inspect-for-operation.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { planRenew } from '../../plans/certs/plan-renew.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { certificatesOf, exitCodeOfCertificates } from './check.ts';
import { renderCertificates, renewLines } from './view.ts';

type Parts = Pick<CommandInput, 'context' | 'open'>;

/** `certs check`: every certificate of etcd on every node; the exit code says whether one needs attention. */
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
  terminal.print(renderCertificates(document, { format, etcd: flags.etcd, widthColumns, paint }));
  return exitCodeOfCertificates(document);
}

export interface RenewFlags extends PlanFlags {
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
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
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
  const plan = planRenew({ id, now: new Date(), by: usualHolder(), inspection, ...inspected, only: node });
  const lines = renewLines(plan, certificatesOf(inspection));
  return await confirmAndRun({ reach, plan, context, format, flags, lines });
}

async function withReach<Found>({ context, open }: Parts, look: (reach: Reach) => Promise<Found>): Promise<Found> {
  using progress = new Progress(context.terminal, 'connecting to the nodes');
  const reach = await open();
  progress.wait(`checking ${reach.nodes.length} ${reach.nodes.length === 1 ? 'node' : 'nodes'}`);
  return await look(reach);
}
