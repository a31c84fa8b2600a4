/** `get` and `snapshot get` of a whole resource, as in `kubectl get pods -A`. */
import { wrongUsage, exitCode, type ExitCode } from '../../core/base/errors/failure.ts';
import type { CommandContext } from '../connect/context.ts';
import { parseOutputFormat, type OutputFormat } from '../report/output.ts';
import { keysOfResource, listObjects, type NamespaceScope } from './list-objects.ts';
import { formatStoredObject, type ObjectFlags } from './print-object.ts';
import { decodeKeyAsUtf8, type KeyReader } from './reader.ts';

interface GetObjectsOptions {
  readonly reader: KeyReader;
  readonly resource: string;
  readonly flags: ObjectFlags & NamespaceScope;
  readonly format: OutputFormat;
  readonly context: CommandContext;
}

/** The output format for a list: a table, unless the user chose another. @throws {Failure} `unknown-output-format`. */
export function listFormatOf({
  flags,
  hasFormat,
}: {
  readonly flags: { readonly output?: string; readonly keysOnly?: boolean };
  readonly hasFormat: boolean;
}): OutputFormat {
  return flags.keysOnly === true ? 'name' : parseOutputFormat(hasFormat ? flags.output : undefined);
}

/** Rejects an object name combined with -A, as kubectl does. @throws {Failure} `wrong-usage`. */
export function assertNotAllNamespaces({ allNamespaces }: NamespaceScope): void {
  if (allNamespaces !== true) return;
  throw wrongUsage(
    '-A cannot be used with the name of an object, or with a key',
    'give its namespace with -n, or leave out the name to list all',
  );
}

/** Prints a table, or with -o json or yaml a List of the whole objects. */
export async function getObjects(options: GetObjectsOptions): Promise<ExitCode> {
  const { reader, resource, format, context } = options;
  const { terminal } = context;
  const flags = { ...options.flags, namespace: options.flags.namespace ?? (await defaultNamespace(options)) };
  if (format !== 'json' && format !== 'yaml') {
    return await listObjects({ reader, resource, flags, format, withTimes: format === 'wide', terminal });
  }
  await terminal.printAll(streamObjectList({ ...options, flags }, format));
  return exitCode.done;
}

/** The namespace to list if the user gave none. Undefined with -A, and for a cluster-scoped resource such as nodes. */
async function defaultNamespace({ reader, resource, flags }: GetObjectsOptions): Promise<string | undefined> {
  if (flags.allNamespaces === true) return undefined;
  for await (const { name: parsedKey } of keysOfResource(resource, { reader, flags }, (prefixes) =>
    reader.keys(prefixes),
  )) {
    return parsedKey.namespace === undefined ? undefined : 'default';
  }
  return undefined;
}

/** Yields one object at a time, so that a long list needs no more memory than a short one. */
async function* streamObjectList(
  options: GetObjectsOptions,
  format: 'json' | 'yaml',
): AsyncGenerator<string, void, undefined> {
  const { reader, resource, flags, context } = options;
  const isJson = format === 'json';
  let prefix = isJson
    ? '{\n  "apiVersion": "v1",\n  "kind": "List",\n  "items": [\n'
    : 'apiVersion: v1\nkind: List\nitems:\n';
  for await (const { name: parsedKey, key } of keysOfResource(resource, options, (prefixes) =>
    reader.keysWithValues(prefixes),
  )) {
    const namespaceArgs = parsedKey.namespace === undefined ? [] : ['-n', parsedKey.namespace];
    const rawCommand = () => reader.command('get', [parsedKey.resource, parsedKey.name, ...namespaceArgs, '-o', 'raw']);
    const text = await formatStoredObject(key, { title: decodeKeyAsUtf8(key), rawCommand, format, flags, context });
    const indent = (spaces: string) => text.replaceAll(/\n(?=[^\n])/g, `\n${spaces}`);
    yield isJson ? `${prefix}    ${indent('    ').trimEnd()}` : `${prefix}- ${indent('  ')}`;
    prefix = isJson ? ',\n' : '';
  }
  if (isJson) yield '\n  ]\n}\n';
}
