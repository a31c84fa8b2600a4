/** Sorts the test files by their folder and suffixes. test/README.md explains them. */
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

export type Project = 'unit' | 'story' | 'integration' | 'e2e' | 'vm';

export const checkout = join(import.meta.dirname, '../../..');

/** The first match decides. */
const folders: readonly { readonly prefix: string; readonly project: Project }[] = [
  { prefix: 'test/integration/story/', project: 'story' },
  { prefix: 'test/integration/', project: 'integration' },
  { prefix: 'test/e2e/', project: 'e2e' },
  { prefix: 'test/vm/', project: 'vm' },
];

const cache = new Map<string, string>();

/** Returns the text of a file, given its path in the checkout with forward slashes. */
export function readSource(path: string): string {
  const text = cache.get(path) ?? readFileSync(join(checkout, path), 'utf8');
  cache.set(path, text);
  return text;
}

export const hasSuffix = (file: string, suffix: 'integration' | 'conda' | 'slow'): boolean =>
  file.includes(`.${suffix}.`);

export function projectOf(file: string): Project {
  const byFolder = folders.find(({ prefix }) => file.startsWith(prefix))?.project;
  return byFolder ?? (hasSuffix(file, 'integration') ? 'integration' : 'unit');
}

/** The agents and the lab run only on Linux. */
const withoutAgents = /^test\/(?:core|plugin|repository\/(?:docs|architecture)|support\/environment)\//;
/** Folders whose code has no local paths. What it plans for the nodes must not depend on the user's system. */
const withoutLocalPaths =
  /^test\/(?:core\/(?:cluster\/(?:view|operation)|base\/protocol)|plugin\/(?:repairs(?!\/rebuild)|safety|cluster\/survivors))\//;

const needsPosix =
  /\/(?:block-buffers|lost-keys|renew-all|saved-certificates|on-machines|readdress\/refusals|output-directory|set-up-machines|hazards)\./;

/** Whether a unit test runs on that system. */
export function runsOn(platform: NodeJS.Platform, file: string): boolean {
  if (platform !== 'win32') return platform === 'linux' || withoutAgents.test(file);
  return file.endsWith('/windows-paths.test.ts') || (withoutLocalPaths.test(file) && !needsPosix.test(file));
}

let files: readonly string[] | undefined;

export function filesOf(...projects: readonly Project[]): string[] {
  files ??= globSync('test/**/*.test.ts', { cwd: checkout }).map((file) => file.replaceAll('\\', '/'));
  return files.filter((file) => projects.includes(projectOf(file))).sort();
}
