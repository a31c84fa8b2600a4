import { lastErrorOf } from '../../host/logs/last-error.ts';

/** Why one of etcd's programs failed, in one line, from the end of its output. Skips log lines and stack traces. Undefined if it said nothing. Pure. */
export function failureLine(output: string): string | undefined {
  const lines = output.split('\n').map((line) => line.trimEnd());
  const said = lastErrorOf(lines) ?? lines.findLast((line) => line !== '' && !isLog(line) && !isStack(line));
  return said === undefined ? undefined : readable(said).slice(0, 300);
}

function isLog(line: string): boolean {
  return /^\{"level"|^\d{4}-\d\d-\d\dT\S+\t/.test(line);
}

function isStack(line: string): boolean {
  return /^(?:\t|goroutine \d+ |\[signal |created by |[\w./*()]+\(.*\)$)/.test(line);
}

/** Of what restore says, two sentences need another wording: the hashes are lists of decimal numbers, and the flag is not the reader's to set. */
function readable(said: string): string {
  if (/^expected sha256 \[/.test(said)) return 'its content does not match the checksum at its end';
  if (said.startsWith('snapshot missing hash'))
    return "it does not end in a checksum: it is truncated, or is a member's own database file";
  return said;
}
