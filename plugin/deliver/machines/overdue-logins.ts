/**
 * Lets read-only work begin while logins to silent machines are still waiting for their timeout. No login gets less
 * time: the work's result counts only after those logins have failed.
 */
import { Failure } from '../../../core/base/errors/failure.ts';
import type { CommandContext } from '../../connect/context.ts';
import { perCommand } from '../../connect/per-command.ts';
import { unreachableFailure } from '../../connect/ssh/failures.ts';
import { Progress } from '../../report/progress.ts';

type Context = Pick<CommandContext, 'terminal' | 'signal' | 'resources'>;

/** A login is overdue once it has taken twice as long as the first successful one, plus this margin. */
const marginMs = 1_000;
const longWaitMs = 500;

/**
 * Runs `work`, whose connections treat machines with overdue logins as unreachable, and then waits for those logins.
 * Runs `work` again if one of the machines answers after all, so it must change nothing in the cluster.
 * @param onLongWait gets the provisional result, if the logins take much longer than the work.
 */
export function whileLoginsFinish<Result>(
  context: Context,
  work: () => Promise<Result>,
  onLongWait?: (result: Result) => void,
): Promise<Result> {
  return OverdueLogins.forCommand(context).overlap(work, context, onLongWait);
}

export class OverdueLogins {
  readonly #firstLoginMs = Promise.withResolvers<number>();
  /** The logins that the running work has gone on without, by destination. Undefined outside `overlap`. */
  #skippedLogins: Map<string, Promise<unknown>> | undefined;
  readonly #terminal: Context['terminal'];

  private constructor({ terminal }: Context) {
    this.#terminal = terminal;
  }

  static readonly forCommand = perCommand((context: Context) => new OverdueLogins(context));

  /**
   * Times a login that has just started.
   * @returns a function that waits for the login. Inside `overlap`, it waits only until the login is overdue.
   */
  track<Login>(destination: string, login: Promise<Login | Failure>): () => Promise<Login | Failure> {
    const startMs = performance.now();
    login.then(
      (outcome) => outcome instanceof Failure || this.#firstLoginMs.resolve(performance.now() - startMs),
      () => undefined,
    );
    const noAnswer = unreachableFailure(destination, 'no answer');
    const overdue = this.#firstLoginMs.promise.then((firstLoginMs) => {
      const remainingMs = Math.max(0, startMs + 2 * firstLoginMs + marginMs - performance.now());
      return new Promise<Failure>((resolve) => void setTimeout(resolve, remainingMs, noAnswer).unref());
    });
    return async () => {
      const outcome = await Promise.race([login, overdue]);
      if (outcome !== noAnswer || this.#skippedLogins === undefined) return await login;
      // The login may be waiting for the user, and the work's messages would be printed into the prompt.
      if (this.#terminal.isAsking) return await login;
      this.#skippedLogins.set(destination, login);
      return noAnswer;
    };
  }

  /** The real outcome of a login that the running work has gone on without. */
  skippedLogin(destination: string): Promise<unknown> | undefined {
    return this.#skippedLogins?.get(destination);
  }

  /** See `whileLoginsFinish`. In nested calls, only the outermost waits. */
  async overlap<Result>(
    work: () => Promise<Result>,
    context: Context,
    onLongWait?: (result: Result) => void,
  ): Promise<Result> {
    if (this.#skippedLogins !== undefined) return await work();
    const skippedLogins = new Map<string, Promise<unknown>>();
    this.#skippedLogins = skippedLogins;
    const [attempt] = await Promise.allSettled([work()]);
    this.#skippedLogins = undefined;
    if (skippedLogins.size > 0) {
      context.signal.throwIfAborted();
      const timer = setTimeout(() => {
        if (attempt.status === 'fulfilled' && !this.#terminal.isAsking) onLongWait?.(attempt.value);
      }, longWaitMs);
      const isConfirmed = await areAllUnreachable(skippedLogins, context).finally(() => clearTimeout(timer));
      // Repeat failed work too, so that its error quotes the real reason why a login failed.
      if (!isConfirmed || attempt.status === 'rejected') return await work();
    }
    if (attempt.status === 'rejected') throw attempt.reason;
    return attempt.value;
  }
}

async function areAllUnreachable(logins: ReadonlyMap<string, Promise<unknown>>, context: Context): Promise<boolean> {
  using _progress = new Progress(context.terminal, `waiting for an answer from ${[...logins.keys()].join(', ')}`);
  const outcomes = await Promise.all(logins.values());
  context.signal.throwIfAborted();
  const lateMachines = [...logins.keys()].filter((_, index) => !isUnreachable(outcomes[index]));
  if (lateMachines.length > 0) context.terminal.note(`${lateMachines.join(', ')} answered after all; starting over.`);
  return lateMachines.length === 0;
}

export function isUnreachable(outcome: unknown): outcome is Failure {
  return outcome instanceof Failure && outcome.reason === 'ssh-unreachable';
}
