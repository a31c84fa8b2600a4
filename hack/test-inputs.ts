/** Identifies the code that a test run depends on. Editing the docs doesn't change it. */
import { execFileSync } from 'node:child_process';
import { hash } from 'node:crypto';

export const git = (...argv: readonly string[]): string =>
  execFileSync('git', ['-c', 'safe.directory=*', ...argv], { encoding: 'utf8', maxBuffer: 1 << 26 }).trim();

/** The commit's files, each with the ID of its contents. */
export type Tree = ReadonlyMap<string, string>;

export function treeOfCommit(): Tree {
  const entries = git('ls-tree', '-r', '-z', 'HEAD').split('\0').filter(Boolean);
  return new Map(entries.map((entry) => [entry.slice(entry.indexOf('\t') + 1), entry]));
}

/** A digest of the files that `counts` accepts, apart from the docs. */
export function digestOf(tree: Tree, counts: (path: string) => boolean = () => true): string {
  const files = [...tree].filter(([path]) => !path.endsWith('.md') && counts(path));
  return hash('sha256', JSON.stringify(files));
}
