import { SerialQueue } from '../../../core/serial-queue.ts';
import { askSecret } from '../../report/ask-secret.ts';
import { askLine } from '../../report/ask.ts';
import type { Terminal } from '../../report/terminal.ts';

/** Asks one question at a time, for any number of simultaneous logins. Answers that worked are tried for the other hosts first. */
export class People {
  readonly #terminal: Terminal;
  readonly #signal: AbortSignal;
  readonly #answers = new Map<string, string[]>();
  #questions = new SerialQueue();

  constructor(terminal: Terminal, signal: AbortSignal) {
    this.#terminal = terminal;
    this.#signal = signal;
  }

  note(text: string): void {
    this.#terminal.note(text);
  }

  async agreeTo(question: string): Promise<boolean> {
    const asked = { terminal: this.#terminal, signal: this.#signal };
    return (await this.#questions.run(() => askLine(question, asked)))?.toLowerCase() === 'yes';
  }

  /** Known answers first, then up to three new ones from the terminal. @param about what they are for: `the password of root`. */
  async *secrets(about: string, question: string): AsyncGenerator<string> {
    const tried = new Set<string>();
    const known = this.#answers.get(about) ?? [];
    this.#answers.set(about, known);
    for (let asked = 0; ;) {
      const secret = await this.#questions.run(async () => {
        const next = known.find((answer) => !tried.has(answer));
        if (next !== undefined || asked === 3) return next;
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
}
