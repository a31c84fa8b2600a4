/** What `helm test` runs: waits until the agents follow the declaration, and have a backup that restores. */
import { accessState, fanOutReply } from '../../core/access/messages.ts';
import { accessApiPaths, allNodesPathPrefix } from '../../core/access/paths.ts';
import { adviceText } from '../../core/advice.ts';
import { backupState } from '../../core/backup/node-state.ts';
import { backupPath } from '../../core/backup/paths.ts';
import { judgeBackups } from '../../core/backup/verdict.ts';
import { formatFailureSummary, messageOf, type FailureDetails } from '../../core/failure.ts';
import { keepPolling, pollUntil } from '../../core/poll.ts';
import { decode } from '../../core/protocol/decode.ts';
import { scaledDelayMs } from '../../core/time-scale.ts';
import { askAgentOnSocket } from '../serve/ask-agent.ts';

/** Helm waits five minutes. */
const backedUpWithinMs = 4 * 60_000;
const answerWithinMs = 30_000;

interface Outcome {
  readonly is: 'well' | 'wrong' | 'not yet';
  readonly text: string;
}

export async function checkDeclaredBackups(
  socketPath: string,
): Promise<{ readonly isWell: boolean; readonly text: string }> {
  const startedAt = new Date().toISOString();
  const polling = { timeoutMs: backedUpWithinMs, intervalMs: scaledDelayMs(2_000) };
  const { is, text } = await pollUntil(polling, async (hasTimedOut) => {
    const outcome = await look(socketPath, startedAt).catch((thrown: unknown): Outcome => ({
      is: 'not yet',
      text: `this node's agent does not answer: ${messageOf(thrown)}`,
    }));
    return outcome.is === 'not yet' && !hasTimedOut() ? keepPolling : outcome;
  });
  return { isWell: is === 'well', text };
}

async function look(socketPath: string, startedAt: string): Promise<Outcome> {
  const signal = AbortSignal.timeout(answerWithinMs);
  const access = await askAgentOnSocket(
    socketPath,
    { method: 'GET', path: accessApiPaths.state, schema: accessState },
    signal,
  );
  if (access.authority === undefined)
    return {
      is: 'not yet',
      text: explained(access.problem ?? { what: `the agent of ${access.node} is not enrolled` }),
    };
  const path = `${allNodesPathPrefix}${backupPath.state.slice(1)}`;
  const { answers } = await askAgentOnSocket(socketPath, { method: 'GET', path, schema: fanOutReply }, signal);
  const states = answers.map(({ node, reply }) =>
    decode(backupState, reply, { what: 'the state of the backups', node }),
  );
  const { readAt = '', problem } = states.find(({ node }) => node === access.node)?.declaration ?? {};
  // An earlier reading may be of the previous release.
  if (readAt < startedAt)
    return { is: 'not yet', text: explained(problem ?? { what: 'the agent has not read the declaration' }) };
  if (problem !== undefined) return { is: 'wrong', text: explained(problem) };
  const { verdict, problems, newest } = judgeBackups(states, Date.now());
  if (verdict === 'restorable' && newest !== undefined)
    return {
      is: 'well',
      text: `The declaration is in force. Newest verified backup: ${newest.name} in store ${newest.store}`,
    };
  const texts = problems.map(({ what, evidence, next }) =>
    [what, ...evidence, ...next.map((step) => `next  ${adviceText(step)}`)].join('\n  '),
  );
  const isFinal = problems.some(({ kind }) => kind === 'no-backup-schedule');
  return { is: isFinal ? 'wrong' : 'not yet', text: texts.join('\n') || 'there is no verified backup yet' };
}

function explained(failure: Pick<FailureDetails, 'what' | 'why'> & { readonly next?: string | undefined }): string {
  return `${formatFailureSummary(failure)}${failure.next === undefined ? '' : `\n  next  ${failure.next}`}`;
}
