/**
 * Importing one of Node's own modules evaluates all its lazy exports. Those of node:http load the whole fetch library,
 * and those of node:fs, node:crypto and node:tls cost a few milliseconds each. `getBuiltinModule` leaves them alone.
 */
import { isBuiltin } from 'node:module';
import type { Metafile } from 'esbuild';

/** As esbuild prints it: `import a,{b as c}from"node:fs";`, `import*as a from"fs";` or `import"fs";`. */
const importPattern =
  /\bimport ?(?:(?<whole>[\w$]+),?|\*as (?<namespace>[\w$]+))?(?:\{(?<names>[\w$, ]*)\})?(?: ?from)?"(?<path>[\w:/]+)";/g;

/**
 * Replaces a bundled module's imports of built-in modules. Bundled CommonJS packages also get the `require` that an ES
 * module lacks.
 * @param imports esbuild's list of what the module imports.
 * @throws if the code doesn't match that list, for example because a string looks like an import.
 */
export function withBuiltInModules(code: string, imports: Metafile['outputs'][string]['imports']): string {
  // A bundled package may declare its own `process`.
  const load = (path: string) => `globalThis.process.getBuiltinModule("${path}")`;
  const matches = [...code.matchAll(importPattern)].map(({ groups }) => groups ?? {});
  const expected = imports.filter(({ kind, path }) => kind === 'import-statement' && isBuiltin(path));
  if (matches.map(({ path }) => path).join() !== expected.map(({ path }) => path).join()) {
    throw new Error(`cannot find the imports of ${expected.map(({ path }) => path).join(', ')} in the bundled code`);
  }
  const declarations = matches.flatMap(({ whole, namespace, names, path = '' }) => {
    if (namespace !== undefined && code.includes(`${namespace}.default`)) {
      throw new Error(`the bundled code reads ${namespace}.default, which only an import of ${path} has`);
    }
    const bindings = [whole ?? namespace, names && `{${names.replaceAll(' as ', ':')}}`];
    return bindings.flatMap((binding) => (binding ? `const ${binding}=${load(path)};` : []));
  });
  if (/\brequire\b/.test(code)) declarations.push(`const require=${load('module')}.createRequire(import.meta.url);`);
  // Like imports, the declarations must come before all code.
  return `${declarations.join('')}\n${code.replaceAll(importPattern, '')}`;
}
