import { inLines } from '../../../core/base/errors/advice.ts';
import type { ListedMember } from '../../../core/cluster/etcd/messages.ts';
import { surveyMembers } from '../../connect/endpoints/survey-members.ts';
import { defineRepair, type Propose, type RunContext } from '../../operation/propose.ts';
import { printOutcome } from '../drafts.ts';
import { changeMembers, checkMemberChange, startVariablesOf, type MemberChange } from './change-without-node.ts';
import { Progress } from '../../report/progress.ts';

interface Wording {
  readonly title: string;
  /** Follows "NAME is now" or "NAME is already". */
  readonly result: string;
  /** Set if the change must be confirmed. As with agents, a change of role needs no confirmation. */
  readonly stops?: string;
}

/** `member add`, `remove`, `update`, `promote` and `move-leader` with --endpoints. */
export const proposeChange: Propose<MemberChange> = defineRepair(async (change, { open, progress }) => {
  const { endpoints = [], cluster } = await open();
  progress.wait('checking the members');
  using connections = new DisposableStack();
  const survey = await surveyMembers(endpoints, connections);
  const { member, warnings } = checkMemberChange(change, survey);
  const { title, result, stops } = wordingOf(change.does, member);
  const run = async (runContext: RunContext) => {
    const { terminal, signal } = runContext.context;
    using running = new Progress(terminal, 'changing the members');
    // The name may belong to another member by now.
    const confirmed = change.does === 'add' ? change : { ...change, member: member.id, isId: true };
    const outcome = await changeMembers(confirmed, endpoints, {
      signal,
      progress: (text) => running.wait(text),
      note: (message) => terminal.note(message),
      doubt: (message) => terminal.doubt(message),
    });
    running.end();
    const { changed, clusterId: etcdClusterId, members } = outcome;
    const variables = change.does === 'add' ? startVariablesOf(outcome) : undefined;
    const lines = [
      `${member.name || member.id} is ${changed ? 'now' : 'already'} ${result}.`,
      ...(variables === undefined
        ? []
        : [`Its ID is ${outcome.member.id}. Start it on an empty data directory, with:`, '']),
      ...Object.entries(variables ?? {}).map(([name, value]) => `${name}="${value}"`),
    ];
    const document = {
      outcome: changed ? 'done' : 'nothing-to-do',
      etcdClusterId,
      member: outcome.member,
      members,
      variables,
    };
    return printOutcome(`${lines.join('\n')}\n`, document, runContext);
  };
  return {
    is: 'action',
    lines: inLines([
      title,
      ...survey.members.map(({ id, name, isHealthy, isUnreached, error = 'it does not confirm reads' }) => {
        const health = isHealthy ? 'healthy' : `${isUnreached === true ? 'unknown' : 'unhealthy'}: ${error}`;
        return `  ${name || id} is ${health}`;
      }),
      ...warnings.map((warning) => `  warning: ${warning}`),
      '',
    ]),
    document: { outcome: 'dry-run', change: change.does, member, warnings },
    stakes: stops === undefined ? undefined : { cluster: cluster.name, stops, loses: 'no data' },
    run,
  };
});

function wordingOf(does: MemberChange['does'], { id, name, peerUrls, learner }: ListedMember): Wording {
  const [who, urls] = [name === '' ? id : `${name} (${id})`, peerUrls.join(', ')];
  const role = learner ? 'a learner' : 'a voting member';
  const wordings: Record<MemberChange['does'], Wording> = {
    add: { title: `Add ${name} at ${urls} as ${role}`, result: `listed as ${role}`, stops: 'no member' },
    remove: { title: `Remove ${who} for good; its data stays on its machine`, result: 'removed', stops: who },
    update: { title: `Change the peer URLs of ${who} to ${urls}`, result: `listed at ${urls}`, stops: 'no member' },
    promote: { title: `Make ${who} a voting member`, result: 'a voting member' },
    'move-leader': { title: `Make ${who} the leader`, result: 'the leader' },
  };
  return wordings[does];
}
