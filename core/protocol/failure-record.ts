import { omitUndefined } from '../defined.ts';
import { exitCode, Failure, messageOf, type ExitCode } from '../failure.ts';
import type { FailureRecord } from './messages.ts';

/** Serializes an error for the other side. Only the message is sent; a bug's stack trace stays in the agent's log. */
export function failureToRecord(thrown: unknown, node: string): FailureRecord {
  if (!(thrown instanceof Failure))
    return { reason: 'agent-defect', what: 'the agent failed', node, why: messageOf(thrown) };
  const { reason, what, why, next, exit, timedOut } = thrown;
  return { reason, what, node: thrown.node ?? node, exit, ...omitUndefined({ why, next, timedOut }) };
}

/** Deserializes the other side's failure. An unknown exit code becomes 1. */
export function failureFromRecord(record: FailureRecord, node: string | undefined): Failure {
  return new Failure({ ...record, node: record.node ?? node, exit: knownExit(record.exit) });
}

function knownExit(code: number | undefined): ExitCode {
  return Object.values(exitCode).find((known) => known === code) ?? exitCode.failed;
}
