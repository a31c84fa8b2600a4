/** Asks every node whether it has what the whole operation needs, before anything is changed. */
import type { Message } from '../../core/base/errors/advice.ts';
import { controlPlaneApi } from '../../core/api/routes/control-plane.ts';
import { operationApi } from '../../core/api/routes/operations.ts';
import { advise, exitCode, Failure } from '../../core/base/errors/failure.ts';
import { preflightRequestFor } from '../../core/cluster/operation/needs-of.ts';
import type { PreflightRequest } from '../../core/cluster/operation/needs.ts';
import { allSteps, type NodeStep, type Plan } from '../../core/cluster/operation/plan.ts';
import { isMisconfigured } from '../../core/base/protocol/control-plane.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { askAgent, askEachNode } from '../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import { combineRefusals } from '../safety/refusals.ts';

/** The timeout is long because an agent may have to read its whole database to measure the live data. */
const preflightTimeoutMs = 120_000;

/** The timeout is short because checking the API servers only produces warnings, which must not hold up a repair. */
const apiServerCheckTimeoutMs = 3_000;

export interface PreflightResult {
  /** Refusals, each with its node. */
  readonly unmet: readonly Failure[];
  readonly warnings: readonly string[];
}

/**
 * Builds the preflight request for each node of the plan.
 * @param pendingSteps the steps that are still to be done. Default: all steps.
 */
export function buildPreflightRequests(
  plan: Plan,
  pendingSteps?: readonly NodeStep[],
): ReadonlyMap<string, PreflightRequest> {
  return new Map(plan.nodes.map((node) => [node, preflightRequestFor(plan, node, pendingSteps)]));
}

/**
 * Asks each node whether it meets the operation's requirements. An unreachable node causes a warning, not a refusal.
 */
export async function runPreflightChecks(
  connection: ClusterConnection,
  requests: ReadonlyMap<string, PreflightRequest>,
  signal: AbortSignal,
): Promise<PreflightResult> {
  const replies = await askEachNode(connection, signal, async (node): Promise<PreflightResult> => {
    const body = requests.get(node.name);
    if (body === undefined) return { unmet: [], warnings: [] };
    const request = { ...operationApi.preflight.request({ body }), timeoutMs: preflightTimeoutMs };
    const { unmet, warnings } = await askAgent(connection, node, request, signal);
    return { unmet: unmet.map((item) => failureFromRecord({ ...item, exit: exitCode.refused }, node.name)), warnings };
  });
  const warnings = [...replies].flatMap(([node, reply]) =>
    (reply instanceof Failure ? [notCheckedText(reply)] : reply.warnings).map((text) => ({ node, text })),
  );
  return {
    unmet: [...replies.values()].flatMap((reply) => (reply instanceof Failure ? [] : reply.unmet)),
    warnings: [...Map.groupBy(warnings, ({ text }) => text)].map(
      ([text, group]) => `${group.map(({ node }) => node).join(', ')}: ${text}`,
    ),
  };
}

function notCheckedText({ reason, what }: Failure): string {
  if (reason === 'needs-node') return 'free disk space was not checked, because an endpoint does not show it';
  return `its disk and ports were not checked: ${what}`;
}

/**
 * Runs the preflight checks.
 * @returns the warnings.
 * @throws {Failure} exit code 5, listing every unmet requirement.
 */
export async function assertPreflightPasses(
  connection: ClusterConnection,
  requests: ReadonlyMap<string, PreflightRequest>,
  signal: AbortSignal,
): Promise<readonly string[]> {
  const { unmet: unmetRequirements, warnings } = await runPreflightChecks(connection, requests, signal);
  if (unmetRequirements.length > 0) throw combineRefusals('the operation cannot start', unmetRequirements);
  return warnings;
}

/** Like `assertPreflightPasses`, but prints the warnings. Runs before a plan is shown. */
export async function runPreflightAndWarn(
  connection: ClusterConnection,
  requests: ReadonlyMap<string, PreflightRequest>,
  { terminal, signal }: Pick<CommandContext, 'terminal' | 'signal'>,
): Promise<void> {
  using progress = new Progress(terminal, 'checking disks and ports');
  const warnings = await assertPreflightPasses(connection, requests, signal);
  progress.end();
  for (const warning of warnings) terminal.note(`warning: ${warning}`);
}

/**
 * Warns about misconfigured API servers. A restore or renewal doesn't correct their settings, so they would fail to
 * start.
 */
export async function checkApiServerSettings(
  connection: ClusterConnection,
  plan: Plan,
  signal: AbortSignal,
): Promise<Message[]> {
  if (plan.kind !== 'restore' && plan.kind !== 'certs-renew') return [];
  if (allSteps(plan).some(({ does }) => does.kind === 'exchange-configuration')) return [];
  const startSteps = allSteps(plan).filter(
    ({ does }) => does.kind === 'start' && does.workloads.some(({ component }) => component === 'kube-apiserver'),
  );
  const nodes = connection.nodes.filter(({ name }) => startSteps.some(({ node }) => node === name));
  const request = { ...controlPlaneApi.report.request(), timeoutMs: apiServerCheckTimeoutMs };
  const reports = await askEachNode({ ...connection, nodes }, signal, (node) =>
    askAgent(connection, node, request, signal),
  );
  return [...reports].flatMap(([node, report]) =>
    (report instanceof Failure ? [] : report.components)
      .filter(
        (component) =>
          component.role === 'kube-apiserver' && component.state !== 'working' && isMisconfigured(component),
      )
      // Don't warn about a missing manifest: if a fence or a rebuild has set it aside, the plan puts it back.
      .filter(({ faults }) => faults.every(({ kind }) => kind !== 'manifest-missing'))
      .map(
        ({ error }) =>
          advise`the API server on ${node} cannot start with its current settings${error === undefined ? '' : ` (${error})`}, so the operation may stop there; to see how to correct them: $ kubectl etcd doctor`,
      ),
  );
}
