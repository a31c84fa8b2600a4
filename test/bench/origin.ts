/** Identifies the code and the machine that are measured. */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { cpus, totalmem } from 'node:os';
import { checkout } from '../lab/where.ts';
import type { Origin } from './results.ts';

/** Git pathspecs for the files that dist/ is built from. */
const product = [
  'agent',
  'core',
  'plugin',
  'manifests',
  'packaging',
  'build.ts',
  'package.json',
  'package-lock.json',
  ':!*.md',
];

const git = (cwd: string, ...argv: string[]) => spawnSync('git', argv, { cwd, encoding: 'utf8' });

/** @throws {Error} if the product has uncommitted changes, because then no commit has the measured code. */
export function currentOrigin(repository = checkout): Origin {
  const { status, stdout: changes, stderr } = git(repository, 'status', '--porcelain', '--', ...product);
  if (status !== 0) throw new Error(`cannot tell which commit is measured; pass --no-write: ${stderr}`);
  if (changes !== '') {
    throw new Error(`the product has uncommitted changes; commit them, or pass --no-write:\n${changes.trimEnd()}`);
  }
  const hasSha = /\b(?:sha_ni|sha2)\b/.test(readFileSync('/proc/cpuinfo', 'utf8'));
  const model = `${cpus()[0]?.model.trim() ?? ''}, ${hasSha ? 'with' : 'without'} SHA instructions`;
  return {
    commit: git(repository, 'rev-parse', '--short=8', 'HEAD').stdout.trim(),
    machine: `${cpus().length} cores (${model}) and ${Math.round(totalmem() / 1024 ** 3)} GiB`,
  };
}

/** Whether the product is the same at `commit` and at HEAD. False for an unknown commit. */
export function hasSameCode(commit: string, repository = checkout): boolean {
  return git(repository, 'diff', '--quiet', commit, 'HEAD', '--', ...product).status === 0;
}
