import { SerialQueue } from '../../../core/serial-queue.ts';
import { askSecret } from '../../report/ask-secret.ts';
import { askLine } from '../../report/ask.ts';
import type { Prompts } from '../../report/terminal.ts';

/**
 * Prompts the user one question at a time, however many logins run concurrently. Earlier answers are tried on other
 * hosts before prompting again.
 */
export class Prompter {
  readonly #terminal: Prompts;
  readonly #signal: AbortSignal;
  readonly mayAsk: boolean;
  readonly #answers = new Map<string, string[]>();
  readonly #agreed = new Set<string>();
  readonly #questions = new SerialQueue();
  readonly #interrupted = new AbortController();
  #waiting = 0;

  /** @param mayAsk false to leave every question unanswered, as without a terminal. */
  constructor(terminal: Prompts, signal: AbortSignal, mayAsk = true) {
    this.mayAsk = mayAsk;
    this.#terminal = terminal;
    this.#signal = signal;
  }

  get canAsk(): boolean {
    return this.mayAsk && this.#terminal.canAsk;
  }

  get isAsking(): boolean {
    return this.#waiting > 0;
  }

  withoutQuestions(): Prompter {
    return new Prompter(this.#terminal, this.#signal, false);
  }

  note(text: string): void {
    this.#terminal.note(text);
  }

  /** Remembers a yes, because every login through a jump host asks about the same key. */
  async agreeTo(question: string): Promise<boolean> {
    if (!this.mayAsk) return false;
    const asked = { terminal: this.#terminal, signal: this.#signal };
    return await this.#inTurn(async () => {
      if (!this.#agreed.has(question) && (await askLine(question, asked))?.toLowerCase() === 'yes')
        this.#agreed.add(question);
      return this.#agreed.has(question);
    });
  }

  /** Prompts for a secret that can't be used again, such as a one-time code. */
  async secretOnce(question: string): Promise<string | undefined> {
    if (!this.mayAsk) return undefined;
    return await this.#inTurn(() => askSecret(question, { terminal: this.#terminal, signal: this.#signal }));
  }

  /**
   * Yields the known answers, then prompts up to three times.
   * @param about the cache key, such as `password of root`.
   * @param likeliest the answer to try first.
   */
  async *secrets(about: string, question: string, likeliest?: string): AsyncGenerator<string> {
    const tried = new Set<string>();
    const known = this.#answers.get(about) ?? [];
    this.#answers.set(about, known);
    for (let asked = 0; ;) {
      const secret = await this.#inTurn(async () => {
        const next = [likeliest, ...known].find((answer) => answer !== undefined && !tried.has(answer));
        if (next !== undefined || asked === 3 || !this.mayAsk) return next;
        asked += 1;
        const typed = await askSecret(question, { terminal: this.#terminal, signal: this.#signal });
        if (typed !== undefined && !known.includes(typed)) known.push(typed);
        return typed;
      });
      if (secret === undefined) return;
      tried.add(secret);
      yield secret;
    }
  }

  /** Ctrl-C at one prompt also cancels those that wait behind it. */
  #inTurn<Answer>(ask: () => Promise<Answer>): Promise<Answer> {
    this.#waiting += 1;
    return this.#questions.run(async () => {
      try {
        this.#interrupted.signal.throwIfAborted();
        return await ask();
      } catch (thrown) {
        this.#interrupted.abort(thrown);
        throw thrown;
      } finally {
        this.#waiting -= 1;
      }
    });
  }
}
