/**
 * A Jest reporter for hack/test.sh. Prints progress and the estimated time left every 30 s, and each slow or failed
 * case as it ends, since one file can take minutes.
 */
import { basename } from 'node:path';

const everyMs = 30_000;
const slowCaseMs = 10_000;

interface CaseResult {
  readonly status: string;
  readonly fullName: string;
  readonly duration?: number | null;
  readonly failureMessages: readonly string[];
}

export default class TestProgress {
  readonly #begunMs = Date.now();
  readonly #running = new Map<string, number>();
  #timer: NodeJS.Timeout | undefined;
  #files = 0;
  #done = 0;

  onRunStart({ numTotalTestSuites }: { readonly numTotalTestSuites: number }): void {
    this.#files = numTotalTestSuites;
    this.#timer = setInterval(() => process.stderr.write(`${this.#sofar()}\n`), everyMs);
  }

  onTestFileStart({ path }: { readonly path: string }): void {
    this.#running.set(path, Date.now());
  }

  onTestCaseResult({ path }: { readonly path: string }, result: CaseResult): void {
    const { status, fullName, failureMessages } = result;
    const tookMs = result.duration ?? 0;
    if (status !== 'failed' && tookMs < slowCaseMs) return;
    const heading = `  case ${status} in ${inSeconds(tookMs)}: ${basename(path)}: ${fullName}`;
    process.stderr.write(`${[heading, ...failureMessages].join('\n')}\n`);
  }

  onTestFileResult({ path }: { readonly path: string }): void {
    this.#running.delete(path);
    this.#done += 1;
  }

  onRunComplete(): void {
    clearInterval(this.#timer);
  }

  #sofar(): string {
    const tookMs = Date.now() - this.#begunMs;
    const left = (tookMs / this.#done) * (this.#files - this.#done);
    const now = [...this.#running].map(([path, sinceMs]) => `${basename(path)} (${inSeconds(Date.now() - sinceMs)})`);
    return [
      `  ${this.#done} of ${this.#files} files in ${inSeconds(tookMs)}`,
      ...(this.#done === 0 ? [] : [`some ${Math.ceil(left / 60_000)} min more`]),
      ...(now.length === 0 ? [] : [`now ${now.join(', ')}`]),
    ].join('; ');
  }
}

function inSeconds(ms: number): string {
  return `${Math.round(ms / 1000)} s`;
}
