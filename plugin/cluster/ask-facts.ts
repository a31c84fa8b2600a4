/** Asks one agent for a set of facts. */
import { chainCheckQueryParam } from '../../core/backup/paths.ts';
import { factLine, type FactName, factQueryParam, facts, factsPath, timeoutMsOf } from '../../core/facts/facts.ts';
import { Failure } from '../../core/failure.ts';
import { decode } from '../../core/protocol/decode.ts';
import { failureFromRecord } from '../../core/protocol/failure-record.ts';
import type { NodeDetails } from '../../core/protocol/inspection.ts';
import { parseJsonLines, truncatedResponseFailure } from '../../core/protocol/json-lines.ts';
import { testWriteQueryParam } from '../../core/protocol/node-data.ts';
import { upgradeAgentsAdvice } from '../../core/upgrade-advice.ts';
import type { AgentSession } from '../connect/agent/agent-session.ts';
import { noAnswerFailure } from './ask-agent.ts';
import { checkStoresWithinMs } from './backup-states.ts';
import type { ClockOffset, InspectedNode } from './cluster.ts';

export type Answers = Pick<InspectedNode, FactName | 'unread' | 'clock'>;

export interface AskOptions {
  readonly signal: AbortSignal;
  /** Makes `data` also test whether the member applies writes. */
  readonly tryWrite?: boolean;
}

/** Every fact in `names` comes back as known or as unread. What has arrived is kept if the connection breaks. */
export async function askFacts(
  session: AgentSession,
  names: readonly FactName[],
  options: AskOptions,
): Promise<Answers> {
  const { node } = session;
  const { signal } = options;
  const query = `${chainCheckQueryParam}=${checkStoresWithinMs}${options.tryWrite === true ? `&${testWriteQueryParam}` : ''}`;
  const pending = new Set(names);
  let answers: Answers = { unread: {} };
  let sentMs = Date.now();
  const record = async (name: FactName, read: () => unknown) => {
    pending.delete(name);
    try {
      const value = await read();
      answers = { ...answers, [name]: value };
      if (name === 'details')
        answers = { ...answers, clock: answers.details && clockOffsetOf(answers.details, sentMs, Date.now()) };
    } catch (thrown) {
      answers = { ...answers, unread: { ...answers.unread, [name]: noAnswerFailure(thrown, node, timeoutMsOf(name)) } };
    }
  };
  try {
    const within = AbortSignal.any([signal, AbortSignal.timeout(Math.max(...names.map(timeoutMsOf)))]);
    const target = `${factsPath}?${[...names.map((name) => `${factQueryParam}=${name}`), query].join('&')}`;
    const from = { what: "the agent's reply", node };
    for await (const { fact, value, why } of parseJsonLines(
      (await session.stream(target, within)).bytes,
      factLine,
      from,
    )) {
      const name = names.find((each) => each === fact);
      if (name === undefined) continue;
      await record(name, () =>
        why === undefined ? decode(facts[name].schema, value, from) : Promise.reject(failureFromRecord(why, node)),
      );
    }
    if (pending.size > 0) throw truncatedResponseFailure(from.what, node);
  } catch (thrown) {
    signal.throwIfAborted();
    // An older agent forbids every request that it doesn't know, unless the caller is an administrator.
    const isOlder =
      thrown instanceof Failure && (thrown.reason === 'unknown-request' || thrown.reason === 'role-forbids');
    const fromOwnRoute = (name: FactName) => {
      if (!isOlder) throw thrown;
      const { route, schema } = facts[name];
      if (route === undefined) throw agentTooOld(node, `to report ${name}`);
      return session.get(`${route}?${query}`, schema, { timeoutMs: timeoutMsOf(name), signal });
    };
    sentMs = Date.now();
    await Promise.all([...pending].map((name) => record(name, () => fromOwnRoute(name))));
  }
  return answers;
}

export function agentTooOld(node: string, forWhat: string): Failure {
  const what = `this agent is too old ${forWhat}`;
  return new Failure({ reason: 'unknown-request', what, node, next: upgradeAgentsAdvice });
}

/** Estimates the clock offset as NTP does, excluding the agent's processing time from the round trip. */
export function clockOffsetOf(
  { receivedAt, answeredAt }: Pick<NodeDetails, 'receivedAt' | 'answeredAt'>,
  sentMs: number,
  gotMs: number,
): ClockOffset {
  const receivedMs = Date.parse(receivedAt);
  const answeredMs = Date.parse(answeredAt);
  const onTheWayMs = Math.max(0, gotMs - sentMs - (answeredMs - receivedMs));
  return { aheadMs: (receivedMs - sentMs + (answeredMs - gotMs)) / 2, withinMs: onTheWayMs / 2 };
}
