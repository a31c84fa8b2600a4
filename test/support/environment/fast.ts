/**
 * Jest's Node environment, without two costs of the new context that each test file gets:
 * - Reading a global, even `Math`, calls out of the context, which makes a tight loop a hundred times as slow.
 * - Jest compiles itself and every CommonJS library again. Compiled code has no state, so the files can share it.
 */
import vm from 'node:vm';
import { TestEnvironment } from 'jest-environment-node';

type Importer = Extract<vm.ScriptOptions['importModuleDynamically'], (...request: never) => unknown>;

/** These become constants, which are read directly. Leave out any global that a test replaces, such as `Date`. */
const constantGlobals = `Array, ArrayBuffer, BigInt, Boolean, Buffer, DataView, Error, Int32Array, JSON, Map, Math, Number, Object,
  Promise, Reflect, RegExp, Set, String, Symbol, Uint32Array, Uint8Array, WeakMap, WeakSet`;

const { compileFunction } = vm;
const scripts = new Map<string, { readonly code: string; readonly script: vm.Script }>();
/** Jest's `import()` for each library file. It belongs to the current test file. */
const importers = new Map<string, Importer>();

function scriptOf(filename: string, body: string, parameters: readonly string[]): vm.Script {
  const start = `(function (${parameters.join()}) {`;
  const code = `${start}${body.replace(/^#!/, '//')}\n})`;
  const known = scripts.get(filename);
  if (known?.code === code) return known.script;
  const importModuleDynamically: Importer = (...request) => {
    const importer = importers.get(filename);
    if (importer === undefined) throw new Error(`${filename} imports ${request[0]} after its test file has ended`);
    return importer(...request);
  };
  const script = new vm.Script(code, { filename, columnOffset: -start.length, importModuleDynamically });
  scripts.set(filename, { code, script });
  return script;
}

export class FastEnvironment extends TestEnvironment {
  override async setup(): Promise<void> {
    await super.setup();
    if (this.context !== null) vm.runInContext(`const { ${constantGlobals} } = globalThis;`, this.context);
    vm.compileFunction = (body, parameters = [], options = {}) => {
      const { filename, parsingContext, importModuleDynamically } = options;
      const isFromJest = filename !== undefined && parsingContext === this.context;
      if (!isFromJest || typeof importModuleDynamically !== 'function') {
        return compileFunction(body, parameters, options);
      }
      importers.set(filename, importModuleDynamically as unknown as Importer);
      return scriptOf(filename, body, parameters).runInContext(parsingContext) as ReturnType<typeof compileFunction>;
    };
  }

  override async teardown(): Promise<void> {
    vm.compileFunction = compileFunction;
    importers.clear();
    await super.teardown();
  }
}
