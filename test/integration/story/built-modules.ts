import { readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import type { Metafile } from 'esbuild';

const dist = join(import.meta.dirname, '../../../dist');
export const programFolder = join(dist, 'program');

/** One file in dist/program/modules. */
export interface BuiltModule {
  readonly file: string;
  /** The source file, for a program's main module and for the target of an `import()`. Undefined for shared code. */
  readonly source: string | undefined;
  /** False if this module is imported only by third-party libraries. */
  readonly isLoadedByUs: boolean;
  /** The files that it imports statically. */
  readonly imports: readonly string[];
  /** The third-party packages that have code in it. */
  readonly packages: readonly string[];
}

export function builtModules(): BuiltModule[] {
  const metafile = JSON.parse(readFileSync(join(dist, 'metafile.json'), 'utf8')) as Metafile;
  const ours = Object.entries(metafile.inputs).filter(([path]) => !path.includes('node_modules/'));
  const loadedByUs = new Set(ours.flatMap(([path, { imports }]) => [path, ...imports.map((each) => each.path)]));
  return Object.entries(metafile.outputs)
    .filter(([path]) => path.endsWith('.mjs'))
    .map(([path, { entryPoint, imports, inputs }]) => ({
      file: basename(path),
      source: entryPoint,
      isLoadedByUs: loadedByUs.has(entryPoint ?? ''),
      imports: imports.filter(({ kind }) => kind === 'import-statement').map((each) => basename(each.path)),
      packages: Object.entries(inputs)
        .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
        .flatMap(([input]) => /.*node_modules\/((?:@[^/]+\/)?[^/]+)\//.exec(input)?.[1] ?? []),
    }));
}
