/**
 * Renders errors for the user. As in kubectl, they are text even with `-o json`, and standard output holds only
 * results.
 */
import { splitLines, type Message } from '../../core/advice.ts';
import { advise, Failure, messageOf, systemErrorCode } from '../../core/failure.ts';
import { toSingleLine, noColors, type Colorizer, joinMessageLines, toSingleLineMessage } from './text.ts';

export interface FailureRenderOptions {
  /** `-v`: also show the reason code, the chain of causes, and a bug's stack trace. */
  readonly verbose: boolean;
  readonly paint?: Colorizer;
}

type Detail = readonly [label: string, text: Message | undefined];

/** Renders anything thrown as lines for standard error. Anything other than a Failure is reported as a bug. */
export function renderFailure(thrown: unknown, view: FailureRenderOptions): Message {
  const { verbose, paint = noColors } = view;
  const { what, details } = thrown instanceof Failure ? ofFailure(thrown, verbose) : ofDefect(thrown, verbose);
  const labelColumns = Math.max(0, ...details.map(([label]) => label.length));
  return joinMessageLines([
    `${paint('red', 'error:')} ${toSingleLine(what)}`,
    ...details.flatMap(([label, text]) => indented(label.padEnd(labelColumns), text ?? '')),
  ]);
}

interface Parts {
  readonly what: string;
  readonly details: readonly Detail[];
}

function ofFailure(failure: Failure, verbose: boolean): Parts {
  const { what, node, why, advice, reason } = failure;
  const details: Detail[] = [
    ['node', node],
    ['why', why],
    ['next', advice],
  ];
  if (verbose) details.push(['reason', reason], ...causes(failure));
  return { what, details: details.filter(([, text]) => String(text ?? '') !== '') };
}

function ofDefect(thrown: unknown, verbose: boolean): Parts {
  const message = messageOf(thrown);
  const what = `a bug in kubectl etcd: ${message === '' ? 'no message' : message}`;
  if (!verbose)
    return { what, details: [['next', 'run it again with -v to see where it happened, and please report it']] };
  const stack = thrown instanceof Error ? thrown.stack : undefined;
  return { what, details: [...(stack === undefined ? [] : [['stack', stack] as const]), ...causes(thrown)] };
}

/** Lists causes from the outermost to the innermost, stopping at a cycle. */
function causes(thrown: unknown): Detail[] {
  const seen = new Set([thrown]);
  const found: Detail[] = [];
  let cause = thrown instanceof Error ? thrown.cause : undefined;
  while (cause !== undefined && cause !== null && !seen.has(cause)) {
    seen.add(cause);
    const code = systemErrorCode(cause);
    const name = cause instanceof Error ? `${cause.name}${code === undefined ? '' : ` ${code}`}: ` : '';
    found.push(['cause', `${name}${messageOf(cause)}`]);
    cause = cause instanceof Error ? cause.cause : undefined;
  }
  return found;
}

function indented(label: string, text: Message): Message[] {
  const blank = ' '.repeat(label.length);
  return splitLines(text)
    .map(toSingleLineMessage)
    .filter((line) => line !== '')
    .map((line, at) => advise`  ${at === 0 ? label : blank}  ${line}`);
}
