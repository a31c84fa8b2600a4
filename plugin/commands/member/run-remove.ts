import { omitUndefined } from '../../../core/defined.ts';
import type { ExitCode } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { handOverToInstaller } from '../../distributions/hand-over.ts';
import { nodeOfMemberId } from '../../distributions/servers.ts';
import { confirmAndRun, type Proposal } from '../../operation/confirm-and-run.ts';
import { newOperationId } from '../../operation/kinds.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { checkRemove, type RemoveCheckResult } from '../../repairs/member/check-remove.ts';
import { planRemove } from '../../repairs/member/plan-remove.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { clusterApiPauseAdvice } from './cluster-api.ts';
import { inspectAllMembers, type MemberFlags } from './run-join.ts';

/** `member remove`: removes a member for good, and makes sure that its etcd no longer runs. */
export async function runRemove({
  target,
  flags,
  context,
  open,
}: CommandInput<MemberFlags> & { readonly target: string }): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const planAgain = () => planned(target, { flags, context, open });
  return await confirmAndRun({ ...(await planAgain()), context, format, flags, planAgain });
}

async function planned(
  target: string,
  { flags, context, open }: Omit<Parameters<typeof runRemove>[0], 'target'>,
): Promise<Proposal & { readonly connection: ClusterConnection }> {
  const { connection, inspection } = await inspectAllMembers(open, context, { wiped: flags.wiped ?? [] });
  const node = nodeOfMemberId(target, inspection.nodeStates) ?? target;
  const handedOver = await handOverToInstaller(
    { does: 'remove', node },
    { connection, nodeStates: inspection.nodeStates, flags, context },
  );
  if (handedOver !== undefined) throw handedOver;
  const checked = checkRemove(target, inspection);
  const { name, uid } = connection.cluster;
  const plan = planRemove(target, {
    checked,
    inspection,
    now: new Date(),
    id: newOperationId('member-remove'),
    by: defaultAccessFileOwner(),
    cluster: { name, ...omitUndefined({ uid }) },
  });
  const consent = { allowDataLoss: flags.allowDataLoss, isStrict: context.isNested };
  const advice = await clusterApiPauseAdvice(connection, context.signal);
  return { connection, plan, cluster: inspection, consent, lines: planLines(plan, checked) + advice };
}

function planLines(plan: Plan, { members, membership, warnings }: RemoveCheckResult): string {
  const leaving = members.map(({ name, id }) => `${name || 'never started'} (${id})`).join(', ');
  const left = membership.members.length - members.length;
  return [
    `Remove ${leaving} from ${plan.cluster.name}: ${left} ${left === 1 ? 'member remains' : 'members remain'}`,
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    '  Once removed, the member cannot return; its data stays on its node until you delete it.',
    ...warnings.map((warning) => `  warning: ${warning}`),
    ...(plan.aftermath ?? []).map(({ what, next }) => `  Afterwards: ${what}${next === undefined ? '' : `: ${next}`}`),
    '',
  ]
    .map((line) => `${line}\n`)
    .join('');
}
