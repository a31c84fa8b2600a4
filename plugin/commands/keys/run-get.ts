import { wrongUsage, advise, asFailure, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import { resolveResourceName } from '../../keys/custom-resources.ts';
import { assertNotAllNamespaces, getObjects, listFormatOf } from '../../keys/get-objects.ts';
import {
  assertNoNamespace,
  firstKeys,
  keyToJsonOutput,
  listKeys,
  formatKey,
  formatKeyValue,
} from '../../keys/list-keys.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { formatStoredObject } from '../../keys/print-object.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8, type KeyWithValue } from '../../keys/reader.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import type { LiveGetFlags } from './flags.ts';
import { resolveKey, candidateKeys, type KeyArguments } from '../../keys/resolve-key.ts';

type Options = CommandInput<LiveGetFlags> & Pick<KeyArguments, 'target' | 'name'> & { readonly hasFormat: boolean };

/** `get`: prints an object of the running etcd as kubectl does, or a raw key's value. */
export async function runGet(options: Options): Promise<ExitCode> {
  const { flags, context, target, name } = options;
  const { terminal } = context;
  // A single word is a key if that key exists, and otherwise a resource to list.
  const mayBeList = name === undefined && !target.includes('/') && flags.prefix !== true;
  const format = parseOutputFormat(flags.output, ['yaml', 'json', 'raw', ...(mayBeList ? ['wide', 'name'] : [])]);
  if (flags.prefix === true) assertNoNamespace(target, flags.namespace);
  else if (!mayBeList) assertNotAllNamespaces(flags);
  const revision = parseRevisionFlag(flags.revision);
  if (flags.prefix === true && (name !== undefined || format === 'raw')) {
    throw wrongUsage(
      `--prefix cannot be used with ${name === undefined ? '-o raw' : 'the name of an object'}`,
      advise`$ kubectl etcd get --help`,
    );
  }
  if (flags.prefix === true && flags.keysOnly === true && options.hasFormat && format === 'yaml') {
    throw wrongUsage('--keys-only cannot be used with --prefix and -o yaml', 'use -o json, or leave out -o');
  }
  const limit = parseLimit(flags.limit);
  if (flags.printValueOnly === true) return await printValues(options, { revision, limit });
  const firstQuery = flags.prefix === true ? undefined : { keys: candidateKeys(options), values: true };
  using reader = await LiveKeyReader.open({ ...options, revision, first: firstQuery, needsQuorum: needsQuorum(flags) });
  if (flags.prefix === true && flags.keysOnly === true) {
    return await listKeys({ reader, prefix: target, withValues: false, isJson: format === 'json', terminal, limit });
  }
  if (flags.prefix === true) {
    await terminal.printAll(
      formatDocuments(firstKeys(reader.keysWithValues([encodeKeyAsByteString(target)]), limit), options),
    );
    return exitCode.done;
  }
  const hasListFlags =
    flags.allNamespaces === true || flags.namespace !== undefined || format === 'wide' || format === 'name';
  const entry = mayBeList && hasListFlags ? undefined : await resolveKey(reader, options);
  if (
    entry === undefined &&
    mayBeList &&
    (hasListFlags || (await resolveResourceName(reader, target, flags.etcdPrefix)) !== undefined)
  ) {
    if (limit !== Infinity) {
      throw wrongUsage('--limit cannot be used with a resource', 'use a prefix of keys, with --prefix');
    }
    return await getObjects({ reader, resource: target, flags, format: listFormatOf(options), context });
  }
  if (entry === undefined) throw nothingFoundFailure(options);
  if (flags.keysOnly === true) terminal.print(`${formatKey(entry)}\n`);
  else terminal.print(format === 'raw' ? entry.value : await formatEntry(entry, options));
  return exitCode.done;
}

/** A script for etcdctl relies on a failure if the value may be outdated. A person in an outage wants the value. */
function needsQuorum({ printValueOnly, consistency = printValueOnly === true ? 'l' : 's' }: LiveGetFlags): boolean {
  if (consistency !== 'l' && consistency !== 's') {
    throw wrongUsage(`--consistency cannot be "${consistency}"`, 'give l (linearizable) or s (serializable)');
  }
  return consistency === 'l';
}

/** As in etcdctl, 0 means no limit. */
function parseLimit(text = '0'): number {
  if (!/^\d+$/.test(text)) throw wrongUsage(`--limit cannot be "${text}"`, 'give a whole number');
  return Number(text) || Infinity;
}

/** `--print-value-only` is for scripts written for etcdctl. So KEY is always a key, and a missing key is no error. */
async function printValues(
  options: Options,
  { revision, limit }: { readonly revision: number | undefined; readonly limit: number },
): Promise<ExitCode> {
  const { target, name, flags, hasFormat, context } = options;
  if (hasFormat || (name ?? flags.namespace ?? flags.allNamespaces ?? flags.keysOnly) !== undefined) {
    throw wrongUsage('--print-value-only takes one key or prefix, and no -o, -n, -A or --keys-only');
  }
  using reader = await LiveKeyReader.open({ ...options, revision, needsQuorum: needsQuorum(flags) });
  const key = encodeKeyAsByteString(target);
  async function* lines() {
    const entries = flags.prefix === true ? firstKeys(reader.keysWithValues([key]), limit) : [await reader.find([key])];
    for await (const entry of entries) if (entry !== undefined) yield Buffer.concat([entry.value, Buffer.from('\n')]);
  }
  await context.terminal.printAll(lines());
  return exitCode.done;
}

async function* formatDocuments(
  entries: AsyncIterable<KeyWithValue>,
  options: Options,
): AsyncGenerator<string, void, undefined> {
  let foundAny = false;
  for await (const entry of entries) {
    const text = await formatEntry(entry, options).catch((error: unknown) => {
      const { reason, why } = asFailure(error, { reason: 'agent-defect', what: '' });
      if (reason !== 'value-encrypted') throw error;
      return formatValue(
        keyToJsonOutput(entry, `encrypted ${why ?? ''}`),
        options.flags.output === 'json' ? 'json' : 'yaml',
      );
    });
    yield foundAny && options.flags.output !== 'json' ? `---\n${text}` : text;
    foundAny = true;
  }
  if (!foundAny) throw nothingFoundFailure(options);
}

/** Formats a key's value as YAML or JSON. Values that aren't Kubernetes objects are shown with their etcd metadata. */
async function formatEntry(entry: KeyWithValue, { flags, context }: Options): Promise<string> {
  const format = flags.output === 'json' ? 'json' : 'yaml';
  try {
    return await formatStoredObject(entry, {
      title: decodeKeyAsUtf8(entry),
      rawCommand: () => advise`$ kubectl etcd get ${decodeKeyAsUtf8(entry)} -o raw`,
      format,
      flags,
      context,
    });
  } catch (error) {
    if (!(error instanceof Failure) || error.reason !== 'value-undecodable') throw error;
    return formatValue(keyToJsonOutput(entry, formatKeyValue(entry.value)), format);
  }
}

function describeTarget({ target, name, flags }: Options): string {
  if (flags.prefix === true) return `keys that start with ${JSON.stringify(target)}`;
  const namespace = flags.namespace ?? 'default';
  if (name !== undefined) return `${target} ${JSON.stringify(name)} in namespace ${namespace}`;
  const isObject = /^[^/]+\/[^/]+$/.test(target);
  return isObject ? `${target} in namespace ${namespace}` : `key ${JSON.stringify(target)}`;
}

function nothingFoundFailure(options: Options): Failure {
  return new Failure({
    reason: 'nothing-found',
    what: `etcd has no ${describeTarget(options)}`,
    next: advise`list the resources: $ kubectl etcd ls; print an object: $ kubectl etcd get RESOURCE NAME -n NAMESPACE`,
  });
}
