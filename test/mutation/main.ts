/** `hack/mutate`: runs StrykerJS on each area, and prints its score and its surviving mutants. */
import { spawnSync } from 'node:child_process';
import { existsSync, globSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import * as v from 'valibot';
import { type Area, areas } from './areas.ts';

/** npm fetches it on first use. As a devDependency, it would add 195 packages to every `npm ci`. */
const stryker = '@stryker-mutator/core@10.3.0';
const folder = '.mutation';
const minScorePercent = 90;

const position = v.object({ line: v.number(), column: v.number() });
const mutant = v.looseObject({
  status: v.string(),
  static: v.optional(v.boolean()),
  replacement: v.string(),
  location: v.object({ start: position, end: position }),
});
const report = v.looseObject({
  files: v.record(v.string(), v.looseObject({ source: v.string(), mutants: v.array(mutant) })),
});
const readReport = (file: string) => v.parse(report, JSON.parse(readFileSync(file, 'utf8')));

const log = (line: string) => process.stdout.write(`${line}\n`);

/** Stryker doesn't know which tests cover the code that runs while a module loads, and would never retry its survivors. */
function forgetStaticSurvivors(reportFile: string): void {
  const earlier = readReport(reportFile);
  for (const file of Object.values(earlier.files)) {
    file.mutants = file.mutants.filter((each) => each.static !== true || each.status === 'Killed');
  }
  writeFileSync(reportFile, JSON.stringify(earlier));
}

/** @returns the path of the report. The next run reuses its results for code and tests that haven't changed. */
function runStryker(name: string, { sources, tests }: Area): string {
  const [configFile, reportFile] = [join(folder, `${name}.config.json`), join(folder, `${name}.json`)];
  const config = {
    mutate: sources,
    plugins: ['./test/mutation/stryker-plugins.ts'],
    testRunner: 'circus',
    circus: { files: globSync(tests).sort(), sources: globSync(sources) },
    ignorers: ['wording'],
    coverageAnalysis: 'perTest',
    concurrency: 1,
    timeoutMS: 30_000,
    dryRunTimeoutMinutes: 15,
    incremental: true,
    incrementalFile: reportFile,
    reporters: ['progress-append-only'],
    tempDirName: join(folder, name),
    cleanTempDir: 'always',
    warnings: { unknownOptions: false },
    ignorePatterns: [`/${folder}`, '/dist', '/docs', '/test/{bench,e2e,released,vm}'],
    // Node strips the types, so Stryker needn't rewrite any file for the compiler.
    disableTypeChecks: false,
    tsconfigFile: 'none',
  };
  if (existsSync(reportFile)) forgetStaticSurvivors(reportFile);
  writeFileSync(configFile, JSON.stringify(config));
  const { status } = spawnSync('npm', ['exec', '--yes', `--package=${stryker}`, '--', 'stryker', 'run', configFile], {
    stdio: 'inherit',
    env: { ...process.env, NODE_COMPILE_CACHE: resolve(folder, 'compiled'), NODE_NO_WARNINGS: '1' },
  });
  if (status !== 0) throw new Error(`Stryker failed on ${name}`);
  return reportFile;
}

function describeChange(source: string, { location: { start, end }, replacement }: v.InferOutput<typeof mutant>) {
  const line = source.split('\n')[start.line - 1] ?? '';
  const original = line.slice(start.column - 1, end.line === start.line ? end.column - 1 : undefined);
  return [original, replacement].map((code) => code.replace(/\s+/g, ' ').slice(0, 80)).join('  ->  ');
}

/** @returns whether the score is high enough. */
function printScore(name: string, reportFile: string): boolean {
  const { files } = readReport(reportFile);
  const mutants = Object.entries(files).flatMap(([file, { source, mutants }]) =>
    mutants
      .toSorted((a, b) => a.location.start.line - b.location.start.line)
      .map((each) => ({ ...each, file, source })),
  );
  const counted = mutants.filter(({ status }) => status !== 'Ignored');
  const survivors = counted.filter(({ status }) => status !== 'Killed' && status !== 'Timeout');
  for (const each of survivors) {
    log(`${each.file}:${each.location.start.line} ${each.status}: ${describeChange(each.source, each)}`);
  }
  const killed = counted.length - survivors.length;
  const percent = (100 * killed) / counted.length;
  const timeouts = counted.filter(({ status }) => status === 'Timeout').length;
  log(
    `${name}: ${killed} of ${counted.length} killed (${percent.toFixed(1)} %), ${timeouts} of them by a timeout; ${mutants.length - counted.length} in wording left out`,
  );
  return percent >= minScorePercent;
}

mkdirSync(folder, { recursive: true });
for (const name of process.argv.length > 2 ? process.argv.slice(2) : Object.keys(areas)) {
  const area = areas[name];
  if (area === undefined) throw new Error(`no area ${name}; choose from ${Object.keys(areas).join(', ')}`);
  if (!printScore(name, runStryker(name, area))) process.exitCode = 1;
}
