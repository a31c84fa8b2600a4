import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { currentOrigin, hasSameCode } from './origin.ts';

let repository: string;
const settings = ['-c', 'user.name=test', '-c', 'user.email=test@example.com', '-c', 'commit.gpgsign=false'];
const git = (...argv: string[]) => execFileSync('git', [...settings, ...argv], { cwd: repository, stdio: 'pipe' });
function write(path: string): void {
  mkdirSync(dirname(join(repository, path)), { recursive: true });
  writeFileSync(join(repository, path), 'text');
}
function commit(path: string): void {
  write(path);
  git('add', '.');
  git('commit', '--no-verify', '-m', path);
}
beforeEach(() => {
  repository = mkdtempSync(join(tmpdir(), 'origin-'));
  git('init');
  commit('core/first.ts');
});
afterEach(() => rmSync(repository, { recursive: true }));

test.each([
  ['agent/main.ts', false],
  ['package-lock.json', false],
  ['core/cluster/etcd/DESIGN.md', true],
  ['docs/figures.md', true],
])('after a commit to %s, the code is the same: %s', (path, isSame) => {
  const before = currentOrigin(repository);
  commit(path);
  expect(hasSameCode(before.commit, repository)).toBe(isSame);
});

test('treats an unknown commit as other code', () => {
  expect(hasSameCode('0123abcd', repository)).toBe(false);
});

test('refuses uncommitted changes to the product, but not to the results', () => {
  write('docs/figures.md');
  expect(currentOrigin(repository).commit).toMatch(/^[0-9a-f]{8}$/);
  write('core/second.ts');
  expect(() => currentOrigin(repository)).toThrow(/--no-write:\n\?\? core\/second.ts$/);
});
