import { createInterface } from 'node:readline/promises';
import { exitCode, Failure } from '../../core/failure.ts';
import { shell } from '../../core/shell.ts';
import type { Terminal } from './terminal.ts';

/** What a command that destroys something is told on its command line, in place of an answer. */
export interface ConsentFlags {
  readonly yes?: boolean;
  readonly clusterName?: string;
}

/** Before anything is done, where it may take long until somebody is asked. @throws {Failure} exit code 2 where one flag stands without the other. */
export function checkConsentFlags({ yes, clusterName }: ConsentFlags, cluster = 'NAME'): void {
  if ((yes === true) === (clusterName !== undefined)) return;
  throw new Failure({
    reason: 'wrong-usage',
    what: '--yes and --cluster-name must be used together',
    next: shell`--yes --cluster-name ${cluster}`,
    exit: exitCode.usage,
  });
}

/**
 * Destruction is asked for by name: a person types the cluster's, a script gives it with `--yes`.
 * @throws {Failure} exit code 5 where it is not given, or is another's; 2 where one flag stands without the other.
 */
export async function consent(
  flags: ConsentFlags,
  {
    terminal,
    cluster,
    mind,
    signal,
  }: {
    readonly terminal: Terminal;
    readonly cluster: string;
    /** What is said once more, so that nobody agrees to it who has not read the plan. */
    readonly mind?: string | undefined;
    readonly signal: AbortSignal;
  },
): Promise<void> {
  checkConsentFlags(flags, cluster);
  const given =
    flags.clusterName ??
    (await typed(
      terminal,
      `${mind === undefined ? '' : `${mind}\n`}Type the name of the cluster to continue: `,
      cluster,
      signal,
    ));
  if (given === cluster && given !== '') return;
  throw new Failure({
    reason: 'not-confirmed',
    what: given === '' ? 'not confirmed' : `the cluster is "${cluster}", not "${given}"`,
    next: 'nothing was touched',
    exit: exitCode.refused,
  });
}

async function typed(terminal: Terminal, question: string, cluster: string, signal: AbortSignal): Promise<string> {
  const answer = await askLine(question, { terminal, signal });
  if (answer === undefined) throw nobodyToAsk(cluster);
  return answer;
}

/** Where something is prepared before the question comes. @throws {Failure} exit code 5 where nobody could answer it; what checkConsentFlags throws. */
export function checkCanConsent(flags: ConsentFlags, terminal: Terminal, cluster: string): void {
  checkConsentFlags(flags, cluster);
  if (flags.yes !== true && !terminal.canAsk) throw nobodyToAsk(cluster);
}

function nobodyToAsk(cluster: string): Failure {
  return new Failure({
    reason: 'not-confirmed',
    what: 'cannot ask for confirmation: no terminal',
    next: `nothing was touched; in scripts: ${shell`--yes --cluster-name ${cluster}`}`,
    exit: exitCode.refused,
  });
}

/**
 * What a person types in answer; empty where the input ends.
 * @returns undefined where there is nobody to ask. @throws {Failure} `interrupted`.
 */
export async function askLine(
  question: string,
  { terminal, signal }: { readonly terminal: Terminal; readonly signal: AbortSignal },
): Promise<string | undefined> {
  if (!terminal.canAsk) return undefined;
  using _still = terminal.holdLive();
  const lines = createInterface({ input: terminal.input, terminal: false });
  const gone = new AbortController();
  lines.once('close', () => gone.abort());
  try {
    terminal.ask(question);
    return (await lines.question('', { signal: AbortSignal.any([signal, gone.signal]) })).trim();
  } catch (thrown) {
    // The cursor still stands behind the question.
    terminal.note('');
    if (signal.aborted)
      throw new Failure({
        reason: 'interrupted',
        what: 'interrupted',
        next: 'nothing was touched',
        cause: signal.reason,
        exit: exitCode.interrupted,
      });
    // The end of the input: nobody has answered.
    if (gone.signal.aborted) return '';
    throw thrown;
  } finally {
    lines.close();
  }
}
