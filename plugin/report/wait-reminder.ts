import type { Terminal } from './terminal.ts';
import { formatDuration, formatTime } from './units.ts';

const intervalMs = 10_000;

/**
 * Keeps a wait from going silent. Every ten seconds, it prints each status that the user can't read in full: because
 * there is no terminal, or because the terminal is too narrow for the error at its end.
 */
export class WaitReminder {
  readonly #terminal: Pick<Terminal, 'isShowing' | 'isAsking' | 'note'>;
  readonly #startMs = performance.now();
  #lastMs = this.#startMs;

  constructor(terminal: Pick<Terminal, 'isShowing' | 'isAsking' | 'note'>) {
    this.#terminal = terminal;
  }

  /** Call this on every redraw. */
  remind(statuses: readonly string[]): void {
    const nowMs = performance.now();
    if (this.#terminal.isAsking) this.postpone();
    if (nowMs - this.#lastMs < intervalMs) return;
    this.postpone();
    for (const status of statuses.filter((text) => !this.#terminal.isShowing(text))) {
      this.#terminal.note(`${formatTime(new Date())} ${status} (${formatDuration(nowMs - this.#startMs)})`);
    }
  }

  /** Call this when every status has just been printed. */
  postpone(): void {
    this.#lastMs = performance.now();
  }
}
