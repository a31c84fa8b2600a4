/** Defragments one member as etcdctl does, but only if the quorum doesn't need it. */
import { Failure } from '../../../core/base/errors/failure.ts';
import type { MemberEndpoint } from '../../../core/cluster/etcd/member-client.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import type { ConnectionBy } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { statusOf } from '../../connect/endpoints/choose-member.ts';
import { quorumTimeoutMs } from '../../connect/endpoints/survey-members.ts';
import { assertCanAddressMembers, defragmentWithoutNode, runPlanWithoutNodes } from '../../operation/without-nodes.ts';
import { Progress } from '../../report/progress.ts';
import { proposeDefrag } from './defrag.ts';

export async function defragmentNode(node: string, connection: ConnectionBy<'endpoints'>, context: CommandContext) {
  await using resources = new AsyncDisposableStack();
  using progress = new Progress(context.terminal, 'checking the members');
  const member = connection.endpoints.find((each) => each.node === node)?.member;
  const { signal } = context;
  if (member !== undefined && (await staysWithoutLeader(member, signal))) {
    const verifyAgain = async () => {
      if (await hasNoLeader(member)) return;
      throw new Failure({ reason: 'cluster-changed', what: `${node} has a leader again`, next: 'try again' });
    };
    await defragmentWithoutNode(member, { node, signal, verifyAgain, progress: (text) => progress.wait(text) });
    return;
  }
  const sources = { ...context, open: () => Promise.resolve(connection), progress, resources, consent: {}, access: {} };
  const proposal = await proposeDefrag({ nodes: [node], needsKnownQuorum: true }, sources);
  progress.end();
  if (proposal.is === 'refusal') throw proposal.failure;
  if (proposal.is !== 'operation') {
    throw new Failure({ reason: 'defragment-failed', what: `${node} cannot be defragmented` });
  }
  // Under a NOSPACE alarm, our plan would also remove all history and clear the alarm. A script does that itself.
  const phases = proposal.plan.phases.map((phase) => ({
    ...phase,
    steps: phase.steps.filter(
      ({ does, node: stepNode }) => does.kind === 'settle' || (does.kind === 'defragment' && stepNode === node),
    ),
  }));
  const plan = { ...proposal.plan, phases };
  assertCanAddressMembers(plan, connection.endpoints);
  await runPlanWithoutNodes({ ...proposal, plan }, connection.endpoints, context);
}

/** A member without a leader isn't part of a quorum, so pausing it is harmless. */
async function staysWithoutLeader(member: MemberEndpoint, signal: AbortSignal): Promise<boolean> {
  return await pollUntil({ timeoutMs: quorumTimeoutMs, intervalMs: 250, signal }, async (hasTimedOut) => {
    if (!(await hasNoLeader(member))) return false;
    return hasTimedOut() ? true : keepPolling;
  });
}

async function hasNoLeader(member: MemberEndpoint): Promise<boolean> {
  return member.given?.isBalancedPerCall === false && (await statusOf(member))?.leader === '0';
}
