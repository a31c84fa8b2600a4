/** Sorts the test files into Jest projects by their folder and their imports, so that nobody has to keep a list. */
import { globSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';

export type Project = 'unit' | 'story' | 'integration' | 'e2e' | 'vm';

/** Returns the text of a file, given its path in the checkout with forward slashes. */
export type ReadSource = (path: string) => string;

export const checkout = join(import.meta.dirname, '../../..');

/** The first match decides. */
const folders: readonly { readonly prefix: string; readonly project: Project }[] = [
  { prefix: 'test/integration/story/', project: 'story' },
  { prefix: 'test/integration/', project: 'integration' },
  { prefix: 'test/e2e/', project: 'e2e' },
  { prefix: 'test/vm/', project: 'vm' },
];

const needsMoreThanUnit = [
  // Doesn't match `import * as`, because the simulation imports the module that way in order to replace it.
  /^import \{[^}]*\} from 'node:child_process'/m,
  // Only root can change a file's owner.
  /^import \{[^}]*\bl?chown(Sync)?\b[^}]*\} from 'node:fs/m,
  // An explicit marker, for tests in which only the code under test starts a process.
  /^(\/\*\*| \*).*@integration\b/m,
];

const cache = new Map<string, string>();
export const readSource: ReadSource = (path) => {
  const text = cache.get(path) ?? readFileSync(join(checkout, path), 'utf8');
  cache.set(path, text);
  return text;
};

/** The text of a test file and of all helpers under test/ that it imports, directly or not. */
export function sourcesOf(file: string, read = readSource): string[] {
  const paths = new Set([file]);
  for (const path of paths) {
    for (const [, imported = ''] of read(path).matchAll(/^(?:import|export) (?!type )[^;']*'(\.[^']+\.ts)';/gm)) {
      const helper = posix.join(posix.dirname(path), imported);
      if (helper.startsWith('test/')) paths.add(helper);
    }
  }
  return [...paths].map((path) => read(path));
}

/**
 * Picks a file's Jest project. A test that starts processes or needs root is an integration test, whichever source
 * folder it covers.
 */
export function projectOf(file: string, read = readSource): Project {
  const byFolder = folders.find(({ prefix }) => file.startsWith(prefix))?.project;
  if (byFolder !== undefined) return byFolder;
  const needsMore = sourcesOf(file, read).some((text) => needsMoreThanUnit.some((sign) => sign.test(text)));
  return needsMore ? 'integration' : 'unit';
}

/** Whether an end-to-end test needs a worker or external etcd. The lab has those only on Kubernetes 1.31 and later. */
export function needsRecentKubernetes(file: string): boolean {
  return /\b(?:openWorkerStage|meetStranger|openRebuilding|externalSetups|externalEtcd|prepareUpgrade)\b/.test(
    readSource(file),
  );
}

/** The agents and the lab run only on Linux. */
const withoutAgents = /^test\/(?:core|plugin|repository\/(?:docs|rooms)|support\/environment)\//;
/** Folders whose code has no local paths. What it plans for the nodes must not depend on the user's system. */
const withoutLocalPaths =
  /^test\/(?:core\/(?:cluster-view|operation|protocol)|plugin\/(?:repairs(?!\/rebuild)|safety|cluster\/survivors))\//;
/** Tests that use files or sockets expect POSIX paths, modes and symlinks. */
const needsPosix = /from '(?:node:(?:fs|net|os|path)\b|(?:\.\.\/)+agent\/)/;

/** Whether a unit test runs on that system. */
export function runsOn(platform: NodeJS.Platform, file: string, read = readSource): boolean {
  if (platform !== 'win32') return platform === 'linux' || withoutAgents.test(file);
  if (file.endsWith('/windows-paths.test.ts')) return true;
  return withoutLocalPaths.test(file) && !sourcesOf(file, read).some((text) => needsPosix.test(text));
}

let filesByProject: Partial<Record<Project, string[]>> | undefined;

export function filesOf(project: Project): string[] {
  filesByProject ??= Object.groupBy(
    globSync('test/**/*.test.ts', { cwd: checkout }).map((file) => file.replaceAll('\\', '/')),
    (file) => projectOf(file),
  );
  return (filesByProject[project] ?? []).toSorted();
}
