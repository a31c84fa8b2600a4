import { createInterface } from 'node:readline/promises';
import { Writable } from 'node:stream';
import { exitCode, Failure, nothingTouched } from '../../core/base/errors/failure.ts';
import type { Dialog, Terminal } from './terminal.ts';

/**
 * Prompts for a secret without echoing it. The progress display is paused meanwhile.
 * @returns undefined without a terminal, or for an empty answer.
 * @throws {Failure} `interrupted`, exit code 130, on Ctrl-C, which arrives as a character in raw mode.
 */
export async function askSecret(
  question: string,
  {
    terminal: { prompts },
    signal,
  }: { readonly terminal: Pick<Dialog, 'note' | 'prompts'>; readonly signal: AbortSignal },
): Promise<string | undefined> {
  if (prompts?.canAsk !== true) return undefined;
  signal.throwIfAborted();
  using _pause = prompts.holdLive();
  const inputClosed = new AbortController();
  // Allow line editing, but discard the echo.
  const nullOutput = new Writable({ write: (_chunk, _encoding, done) => done() });
  const lineReader = createInterface({ input: prompts.input, output: nullOutput, terminal: true, historySize: 0 });
  lineReader.once('SIGINT', () => inputClosed.abort(interruptedFailure()));
  lineReader.once('close', () => inputClosed.abort());
  prompts.ask(question);
  try {
    const answer = await lineReader.question('', { signal: AbortSignal.any([signal, inputClosed.signal]) });
    return answer.trim() === '' ? undefined : answer.trim();
  } catch (error) {
    signal.throwIfAborted();
    if (inputClosed.signal.reason instanceof Failure) throw inputClosed.signal.reason;
    // The input ended without an answer.
    if (inputClosed.signal.aborted) return undefined;
    throw error;
  } finally {
    lineReader.close();
    // End the prompt's line, where the cursor still is.
    prompts.note('');
  }
}

/**
 * etcdctl prompts on standard output, and reads a line from standard input, even if neither is a terminal.
 * @returns an empty string if there is no such line.
 */
export async function readPasswordLikeEtcdctl({
  terminal,
  signal,
}: {
  readonly terminal: Terminal;
  readonly signal: AbortSignal;
}): Promise<string> {
  const { input } = terminal;
  const question = 'Password: ';
  if (input.isTTY === true) {
    const prompts = {
      canAsk: true,
      input,
      takeInput: () => input,
      holdLive: () => terminal.holdLive(),
      ask: (text: string) => terminal.print(text),
      note: () => terminal.print('\n'),
    };
    return (await askSecret(question, { terminal: { ...prompts, prompts }, signal })) ?? '';
  }
  terminal.print(`${question}\n`);
  if (input.readableEnded) return '';
  using lines = createInterface({ input, signal });
  const line = await lines[Symbol.asyncIterator]().next();
  signal.throwIfAborted();
  return line.done === true ? '' : line.value;
}

function interruptedFailure(): Failure {
  return new Failure({ reason: 'interrupted', what: 'interrupted', next: nothingTouched, exit: exitCode.interrupted });
}
