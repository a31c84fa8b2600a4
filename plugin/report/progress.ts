/**
 * Shows progress during slow work. On a terminal: a spinner or a bar below all other output, redrawn at most ten times
 * a second. Otherwise: a timestamped line when the state changes, and every ten seconds while it lasts.
 * We don't use ora, cli-progress or log-update: each covers only half of this, they write to the stream directly
 * instead of through `Terminal`, and they print nothing useful without a terminal.
 */
import { glyphs } from './glyphs.ts';
import type { Terminal } from './terminal.ts';
import { toSingleLine } from './text.ts';
import { formatRate, formatPercent, formatSize, formatTime, formatTimeLeft } from './units.ts';
import { WaitReminder } from './wait-reminder.ts';

/** Work that ends within this time shows nothing, to avoid flicker. */
const displayDelayMs = 500;
const redrawMs = 100;
/** Without a terminal, a wait is printed once it has lasted this long. */
const longWaitMs = 2_000;
const barColumns = 36;

type Display = Pick<Terminal, 'isLive' | 'showLive' | 'isShowing' | 'isAsking' | 'note'>;

/**
 * The wait messages already printed on each display. A command may wait for the same thing many times, but prints the
 * message only once.
 */
const printedWaits = new WeakMap<Display, Set<string>>();

interface Transfer {
  doneBytes: number;
  totalBytes: number | undefined;
  readonly rate: SmoothedRate;
}

/**
 * The progress display for one slow task. Hold it with `using`, or end it in a `finally`, so that it also disappears
 * after a failure or Ctrl-C.
 */
export class Progress implements Disposable {
  readonly #terminal: Display;
  readonly #startedMs = performance.now();
  readonly #timer: NodeJS.Timeout;
  readonly #reminder: WaitReminder;
  #text: string;
  #textSinceMs = performance.now();
  #isAnnounced = false;
  #transfer: Transfer | undefined;
  #frame = 0;

  /** @param text the activity, such as `asking 3 nodes`. It appears after half a second. */
  constructor(terminal: Display, text: string) {
    this.#terminal = terminal;
    this.#reminder = new WaitReminder(terminal);
    this.#text = toSingleLine(text);
    this.#timer = setInterval(() => this.#tick(), redrawMs);
    // The display must not keep the process alive.
    this.#timer.unref();
  }

  /** Sets the text for the current wait. A short wait prints nothing. */
  wait(text: string): void {
    if (this.#transfer !== undefined || toSingleLine(text) !== this.#text) this.#setText(text, false);
  }

  /** Announces a new state. Without a terminal it is always printed, however brief. */
  state(text: string): void {
    this.#setText(text, true);
    if (!this.#terminal.isLive) this.#writeLine(this.#text);
  }

  /**
   * Reports the bytes done so far. Cheap enough to call for every chunk.
   * @param totalBytes may be an estimate; if more arrives, the bar stays at 100 %.
   */
  bytes(doneBytes: number, totalBytes?: number): void {
    this.#transfer ??= { doneBytes: 0, totalBytes, rate: new SmoothedRate(performance.now()) };
    this.#transfer.doneBytes = doneBytes;
    this.#transfer.totalBytes = totalBytes;
  }

  /** Removes the display. Safe to call twice. */
  end(): void {
    clearInterval(this.#timer);
    this.#terminal.showLive([]);
  }

  [Symbol.dispose](): void {
    this.end();
  }

  #setText(text: string, isAnnounced: boolean): void {
    this.#text = toSingleLine(text);
    this.#textSinceMs = performance.now();
    this.#isAnnounced = isAnnounced;
    this.#transfer = undefined;
  }

  #tick(): void {
    const nowMs = performance.now();
    this.#transfer?.rate.add(nowMs, this.#transfer.doneBytes);
    if (this.#terminal.isLive) {
      if (nowMs - this.#startedMs >= displayDelayMs) this.#draw();
    } else if (!this.#isAnnounced && nowMs - this.#textSinceMs >= longWaitMs) {
      this.#isAnnounced = true;
      const printedTexts = printedWaits.get(this.#terminal) ?? new Set();
      if (!printedTexts.has(this.#text)) this.#writeLine(this.#text);
      printedWaits.set(this.#terminal, printedTexts.add(this.#text));
    }
    const stats = this.#transfer === undefined || this.#terminal.isLive ? [] : formatTransferStats(this.#transfer);
    this.#reminder.remind([stats.length === 0 ? this.#text : `${this.#text}: ${stats.join(', ')}`]);
  }

  #draw(): void {
    this.#frame = (this.#frame + 1) % glyphs.spinner.length;
    if (this.#transfer === undefined) {
      this.#terminal.showLive([`${glyphs.spinner[this.#frame] ?? ''} ${this.#text}`]);
    } else {
      this.#terminal.showLive([
        this.#text,
        ` ${renderBar(this.#transfer)}${formatTransferStats(this.#transfer).join('   ')}`,
      ]);
    }
  }

  #writeLine(text: string): void {
    this.#reminder.postpone();
    this.#terminal.note(`${formatTime(new Date())} ${text}`);
  }
}

/** Renders the progress bar. Empty if the total is unknown. */
function renderBar({ doneBytes, totalBytes }: Transfer): string {
  if (totalBytes === undefined || totalBytes <= 0) return '';
  const filledColumns = Math.min(barColumns, Math.floor((barColumns * doneBytes) / totalBytes));
  return `${glyphs.full.repeat(filledColumns)}${glyphs.empty.repeat(barColumns - filledColumns)}  `;
}

/** Percentage, bytes done, rate and time left, omitting any that are unknown. */
function formatTransferStats({ doneBytes, totalBytes, rate }: Transfer): string[] {
  const isTotalKnown = totalBytes !== undefined && totalBytes > 0;
  const remainingBytes = isTotalKnown ? totalBytes - doneBytes : 0;
  const { bytesPerSecond } = rate;
  return [
    ...(isTotalKnown ? [formatPercent(doneBytes, totalBytes)] : []),
    isTotalKnown && remainingBytes > 0
      ? `${formatSize(doneBytes)} of ${formatSize(totalBytes)}`
      : formatSize(doneBytes),
    ...(bytesPerSecond === undefined ? [] : [formatRate(bytesPerSecond)]),
    ...(bytesPerSecond === undefined || bytesPerSecond < 1 || remainingBytes <= 0
      ? []
      : [`${formatTimeLeft((remainingBytes / bytesPerSecond) * 1_000)} left`]),
  ];
}

/**
 * The age at which a measurement's weight falls to about a third: long enough for a steady rate, short enough to show a
 * stall within seconds.
 */
const timeConstantMs = 3_000;
/**
 * Measurements in this initial period are skipped, because the first chunk arrives instantly, and would suggest
 * gigabytes per second.
 */
const warmupMs = 500;

/** Computes a rate from running totals. Smoothing is by time, so the update frequency doesn't matter. */
export class SmoothedRate {
  readonly #startedMs: number;
  #lastSampleMs: number;
  #totalBytes = 0;
  #weightedSum = 0;
  #weight = 0;

  constructor(startedMs: number) {
    this.#startedMs = startedMs;
    this.#lastSampleMs = startedMs;
  }

  /** Records the total so far. An unchanged total lowers the rate. */
  add(nowMs: number, totalBytes: number): void {
    const elapsedMs = nowMs - this.#lastSampleMs;
    if (elapsedMs <= 0 || nowMs - this.#startedMs < warmupMs) return;
    const decay = Math.exp(-elapsedMs / timeConstantMs);
    const rate = ((totalBytes - this.#totalBytes) / elapsedMs) * 1_000;
    this.#weightedSum = this.#weightedSum * decay + rate * (1 - decay);
    this.#weight = this.#weight * decay + (1 - decay);
    this.#lastSampleMs = nowMs;
    this.#totalBytes = totalBytes;
  }

  /** Undefined before the first measurement. Dividing by the weight keeps early values from being too low. */
  get bytesPerSecond(): number | undefined {
    return this.#weight === 0 ? undefined : Math.max(0, this.#weightedSum / this.#weight);
  }
}
