import { basename, join } from 'node:path';
import { build, type Metafile, type Plugin } from 'esbuild';
import { withBuiltInModules } from './built-in-modules.ts';
import { commonJsExports } from './commonjs-exports.ts';
import { loadTextPackagesOnFirstCall, withoutUnusedKubernetesClient } from './slow-packages.ts';

/** The programs as ES modules, not yet written. */
export interface Bundle {
  /**
   * Keyed by file name. A program's entry point is `NAME.mjs`; every other name contains a hash of the module's
   * content.
   */
  readonly modules: ReadonlyMap<string, Uint8Array>;
  /** The licence comments found in the bundled sources, which a minifier may not drop. */
  readonly legalComments: readonly string[];
  /** The folders of the bundled third-party packages, relative to the checkout: `node_modules/ws`. */
  readonly packages: readonly string[];
  /** esbuild's record of which source went into which module. */
  readonly metafile: Metafile;
}

/**
 * ssh2 and ws try to load optional native code, which we don't ship. Make that fail at once, as they expect: otherwise Node would search every
 * node_modules above the program and run whatever it found there.
 */
const withoutNativeCode: Plugin = {
  name: 'without native code',
  setup: (bundler) => {
    bundler.onResolve({ filter: /\.node$|^(?:cpu-features|utf-8-validate)$/ }, ({ path }) => ({
      path,
      namespace: 'native',
    }));
    bundler.onLoad({ filter: /./, namespace: 'native' }, () => ({ contents: 'throw new Error("not built")' }));
  },
};

/**
 * Bundles the programs together, so that they share their libraries. Each `import()` starts a module of its own: a command loads only what it uses.
 * @param entries each program's main module, relative to `root`, by the program's name.
 * @throws esbuild's errors, and also on a warning, which usually means a failure at run time.
 */
export async function bundlePrograms(root: string, entries: Readonly<Record<string, string>>): Promise<Bundle> {
  const outdir = 'dist/program/modules';
  const { outputFiles, metafile, warnings } = await build({
    absWorkingDir: root,
    entryPoints: entries,
    outdir,
    outExtension: { '.js': '.mjs' },
    chunkNames: '[name]-[hash]',
    bundle: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    target: 'node24',
    // Node 24 supports `using`. esbuild's replacement keeps an error in a `var`, and throws it again in the next round of a loop.
    supported: { using: true },
    // Don't minify names: stack traces and error classes need them. The alternative, `keepNames`, slows every start by
    // a fifth.
    minifyWhitespace: true,
    minifySyntax: true,
    legalComments: 'external',
    loader: { '.yaml': 'text', '.sh': 'text', '.html': 'text' },
    // Define these here, because as variables they would clash with packages that declare the same names.
    define: { __dirname: 'import.meta.dirname', __filename: 'import.meta.filename' },
    alias: { bufferutil: join(import.meta.dirname, 'websocket-mask.ts') },
    plugins: [withoutNativeCode, loadTextPackagesOnFirstCall, withoutUnusedKubernetesClient, commonJsExports],
    write: false,
    metafile: true,
    logLevel: 'warning',
  });
  if (warnings.length > 0) throw new Error('esbuild printed warnings; see above');
  const modules = outputFiles
    .filter(({ path }) => path.endsWith('.mjs'))
    .map(({ path, text }) => {
      const name = basename(path);
      return [
        name,
        Buffer.from(withBuiltInModules(text, metafile.outputs[`${outdir}/${name}`]?.imports ?? [])),
      ] as const;
    });
  return {
    modules: new Map(modules),
    legalComments: outputFiles.filter(({ path }) => path.endsWith('.LEGAL.txt')).map(({ text }) => text),
    packages: packagesIn(metafile),
    metafile,
  };
}

/** A nested copy of a package counts separately: its version and licence may differ. */
function packagesIn({ outputs }: Metafile): string[] {
  const folders = Object.values(outputs)
    .flatMap(({ inputs }) => Object.entries(inputs))
    .filter(([, { bytesInOutput }]) => bytesInOutput > 0)
    .flatMap(([path]) => /^((?:[^:]*\/)?node_modules\/(?:@[^/]+\/)?[^/]+)\//.exec(path)?.[1] ?? []);
  return [...new Set(folders)].sort();
}
