/** `test-summary.ts FOLDER`: adds up the steps of hack/test.sh. Each has left NAME.txt there, and Jest also NAME.json. */
import { existsSync, globSync, readFileSync } from 'node:fs';
import { basename, join, relative } from 'node:path';

/** The part of Jest's `--json` report on one file that we use. */
export interface FileReport {
  readonly name: string;
  readonly status: string;
  readonly startTime: number;
  readonly endTime: number;
  readonly assertionResults: readonly {
    readonly status: string;
    readonly fullName: string;
    readonly invocations?: number;
  }[];
}

export interface Step {
  readonly name: string;
  readonly passed: boolean;
  /** Empty for a step without Jest, or if Jest crashed. */
  readonly files: readonly FileReport[];
}

export function readJestReport(path: string): FileReport[] {
  return existsSync(path) ? (JSON.parse(readFileSync(path, 'utf8')) as { testResults: FileReport[] }).testResults : [];
}

const casesOf = (files: readonly FileReport[]) =>
  files.flatMap(({ name, assertionResults }) =>
    assertionResults.map((each) => ({ ...each, title: `${relative('.', name)}: ${each.fullName}` })),
  );

/** Names the failed cases. A file or a step that failed without one counts as one. */
function failuresOf({ name, passed, files }: Step): string[] {
  const failures = files.flatMap((file) => {
    const titles = casesOf([file]).flatMap(({ status, title }) => (status === 'failed' ? title : []));
    return titles.length === 0 && file.status === 'failed' ? `${relative('.', file.name)}: the file itself` : titles;
  });
  return failures.length === 0 && !passed ? [name] : failures;
}

const section = (heading: string, items: readonly string[]) =>
  items.length === 0 ? [] : [heading, ...items.map((item) => `  ${item}`)];

/** The last line is always `N passed, N failed, N skipped`: other programs read it. */
export function summarize(steps: readonly Step[]): { lines: string[]; passed: boolean } {
  const files = steps.flatMap((step) => step.files);
  const cases = casesOf(files);
  const passedCases = cases.filter(({ status }) => status === 'passed');
  const passed = passedCases.length + steps.filter((step) => step.passed && step.files.length === 0).length;
  const failed = steps.flatMap(failuresOf);
  const skipped = cases.filter(({ status }) => status !== 'passed' && status !== 'failed').length;
  const retried = passedCases.filter(({ invocations = 1 }) => invocations > 1).map(({ title }) => title);
  const slowest = files
    .map(({ name, startTime, endTime }) => ({ name, seconds: Math.round((endTime - startTime) / 1000) }))
    .sort((a, b) => b.seconds - a.seconds)
    .map(({ name, seconds }) => `${String(seconds).padStart(4)} s  ${relative('.', name)}`);
  const lines = [
    ...section('the slowest files:', slowest.slice(0, 5)),
    ...section('ran again after a failure in their file, which is a bug to fix:', retried),
    ...section('failed:', failed),
    `${passed} passed, ${failed.length} failed, ${skipped} skipped`,
  ];
  return { lines, passed: failed.length === 0 && passed > 0 };
}

if (import.meta.main) {
  const folder = process.argv[2] ?? '';
  const read = (name: string) => (existsSync(join(folder, name)) ? readFileSync(join(folder, name), 'utf8') : '');
  const { lines, passed } = summarize(
    globSync('*.txt', { cwd: folder })
      .map((file) => basename(file, '.txt'))
      .map((name) => ({
        name,
        passed: read(`${name}.txt`).trim() === 'ok',
        files: readJestReport(join(folder, `${name}.json`)),
      })),
  );
  process.stdout.write(`${read('left-out')}${lines.join('\n')}\n`);
  process.exitCode = passed ? 0 : 1;
}
