/** Runs checks and Jest for hack/test-main.ts, and counts the results. */
import { spawn } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { projectOf, readSource } from '../test/support/environment/projects.ts';
import { coverageByRoom, type Coverage } from './test-coverage.ts';
import type { Options } from './test-options.ts';
import { closingLines, declaredCases, fileResults, patternOf, withRetries, type FileResult } from './test-results.ts';

const durationsFile = '.test-durations.json';
const progressIntervalMs = 30_000;
/**
 * Jest loads all modules again for each file. With these flags, which its workers inherit, that costs less CPU.
 * V8's compilation cache would keep the modules of every finished file alive. A worker would grow to gigabytes, and
 * pause for a second to collect garbage.
 */
const garbageCollection = [
  '--min-semi-space-size=64',
  '--max-semi-space-size=64',
  '--single-threaded-gc',
  '--no-compilation-cache',
];

const log = (line: string) => process.stdout.write(`${line}\n`);
const secondsSince = (ms: number) => Math.round((performance.now() - ms) / 1000);

/** The command for a tool in node_modules. It avoids node_modules/.bin, whose scripts Windows runs only in a shell. */
export function tool(script: string, ...flags: readonly string[]): string[] {
  return [process.execPath, join('node_modules', script), ...flags];
}

export function succeeds([program = '', ...flags]: readonly string[], env = process.env): Promise<boolean> {
  return new Promise((resolve) => {
    const child = spawn(program, flags, { env, stdio: ['ignore', 'inherit', 'inherit'] });
    child.once('exit', (code) => resolve(code === 0));
    child.once('error', (error) => {
      log(`cannot run ${program}: ${error.message}`);
      resolve(false);
    });
  });
}

/** Only lab tests are retried, because their nodes share a few cores. Any other failure must fail the run. */
export function filesToRetry(results: readonly Pick<FileResult, 'file' | 'failed'>[]): string[] {
  return results.filter(({ file, failed }) => failed.length > 0 && projectOf(file) === 'e2e').map(({ file }) => file);
}

/** The first tier's files are left out, because they also run without root and on other systems. */
const needsClosedNetwork = (file: string) =>
  process.platform === 'linux' && !['unit', 'story'].includes(projectOf(file));

/** The last case of a file of repairs (test/e2e/whole-cluster.ts). It runs even if only other cases are asked for. */
const closingCase = 'ends up healthy';

export class TestRun implements Disposable {
  readonly #options: Options;
  readonly #scratch = mkdtempSync(join(tmpdir(), 'kubectl-etcd-tests-'));
  readonly #startMs = performance.now();
  readonly #checks: { readonly name: string; readonly passed: boolean }[] = [];
  readonly #files: FileResult[] = [];
  readonly #skipped: { readonly files: number; readonly cases: number; readonly why: string }[] = [];
  readonly #coverage: Coverage[] = [];

  constructor(options: Options) {
    this.#options = options;
  }

  /** Runs a command that counts as one case. */
  async check(name: string, command: readonly string[]): Promise<boolean> {
    const startMs = performance.now();
    log(`${name} ...`);
    const timer = setInterval(() => log(`${name}: ${secondsSince(startMs)} s`), progressIntervalMs);
    const passed = await succeeds(command);
    clearInterval(timer);
    log(`${passed ? 'ok' : 'FAILED'}: ${name} (${secondsSince(startMs)} s)`);
    this.#checks.push({ name, passed });
    return passed;
  }

  fail(what: string): void {
    this.#checks.push({ name: what, passed: false });
  }

  /** @param titles parts of the titles of the cases to run. Each must match one. By default, all run. */
  async tests(name: string, files: readonly string[], workers: number, titles?: readonly string[]): Promise<boolean> {
    const startMs = performance.now();
    let results = await this.#jest(files, workers, titles);
    const failingFiles = filesToRetry(results);
    if (this.#options.again && failingFiles.length > 0) {
      log(`once more: ${failingFiles.join(' ')}`);
      results = withRetries(results, await this.#jest(failingFiles, 1, titles));
    }
    this.#files.push(...results);
    const passed = results.every(({ failed }) => failed.length === 0);
    log(`${passed ? 'ok' : 'FAILED'}: ${name} (${secondsSince(startMs)} s)`);
    return passed;
  }

  get hasFailed(): boolean {
    return this.#checks.some(({ passed }) => !passed) || this.#files.some(({ failed }) => failed.length > 0);
  }

  /** The latest result of a file. One that skipped all its cases hasn't passed. */
  resultOf(file: string): { readonly passed: boolean; readonly seconds: number } {
    const result = this.#files.findLast((result) => result.file === file);
    const passed = result?.failed.length === 0 && result.passed > 0;
    if (result?.failed.length === 0 && !passed) this.fail(`${file} skipped all its cases`);
    return { passed, seconds: result?.seconds ?? 0 };
  }

  /** Counts the cases of files that this run leaves out. */
  skip(files: readonly string[], why: string): void {
    const cases = files.filter(existsSync).reduce((sum, file) => sum + declaredCases(readSource(file)), 0);
    if (files.length > 0) this.#skipped.push({ files: files.length, cases, why });
  }

  /** Prints the summary. @returns whether everything passed. */
  finish(): boolean {
    const slowestFirst = this.#files.toSorted((a, b) => b.seconds - a.seconds);
    const durations = slowestFirst.map(({ file, seconds, caseSeconds }) => ({ file, seconds, cases: caseSeconds }));
    writeFileSync(durationsFile, `${JSON.stringify(durations, null, 2)}\n`);
    if (this.#options.coverage) for (const line of coverageByRoom(this.#coverage)) log(line);
    log(`took ${secondsSince(this.#startMs)} s; the slowest files (${durationsFile} has every case):`);
    for (const { file, seconds } of slowestFirst.slice(0, 5)) log(`${seconds.toFixed(0).padStart(6)} s  ${file}`);
    const { lines, passed } = closingLines({ checks: this.#checks, files: this.#files, skipped: this.#skipped });
    for (const line of lines) log(line);
    return passed;
  }

  async #jest(files: readonly string[], workers: number, titles?: readonly string[]): Promise<FileResult[]> {
    const folder = mkdtempSync(join(this.#scratch, 'jest-'));
    const [report, coverage] = [join(folder, 'report.json'), join(folder, 'coverage-final.json')];
    // A failed test may leave a server running, and without --forceExit Jest would wait for it.
    const command = tool('jest/bin/jest.js', '--forceExit', `--maxWorkers=${workers}`, '--json');
    command.splice(1, 0, ...garbageCollection);
    command.push(`--outputFile=${report}`, '--reporters=./hack/test-progress.ts');
    // Jest would otherwise index the whole checkout for each of the other projects too.
    command.push(...new Set(files.map((file) => `--selectProjects=${projectOf(file)}`)));
    if (this.#options.coverage) command.push('--coverage', `--coverageDirectory=${folder}`);
    if (titles !== undefined) command.push(`--testNamePattern=${patternOf([...titles, closingCase])}`);
    const env = { ...process.env, NODE_OPTIONS: '--experimental-vm-modules --no-warnings' };
    if (files.some(needsClosedNetwork)) command.unshift('hack/closed-network');
    const succeeded = await succeeds([...command, '--runTestsByPath', ...files], env);
    if (existsSync(coverage)) this.#coverage.push(JSON.parse(readFileSync(coverage, 'utf8')) as Coverage);
    return fileResults({
      files,
      titles,
      succeeded,
      report: existsSync(report) ? readFileSync(report, 'utf8') : undefined,
    });
  }

  [Symbol.dispose](): void {
    rmSync(this.#scratch, { recursive: true, force: true });
  }
}
