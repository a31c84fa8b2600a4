/** Finds dead code. The compiler reports an unused declaration only if it isn't exported. */
import { expect, test } from '@jest/globals';
import { globSync } from 'node:fs';
import { posix } from 'node:path';
import { checkout } from '../../support/environment/projects.ts';
import { read } from './import-graph.ts';

const exportPattern = /^export (?:async |abstract |declare )*(?:function\*?|const|let|class|interface|type) (\w+)/gm;

/**
 * Lists the exports that occur neither in the rest of their file nor in a file that imports it. Goes by words, which is
 * many times faster than parsing.
 */
function unusedExports(texts: ReadonlyMap<string, string>): string[] {
  const sources = [...texts].map(([file, text]) => ({ file, code: text.replaceAll(/^ *(?:\/[/*]|\*[ /]).*/gm, '') }));
  const importers = Map.groupBy(
    sources.flatMap(({ file, code }) =>
      [...code.matchAll(/'(\.[^'\n]+\.ts)'/g)].map(([, path = '']) => ({ code, to: posix.join(file, '..', path) })),
    ),
    ({ to }) => to,
  );
  return sources.flatMap(({ file, code }) =>
    [...code.matchAll(exportPattern)].flatMap(([, name = '']) => {
      const word = new RegExp(`\\b${name}\\b`, 'g');
      const isImported = importers.get(file)?.some((importer) => importer.code.search(word) >= 0) === true;
      return isImported || code.split(word).length > 2 ? [] : `${file}: ${name}`;
    }),
  );
}

test('every export is used', () => {
  const files = globSync(['*.{ts,js}', '{agent,core,plugin,hack,krew,manifests,packaging,test}/**/*.ts'], {
    cwd: checkout,
  });
  expect(files.length).toBeGreaterThan(1000);
  expect(unusedExports(new Map(files.map((file) => [file, read(file)])))).toEqual([]);
});

test.each([
  ['an import', '', "import { one } from '../a/a.ts';", []],
  ['a dynamic import', '', "(await import('../a/a.ts')).one();", []],
  ['a use in its own file', 'one();', '', []],
  ['a use by a generator method', 'class A {\n  *run(): typeof one {}\n}', '', []],
  ['only a comment', '// one', '', ['a/a.ts: one']],
  ["only another file's export of that name", '', "import { one } from './c.ts';", ['a/a.ts: one']],
])('judges an export with %s', (_, own, other, unused) => {
  const texts = { 'a/a.ts': `export function one() {}\n${own}`, 'b/b.ts': other };
  expect(unusedExports(new Map(Object.entries(texts)))).toEqual(unused);
});
