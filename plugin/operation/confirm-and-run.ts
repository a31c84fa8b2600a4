import type { Message } from '../../core/advice.ts';
import { omitUndefined } from '../../core/defined.ts';
import { advise, exitCode, Failure, formatFailureSummary, type ExitCode } from '../../core/failure.ts';
import type { Plan } from '../../core/operation/plan.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { confirmDestructiveAction, type ConfirmationFlags } from '../report/ask.ts';
import { formatValue } from '../report/output.ts';
import type { Terminal } from '../report/terminal.ts';
import { type Consent, review } from '../safety/review.ts';
import { withInitialAssumptions } from './assumptions.ts';
import { fetchCoordinatorCandidates, chooseCoordinator } from './coordination/candidates.ts';
import { runPreflightAndWarn, buildPreflightRequests } from './needs.ts';
import { runOperation, type RunOperationOptions } from './run-operation.ts';

export interface PlanFlags extends ConfirmationFlags {
  readonly dryRun?: boolean;
}

/** A plan that has yet to be reviewed. */
export interface Proposal {
  readonly plan: Plan;
  /** The cluster that it was made for. */
  readonly cluster: Cluster;
  readonly consent?: Consent;
  /** The plan as text. */
  readonly lines: Message;
}

/**
 * Reviews a plan, checks that the nodes have what it needs, shows it, asks for confirmation, and runs it.
 * @param document what the JSON output has besides the plan.
 */
export async function confirmAndRun({
  flags,
  document,
  warning,
  inspectAgain,
  planAgain,
  ...parts
}: RunOperationOptions &
  Proposal & {
    readonly flags: PlanFlags;
    readonly document?: { readonly warnings: readonly string[]; readonly [field: string]: unknown };
    /** A warning repeated just before the prompt. */
    readonly warning?: string | undefined;
    /** Runs after confirmation, which may have taken a long time. @throws if the plan shown is out of date. */
    readonly inspectAgain?: (() => Promise<unknown>) | undefined;
    /** Plans again. @throws {Failure} if no plan is possible any more. */
    readonly planAgain?: (() => Promise<Proposal>) | undefined;
  }): Promise<ExitCode> {
  const { connection, plan, format, context } = parts;
  const { terminal, signal } = context;
  const reviewed = review(withInitialAssumptions(plan, context.grounds?.assumes ?? []), parts.cluster, parts.consent);
  const warnings = warningLines(reviewed.warnings);
  await runPreflightAndWarn(connection, buildPreflightRequests(plan), context);
  // Refuse now rather than after the prompt.
  if (connection.hasOnlyApiServer === true)
    chooseCoordinator(await fetchCoordinatorCandidates(connection, plan, signal), parts);
  const shown = advise`${parts.lines}${warnings}${installationLines(connection)}${connection.hasOnlyApiServer === true ? onlyApiServer : ''}`;
  if (flags.dryRun === true) {
    const isData = format === 'json' || format === 'yaml';
    if (isData && warnings !== '') terminal.note(warnings);
    const more = document && { ...document, warnings: [...document.warnings, ...reviewed.warnings] };
    const whole = { ...plan, ...more, ...omitUndefined({ installsAgentsOn: connection.toInstall?.nodes }) };
    terminal.printAdvice(isData ? formatValue(whole, format) : shown, format);
    return exitCode.done;
  }
  terminal.note(shown);
  await confirmDestructiveAction(flags, { terminal, cluster: connection.cluster.name, warning, signal });
  await context.grounds?.recheck();
  await connection.toInstall?.install();
  await inspectAgain?.();
  try {
    return await runOperation({ ...parts, plan: reviewed.plan });
  } catch (thrown) {
    if (thrown instanceof Failure && thrown.reason === 'cluster-changed' && thrown.exit === exitCode.refused)
      await showNewPlan(terminal, planAgain);
    throw thrown;
  }
}

function warningLines(warnings: readonly string[]): string {
  return warnings.map((warning) => `  warning: ${warning}\n`).join('');
}

const onlyApiServer = `
This machine reaches the nodes only through the API server. Once that is stopped, a node finishes the operation, and Ctrl-C cannot stop it.
If a step fails while the API server is down, you need a root shell on a control-plane node to resume or roll back.
`;

function installationLines({ toInstall }: ClusterConnection): string {
  if (toInstall === undefined) return '';
  return `
Before that, the agent is installed on ${toInstall.nodes.join(', ')}: a systemd service, with its files in /var/lib/kubectl-etcd.
It runs the steps, and keeps the journal that lets you resume or roll back.
`;
}

/**
 * Shows the new plan, or why none is possible. Called when the cluster changed before the operation touched anything.
 */
async function showNewPlan(terminal: Terminal, planAgain: (() => Promise<Proposal>) | undefined): Promise<void> {
  if (planAgain === undefined) return;
  try {
    const { plan, cluster, consent, lines } = await planAgain();
    const warnings = warningLines(review(plan, cluster, consent).warnings);
    terminal.note(advise`The cluster has changed; nothing was touched. The plan would now be:\n\n${lines}${warnings}`);
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    const { what, why } = thrown;
    terminal.note(
      `The cluster has changed; nothing was touched. There is no longer a plan: ${formatFailureSummary({ what, why })}`,
    );
  }
}
