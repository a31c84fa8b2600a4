/** The record of the release run: which story has passed on which code. It is committed, and a release needs it. */
import { execFileSync } from 'node:child_process';
import { hash } from 'node:crypto';
import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import { nameOf, type Story } from './release-stories.ts';

export const recordFile = 'test/release-run.txt';

const git = (...argv: readonly string[]): string[] =>
  execFileSync('git', ['-c', 'safe.directory=*', ...argv], { encoding: 'utf8', maxBuffer: 1 << 26 })
    .split('\0')
    .filter(Boolean);

const isCode = (path: string) => !path.endsWith('.md') && !path.startsWith('docs/') && path !== recordFile;
/** A change to one of these files can't change the result of another test. */
const isIndependent = (path: string) => /\.test\.ts$|^test\/bench\/|^hack\/(?:test[-.].*|release-.*\.ts)$/.test(path);

/** A commit's files, each with the ID of its contents. */
export type Tree = ReadonlyMap<string, string>;

export function treeOfCommit(): Tree {
  return new Map(git('ls-tree', '-r', '-z', 'HEAD').map((entry) => [entry.slice(entry.indexOf('\t') + 1), entry]));
}

export function uncommittedCode(): string[] {
  return git('status', '--porcelain', '-z', '--no-renames')
    .map((line) => line.slice(3))
    .filter(isCode);
}

/** Each line has a key, `passed` or `FAILED`, the time and the story's name. For each key, the last line wins. */
export class TestRecord {
  readonly #file: string;
  readonly #tree: Tree;
  readonly #codeDigest: string;
  readonly #lines: string[];

  constructor(file: string, tree: Tree) {
    this.#file = file;
    this.#tree = tree;
    this.#codeDigest = hash('sha256', JSON.stringify([...tree].filter(([at]) => isCode(at) && !isIndependent(at))));
    this.#lines = readFileSync(file, 'utf8').split('\n').filter(Boolean);
  }

  /** Changes with everything that could change the story's result. */
  keyOf({ path, lab, cases }: Story): string {
    return hash('sha256', JSON.stringify([this.#codeDigest, path, this.#tree.get(path), lab, cases])).slice(0, 16);
  }

  /** A pass of the whole file also counts for any subset of its cases. */
  hasPassed(story: Story): boolean {
    return this.#linesOf([story]).at(-1)?.split(' ')[1] === 'passed';
  }

  /** Saves the result at once, because the run may be killed. */
  add(story: Story, { passed, seconds }: { readonly passed: boolean; readonly seconds: number }): void {
    const line = `${this.keyOf(story)} ${passed ? 'passed' : 'FAILED'} ${seconds.toFixed(0).padStart(4)} s ${nameOf(story)}`;
    this.#lines.push(line);
    appendFileSync(this.#file, `${line}\n`);
  }

  /** Drops the results for other versions of the code. */
  keepOnly(stories: readonly Story[]): void {
    writeFileSync(this.#file, `${this.#linesOf(stories).join('\n')}\n`);
  }

  summary(stories: readonly Story[]): string {
    const passed = stories.filter((story) => this.hasPassed(story));
    const failed = stories.filter((story) => this.#linesOf([story]).some((line) => line.includes(' FAILED ')));
    return `${passed.length} of ${stories.length} stories have passed on this code; ${failed.length} failed at least once`;
  }

  #linesOf(stories: readonly Story[]): string[] {
    const keys = new Set(stories.flatMap((story) => [this.keyOf(story), this.keyOf({ ...story, cases: undefined })]));
    return this.#lines.filter((line) => keys.has(line.slice(0, 16)));
  }
}
