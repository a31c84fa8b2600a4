import { joinAdvice, type Message, inLines } from '../../../core/advice.ts';
import { advise } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { installerRefusal } from '../../distributions/hand-over.ts';
import { nodeOfMemberId } from '../../distributions/servers.ts';
import { renderPhaseTable } from '../../operation/plan-parts.ts';
import { type Propose, proposing, type Sources, type Draft } from '../../operation/propose.ts';
import { connectToInspect, newPlanOrigin } from '../drafts.ts';
import { clusterApiPauseAdvice } from './cluster-api.ts';
import { inspectMembers } from './membership.ts';
import { checkRemove, type RemoveCheckResult, planRemove } from './plan-remove.ts';

export interface RemoveRequest {
  /** A node's name or a member's ID. */
  readonly member: string;
  /** Nodes that lost their data and started their own cluster. Their member lists are ignored. */
  readonly wiped?: readonly string[];
}

/** `member remove`: removes a member for good, and makes sure that its etcd no longer runs. */
export const proposeRemove: Propose<RemoveRequest> = proposing(draftRemove);

async function draftRemove(request: RemoveRequest, sources: Sources): Promise<Draft> {
  const { member, wiped } = request;
  const connection = await connectToInspect(sources);
  const cluster = await inspectMembers(connection, sources, wiped);
  const { nodeStates } = cluster;
  const node = nodeOfMemberId(member, nodeStates) ?? member;
  const managed = installerRefusal({ does: 'remove', node }, { connection, nodeStates });
  if (managed !== undefined) return managed;
  const checked = checkRemove(member, cluster);
  const plan = planRemove(member, { checked, inspection: cluster, ...newPlanOrigin('member-remove', connection) });
  const lines = joinAdvice([planLines(plan, checked), await clusterApiPauseAdvice(connection, sources.signal)], '');
  const planAgain = () => draftRemove(request, sources);
  return { is: 'operation', connection, plan, cluster, lines, planAgain };
}

function planLines(plan: Plan, { members, membership, warnings }: RemoveCheckResult): Message {
  const leaving = members.map(({ name, id }) => `${name || 'never started'} (${id})`).join(', ');
  const left = membership.members.length - members.length;
  return inLines([
    `Remove ${leaving} from ${plan.cluster.name}: ${left} ${left === 1 ? 'member remains' : 'members remain'}`,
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
