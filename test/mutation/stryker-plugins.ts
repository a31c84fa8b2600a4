/**
 * Two plugins for Stryker: a test runner, and a filter for mutants. Stryker's own Jest runner loads all modules again
 * for each mutant, which takes seconds. This one loads them once, and runs the cases with Jest's `jest-circus`.
 */
import { readFileSync } from 'node:fs';
import { registerHooks } from 'node:module';
import { pathToFileURL } from 'node:url';
import { inspect } from 'node:util';
import { configureGlobal } from 'fast-check';
import { addEventHandler, getState, resetState, run } from 'jest-circus';
import { removeTemporaryFolders } from '../support/local/temporary-folder.ts';
import { jest } from './jest-globals.ts';

/** The global through which the instrumented code learns the active mutant, and reports which mutants it has reached. */
interface Instrumentation {
  activeMutant?: string | undefined;
  currentTestId?: string | undefined;
  hitCount?: number;
  hitLimit?: number | undefined;
  mutantCoverage?: unknown;
}
const instrumentation = ((globalThis as { __stryker__?: Instrumentation }).__stryker__ ??= {});

interface MutantRun {
  readonly activeMutant: { readonly id: string };
  /** `static` if the mutant is reached while its module loads. Stryker then starts a new process. */
  readonly mutantActivation: 'runtime' | 'static';
  readonly testFilter?: readonly string[];
  readonly hitLimit?: number;
}

interface CaseResult {
  readonly id: string;
  readonly fileName: string;
  readonly timeSpentMs: number;
  readonly failureMessage: string | undefined;
}

const importFile = (file: string, query = '') => import(`${pathToFileURL(file).href}${query}`) as Promise<unknown>;
const hookPattern = /^(?:before|after)(?:Each|All)\(/m;
let importCount = 0;
let onEvent: Parameters<typeof addEventHandler>[0] = () => undefined;

function prepareProcess(): void {
  configureGlobal({ seed: 1 });
  addEventHandler((event, state) => onEvent(event as never, state));
  registerHooks({
    resolve: (specifier, context, next) => {
      if (specifier === '@jest/globals') return next(new URL('jest-globals.ts', import.meta.url).href, context);
      const resolved = next(specifier, context);
      // A helper that declares hooks must be evaluated again with each test file.
      const query = /\?\d+$/.exec(context.parentURL ?? '')?.[0];
      const hasHooks =
        query && specifier.startsWith('.') && hookPattern.test(readFileSync(new URL(resolved.url), 'utf8'));
      return hasHooks ? { ...resolved, url: resolved.url + query } : resolved;
    },
    load: (url, context, next) =>
      /\.(?:yaml|sh|html)$/.test(url)
        ? {
            format: 'module',
            source: `export default ${JSON.stringify(readFileSync(new URL(url), 'utf8'))};`,
            shortCircuit: true,
          }
        : next(url, context),
  });
}

/**
 * Runs a file's cases until one fails. The code outside the cases counts as a case with the file's name, which selects
 * all the others.
 */
async function runFile(fileName: string, filter?: readonly string[]): Promise<CaseResult[]> {
  const results: CaseResult[] = [];
  const titleCounts = new Map<string, number>();
  let [id, startMs] = [fileName, 0];
  const record = (id: string, [error]: readonly unknown[], timeSpentMs = 0) =>
    results.push({
      id,
      fileName,
      timeSpentMs,
      failureMessage: error === undefined ? undefined : inspect(error).slice(0, 1000),
    });
  onEvent = (event) => {
    if (event.name === 'test_start') {
      const title = `${fileName} ${event.test.parent.name} ${event.test.name}`;
      titleCounts.set(title, (titleCounts.get(title) ?? 0) + 1);
      [id, startMs] = [`${title} ${titleCounts.get(title)}`, performance.now()];
      const isSelected = filter === undefined || filter.includes(id) || filter.includes(fileName);
      if (!isSelected || results.some(hasFailed)) event.test.mode = 'skip';
      else instrumentation.currentTestId = id;
    } else if (event.name === 'test_done') {
      record(id, event.test.errors, performance.now() - startMs);
      instrumentation.currentTestId = fileName;
    }
  };
  resetState();
  getState().testTimeout = 15_000;
  instrumentation.currentTestId = fileName;
  try {
    // The query makes Node evaluate the test file again, but none of the modules that it imports.
    await importFile(fileName, `?${importCount++}`);
    record(fileName, (await run()).unhandledErrors);
  } catch (error) {
    record(fileName, [error]);
  }
  jest.restoreAllMocks();
  removeTemporaryFolders(globalThis);
  return results;
}

const hasFailed = ({ failureMessage }: CaseResult) => failureMessage !== undefined;

function createRunner({ circus: { files, sources } }: { circus: Record<'files' | 'sources', readonly string[]> }) {
  const loadSources = () => Promise.all(sources.map((file) => importFile(file)));
  return {
    capabilities: () => ({ reloadEnvironment: false }),
    init: prepareProcess,

    async dryRun() {
      await loadSources();
      const results: CaseResult[] = [];
      for (const file of files) {
        // A file that fails when it runs again in the same process would seem to kill every mutant.
        await runFile(file);
        results.push(...(await runFile(file)));
      }
      const tests = results.map((result) => ({ ...result, name: result.id, status: Number(hasFailed(result)) }));
      return { status: 'complete', tests, mutantCoverage: instrumentation.mutantCoverage };
    },

    async mutantRun({ activeMutant, mutantActivation, testFilter, hitLimit }: MutantRun) {
      if (mutantActivation === 'runtime') await loadSources();
      Object.assign(instrumentation, { activeMutant: activeMutant.id, hitCount: 0, hitLimit });
      let nrOfTests = 0;
      for (const file of files.filter((file) => testFilter?.some((id) => id.startsWith(file)) ?? true)) {
        const results = await runFile(file, testFilter);
        nrOfTests += results.length;
        const failed = results.find(hasFailed);
        if (failed) {
          return { status: 'killed', killedBy: [failed.id], failureMessage: failed.failureMessage, nrOfTests };
        }
      }
      return { status: 'survived', nrOfTests };
    },
  };
}

interface SyntaxNode {
  readonly type: string;
  readonly value?: unknown;
  readonly quasis?: readonly { readonly value: { readonly raw: string } }[];
}

/** Leaves out text with words and spaces. No decision depends on our wording, and tests shouldn't freeze it. */
function shouldIgnore({ node }: { readonly node: SyntaxNode }): string | undefined {
  const text = node.type === 'StringLiteral' ? String(node.value) : node.quasis?.map(({ value }) => value.raw).join('');
  return /[a-z] | [a-z]/.test(text ?? '') ? 'wording' : undefined;
}

const strykerPlugins = [
  { kind: 'TestRunner', name: 'circus', factory: Object.assign(createRunner, { inject: ['options'] }) },
  { kind: 'Ignore', name: 'wording', value: { shouldIgnore } },
];
// Stryker looks up this name.
export { strykerPlugins };
