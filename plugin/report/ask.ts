import { createInterface } from 'node:readline/promises';
import { wrongUsage, advise, exitCode, Failure, refusalFailure, nothingTouched } from '../../core/errors/failure.ts';
import { quotedCommand, userCommand } from '../../core/text/shell.ts';
import type { Terminal, Prompts } from './terminal.ts';

/** Flags that confirm a destructive command instead of the prompt. */
export interface ConfirmationFlags {
  readonly yes?: boolean;
  readonly clusterName?: string;
}

/**
 * Validates the flags early, before any slow work that precedes the prompt.
 * @throws {Failure} exit code 2 if only one of the two flags is given.
 */
export function validateConfirmationFlags({ yes, clusterName }: ConfirmationFlags, cluster = 'NAME'): void {
  if ((yes === true) === (clusterName !== undefined)) return;
  throw wrongUsage(
    '--yes and --cluster-name must be used together',
    userCommand`to confirm without a prompt, use --yes --cluster-name ${cluster}`,
  );
}

/**
 * Confirms a destructive action: the user types the cluster's name, or a script passes it with `--yes`.
 * @throws {Failure} exit code 5 if the name is missing or wrong; 2 if only one of the two flags is given.
 */
export async function confirmDestructiveAction(
  flags: ConfirmationFlags,
  {
    terminal,
    cluster,
    warning,
    signal,
  }: {
    readonly terminal: Terminal;
    readonly cluster: string;
    /** A warning repeated at the prompt, for users who skipped the plan. */
    readonly warning?: string | undefined;
    readonly signal: AbortSignal;
  },
): Promise<void> {
  validateConfirmationFlags(flags, cluster);
  const enteredName =
    flags.clusterName ??
    (await promptForClusterName(
      terminal,
      `${warning === undefined ? '' : `${warning}\n`}Type the name of the cluster to continue: `,
      cluster,
      signal,
    ));
  if (enteredName === cluster && enteredName !== '') return;
  throw refusalFailure({
    reason: 'not-confirmed',
    what: enteredName === '' ? 'not confirmed' : `the cluster is "${cluster}", not "${enteredName}"`,
    next: nothingTouched,
  });
}

async function promptForClusterName(
  terminal: Terminal,
  question: string,
  cluster: string,
  signal: AbortSignal,
): Promise<string> {
  const answer = await askLine(question, { terminal, signal });
  if (answer === undefined) throw noTerminalFailure(cluster);
  return answer;
}

/**
 * Fails early if confirmation will be impossible, for commands that prepare before prompting.
 * @throws {Failure} exit code 5 without a terminal or `--yes`; the errors of validateConfirmationFlags.
 */
export function assertCanConfirm(flags: ConfirmationFlags, terminal: Terminal, cluster: string): void {
  validateConfirmationFlags(flags, cluster);
  if (flags.yes !== true && !terminal.canAsk) throw noTerminalFailure(cluster);
}

function noTerminalFailure(cluster: string): Failure {
  return refusalFailure({
    reason: 'not-confirmed',
    what: 'cannot ask for confirmation: no terminal',
    next: advise`${nothingTouched}; in scripts: ${quotedCommand`--yes --cluster-name ${cluster}`}`,
  });
}

/**
 * Prompts for a line.
 * @returns the answer; empty if the input ends; undefined without a terminal.
 * @throws {Failure} `interrupted`.
 */
export async function askLine(
  question: string,
  { terminal, signal }: { readonly terminal: Prompts; readonly signal: AbortSignal },
): Promise<string | undefined> {
  if (!terminal.canAsk) return undefined;
  using _pause = terminal.holdLive();
  const lineReader = createInterface({ input: terminal.input, terminal: false });
  const inputClosed = new AbortController();
  lineReader.once('close', () => inputClosed.abort());
  try {
    terminal.ask(question);
    return (await lineReader.question('', { signal: AbortSignal.any([signal, inputClosed.signal]) })).trim();
  } catch (error) {
    // End the prompt's line, where the cursor still is.
    terminal.note('');
    if (signal.aborted) {
      throw new Failure({
        reason: 'interrupted',
        what: 'interrupted',
        next: nothingTouched,
        cause: signal.reason,
        exit: exitCode.interrupted,
      });
    }
    // The input ended without an answer.
    if (inputClosed.signal.aborted) return '';
    throw error;
  } finally {
    lineReader.close();
  }
}
