import { expect, test } from '@jest/globals';
import { withBuiltInModules } from '../../../packaging/built-in-modules.ts';

const importsOf = (...paths: string[]) => paths.map((path) => ({ path, kind: 'import-statement' as const }));
const load = (path: string) => `globalThis.process.getBuiltinModule("${path}")`;

test.each([
  ['import{a,b as c}from"node:fs/promises";', 'node:fs/promises', 'const {a,b:c}=X;'],
  ['import fs from"fs";', 'fs', 'const fs=X;'],
  ['import*as fs from"fs";', 'fs', 'const fs=X;'],
  ['import fs,{a}from"fs";', 'fs', 'const fs=X;const {a}=X;'],
  ['import"fs";', 'fs', ''],
])('replaces %s with a declaration before all code', (statement, path, declaration) => {
  const ownImport = 'import{d}from"./chunk-A.mjs";';
  expect(withBuiltInModules(`${ownImport}d();${statement}e();`, importsOf('chunk-A.mjs', path))).toBe(
    `${declaration.replaceAll('X', load(path))}\n${ownImport}d();e();`,
  );
});

test.each([
  ['a string that looks like an import', `a='import b from"fs";';`, []],
  ['an import in a form that it does not know', "import a from 'fs';", ['fs']],
  ["a use of a namespace's default export", 'import*as a from"fs";a.default.open();', ['fs']],
])('fails the build on %s', (_, code, paths) => {
  expect(() => withBuiltInModules(code, importsOf(...paths))).toThrow(/bundled code/);
});
