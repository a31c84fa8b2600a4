import { joinAdvice, type Message, inLines } from '../../../core/base/errors/advice.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { nodeOfMemberId } from '../../distributions/servers.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { withGuardRecorded } from '../../operation/plan-parts.ts';
import { type Propose, defineRepair, type RepairSources, type Draft } from '../../operation/propose.ts';
import { clusterApiPauseAdvice, findClusterApiOwner } from '../cluster-api.ts';
import { connectToInspect, newPlanOrigin } from '../drafts.ts';
import { inspectMembers } from './membership.ts';
import { checkRemove, type RemoveCheckResult, planRemove } from './plan-remove.ts';

export interface RemoveRequest {
  /** A node's name or a member's ID. */
  readonly member: string;
  /** Nodes that lost their data and started their own cluster. Their member lists are ignored. */
  readonly wiped?: readonly string[];
}

/** `member remove`: removes a member for good, and makes sure that its etcd no longer runs. */
export const proposeRemove: Propose<RemoveRequest> = defineRepair(draftRemove);

async function draftRemove(request: RemoveRequest, sources: RepairSources): Promise<Draft> {
  const { member, wiped } = request;
  const connection = await connectToInspect(sources);
  const cluster = await inspectMembers(connection, sources, wiped);
  const { nodeStates } = cluster;
  const node = nodeOfMemberId(member, nodeStates) ?? member;
  const refusal = installerRefusal({ does: 'remove', node }, { connection, nodeStates });
  if (refusal !== undefined) return refusal;
  const checkResult = checkRemove(member, cluster);
  const removal = planRemove(member, {
    checkResult,
    inspection: cluster,
    // `doctor --fix` removes a member only because its machine is away.
    isExpectedBack: sources.consent.isAutomatic,
    ...newPlanOrigin('member-remove', connection),
  });
  const plan = withGuardRecorded(removal, cluster.nodeStates);
  const lines = joinAdvice(
    [
      planLines(plan, checkResult),
      clusterApiPauseAdvice(await findClusterApiOwner(connection, nodeStates, sources.signal)),
    ],
    '',
  );
  const replan = () => draftRemove(request, sources);
  return { is: 'operation', connection, plan, cluster, lines, replan };
}

function planLines(plan: Plan, { members, membership, warnings }: RemoveCheckResult): Message {
  const leavingNames = members.map(({ name, id }) => `${name || 'a member that never started'} (${id})`).join(', ');
  const remainingCount = membership.members.length - members.length;
  return inLines([
    `Remove ${leavingNames} from ${plan.cluster.name}: ${remainingCount} ${remainingCount === 1 ? 'member remains' : 'members remain'}`,
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    '  Once removed, the member cannot return; its data stays on its node until you delete it.',
    ...warnings.map((warning) => `  warning: ${warning}`),
    ...(plan.aftermath ?? []).map(
      ({ what, next }) => advise`  Afterwards: ${what}${next === undefined ? '' : advise`: ${next}`}`,
    ),
    '',
    '',
  ]);
}
