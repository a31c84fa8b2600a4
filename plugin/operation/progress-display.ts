import { advise } from '../../core/base/errors/failure.ts';
import type { OperationProgressEvent, RunDirection } from '../../core/cluster/operation/coordinator-messages.ts';
import type { Phase, Plan } from '../../core/cluster/operation/plan.ts';
import type { Terminal } from '../report/terminal.ts';
import { formatDuration, formatPercent, formatSize, formatTime } from '../report/units.ts';
import { WaitReminder } from '../report/wait-reminder.ts';

const redrawIntervalMs = 100;
const logIntervalMs = 5_000;

/**
 * Shows an operation's progress: a live list of nodes on a terminal, otherwise a line when each phase begins and ends,
 * and a line every ten seconds for each node that is still at work.
 */
export class OperationProgressDisplay implements Disposable {
  readonly #terminal: Terminal;
  readonly #plan: Plan;
  readonly #phaseColumnWidth: number;
  readonly #timer: NodeJS.Timeout;
  #phase: Phase | undefined;
  #isUndoing = false;
  #phaseStartMs = 0;
  #reminder: WaitReminder | undefined;
  readonly #statusByNode = new Map<string, string>();
  readonly #signal: AbortSignal;
  readonly #onInterrupt: () => void;
  readonly #loggedByNode = new Map<string, { readonly texts: Set<string>; readonly atMs: number }>();

  /**
   * @param signal aborted on Ctrl-C. Running steps still finish, and the user is told so immediately.
   * @param mayContinue true if the coordinator may refuse to stop after a Ctrl-C.
   * @param letsFinish whether the signal that has arrived is no request to stop.
   */
  constructor(
    terminal: Terminal,
    plan: Plan,
    {
      signal,
      mayContinue,
      letsFinish,
    }: { readonly signal: AbortSignal; readonly mayContinue: boolean; readonly letsFinish?: () => boolean },
  ) {
    this.#plan = plan;
    this.#terminal = terminal;
    this.#phaseColumnWidth = Math.max(...plan.phases.map(({ name }) => name.length)) + 3;
    this.#timer = setInterval(() => this.#draw(), redrawIntervalMs);
    this.#timer.unref();
    this.#signal = signal;
    this.#onInterrupt = () => {
      // The command's final message says whether the operation continues.
      if (letsFinish?.() === true) return;
      // Warn about a second Ctrl-C: the nodes don't know about the interrupt yet, and never will if this process exits
      // now.
      const requestText = mayContinue
        ? 'to cancel the operation if nothing has been stopped yet'
        : 'to stop before the next step, and waiting for running steps';
      terminal.note(
        advise`interrupted: asking the nodes ${requestText}. A second Ctrl-C exits at once, but the operation may then continue or stay open. To see how far it got: $ kubectl etcd operation show ${plan.id}`,
      );
    };
    signal.addEventListener('abort', this.#onInterrupt);
  }

  show(event: OperationProgressEvent): void {
    if (event.event === 'progress') return this.#showStepProgress(event);
    if (event.event === 'step-done') return void this.#statusByNode.set(event.node, 'done');
    const phase = this.#plan.phases.find(({ name }) => name === event.phase);
    if (phase === undefined) return;
    if (event.event === 'phase') this.#beginPhase(phase, event.way);
    else this.#endPhase(phase, event.tookMs);
  }

  #beginPhase(phase: Phase, direction: RunDirection): void {
    this.#phase = phase;
    this.#isUndoing = direction === 'undo';
    this.#phaseStartMs = performance.now();
    this.#reminder = new WaitReminder(this.#terminal);
    this.#statusByNode.clear();
    this.#loggedByNode.clear();
    const nodes = [...new Set(phase.steps.map(({ node }) => node))];
    for (const node of nodes) this.#statusByNode.set(node, 'waiting');
    if (!this.#terminal.isLive) this.#logLine(`${this.#title(phase)} on ${nodes.join(', ')}: ${phase.what}`);
  }

  #showStepProgress({
    node,
    text,
    doneBytes,
    totalBytes,
  }: Extract<OperationProgressEvent, { event: 'progress' }>): void {
    if (!this.#terminal.isLive) this.#logProgress(node, text);
    this.#statusByNode.set(node, [text, formatProgress(doneBytes, totalBytes)].filter(Boolean).join('  '));
  }

  #endPhase(phase: Phase, tookMs: number): void {
    this.#phase = undefined;
    const resultText = `${this.#isUndoing ? 'undone' : 'done'} in ${formatDuration(tookMs)}`;
    if (this.#terminal.isLive) {
      this.#terminal.showLive([]);
      this.#terminal.note(`  ${phase.name.padEnd(this.#phaseColumnWidth)}${resultText}`);
    } else this.#logLine(`${phase.name} ${resultText}`);
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer);
    this.#signal.removeEventListener('abort', this.#onInterrupt);
    this.#terminal.showLive([]);
  }

  /** Prints a step's progress when there is no terminal: only for slow steps, and at a limited rate. */
  #logProgress(node: string, text: string): void {
    const lastLogged = this.#loggedByNode.get(node);
    const nowMs = performance.now();
    if (
      lastLogged?.texts.has(text) === true ||
      nowMs - Math.max(this.#phaseStartMs, lastLogged?.atMs ?? 0) < logIntervalMs
    ) {
      return;
    }
    this.#loggedByNode.set(node, { texts: (lastLogged?.texts ?? new Set<string>()).add(text), atMs: nowMs });
    this.#logLine(`${node}: ${text}`);
  }

  #title({ name }: Phase): string {
    return this.#isUndoing ? `undoing ${name}` : name;
  }

  #logLine(text: string): void {
    this.#terminal.note(`${formatTime(new Date())} ${text}`);
  }

  #draw(): void {
    if (this.#phase === undefined) return;
    const elapsed = formatDuration(performance.now() - this.#phaseStartMs);
    const nodeColumnWidth = Math.max(...[...this.#statusByNode.keys()].map((node) => node.length));
    const lineOf = ([node, text]: readonly [string, string]) =>
      this.#terminal.isLive ? `${node.padEnd(nodeColumnWidth)}  ${text}` : `${node}: ${text}`;
    const [firstLine = '', ...otherLines] = [...this.#statusByNode].map(lineOf);
    const title = `${this.#title(this.#phase)}   `.padEnd(this.#phaseColumnWidth);
    this.#terminal.showLive([
      `  ${title}${firstLine}   ${elapsed}`,
      ...otherLines.map((line) => `  ${' '.repeat(title.length)}${line}`),
    ]);
    // A node is also `done` between two steps, until the next one reports, so name the phase if no node says more.
    const busyLines = [...this.#statusByNode].filter(([, text]) => !['done', 'waiting'].includes(text)).map(lineOf);
    const phaseLines = this.#terminal.isLive ? [] : [`${this.#title(this.#phase)}: ${this.#phase.what}`];
    this.#reminder?.remind(busyLines.length > 0 ? busyLines : phaseLines);
  }
}

function formatProgress(doneBytes: number | undefined, totalBytes: number | undefined): string {
  if (doneBytes === undefined) return '';
  if (totalBytes === undefined || totalBytes === 0) return formatSize(doneBytes);
  return `${formatPercent(doneBytes, totalBytes)} of ${formatSize(totalBytes)}`;
}
