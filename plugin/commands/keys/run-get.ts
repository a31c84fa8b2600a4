import { wrongUsage, advise, asFailure, exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import type { CommandInput } from '../../connect/context.ts';
import { resolveResourceName } from '../../keys/custom-resources.ts';
import { assertNotAllNamespaces, getObjects, listFormatOf } from '../../keys/get-objects.ts';
import { assertNoNamespace, keyToJsonOutput, listKeys, formatKeyValue } from '../../keys/list-keys.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { formatStoredObject } from '../../keys/print-object.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8, type KeyWithValue } from '../../keys/reader.ts';
import { parseRevisionFlag } from '../../keys/revision-flag.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import type { LiveGetFlags } from './flags.ts';
import { resolveKey, candidateKeys, type KeyArguments } from './resolve-key.ts';

type Options = CommandInput<LiveGetFlags> & Pick<KeyArguments, 'what' | 'name'> & { readonly hasFormat: boolean };

/** `get`: prints an object of the running etcd as kubectl does, or a raw key's value. */
export async function runGet(options: Options): Promise<ExitCode> {
  const { flags, context, what, name } = options;
  const { terminal } = context;
  // A single word is a key if that key exists, and otherwise a resource to list.
  const mayBeList = name === undefined && !what.includes('/') && flags.prefix !== true;
  const format = parseOutputFormat(flags.output, ['yaml', 'json', 'raw', ...(mayBeList ? ['wide', 'name'] : [])]);
  if (flags.prefix === true) assertNoNamespace(what, flags.namespace);
  else if (!mayBeList) assertNotAllNamespaces(flags);
  const revision = parseRevisionFlag(flags.revision);
  if (flags.prefix === true && (name !== undefined || format === 'raw'))
    throw wrongUsage(
      `--prefix cannot be used with ${name === undefined ? '-o raw' : 'the name of an object'}`,
      advise`$ kubectl etcd get --help`,
    );
  const first = flags.prefix === true ? undefined : { keys: candidateKeys(options), values: true };
  using reader = await LiveKeyReader.open({ ...options, revision, first });
  if (flags.prefix === true && flags.keysOnly === true)
    return await listKeys({ reader, prefix: what, withValues: false, isJson: format === 'json', terminal });
  if (flags.prefix === true) {
    await terminal.printAll(documents(reader.keysWithValues([encodeKeyAsByteString(what)]), options));
    return exitCode.done;
  }
  const isList =
    flags.allNamespaces === true || flags.namespace !== undefined || format === 'wide' || format === 'name';
  const found = mayBeList && isList ? undefined : await resolveKey(reader, options);
  if (
    found === undefined &&
    mayBeList &&
    (isList || (await resolveResourceName(reader, what, flags.etcdPrefix)) !== undefined)
  )
    return await getObjects({ reader, resource: what, flags, format: listFormatOf(options), context });
  if (found === undefined) throw nothingFound(options);
  if (flags.keysOnly === true) terminal.print(`${decodeKeyAsUtf8(found)}\n`);
  else terminal.print(format === 'raw' ? found.value : await textOf(found, options));
  return exitCode.done;
}

async function* documents(
  keys: AsyncIterable<KeyWithValue>,
  options: Options,
): AsyncGenerator<string, void, undefined> {
  let isFound = false;
  for await (const key of keys) {
    const text = await textOf(key, options).catch((thrown: unknown) => {
      const { reason, why } = asFailure(thrown, { reason: 'agent-defect', what: '' });
      if (reason !== 'value-encrypted') throw thrown;
      return formatValue(
        keyToJsonOutput(key, `encrypted ${why ?? ''}`),
        options.flags.output === 'json' ? 'json' : 'yaml',
      );
    });
    yield isFound && options.flags.output !== 'json' ? `---\n${text}` : text;
    isFound = true;
  }
  if (!isFound) throw nothingFound(options);
}

/** Values that aren't Kubernetes objects are shown with their etcd metadata. */
async function textOf(key: KeyWithValue, { flags, context }: Options): Promise<string> {
  const format = flags.output === 'json' ? 'json' : 'yaml';
  try {
    return await formatStoredObject(key, {
      title: decodeKeyAsUtf8(key),
      asStored: advise`$ kubectl etcd get ${decodeKeyAsUtf8(key)} -o raw`,
      format,
      flags,
      context,
    });
  } catch (thrown) {
    if (!(thrown instanceof Failure) || thrown.reason !== 'value-undecodable') throw thrown;
    return formatValue(keyToJsonOutput(key, formatKeyValue(key.value)), format);
  }
}

function nothingFound({ what, name, flags }: Options): Failure {
  const namespace = flags.namespace ?? 'default';
  const isObject = name !== undefined || /^[^/]+\/[^/]+$/.test(what);
  return new Failure({
    reason: 'nothing-found',
    what:
      flags.prefix === true
        ? `etcd has no keys that start with ${JSON.stringify(what)}`
        : isObject
          ? `etcd has no ${what}${name === undefined ? '' : ` ${JSON.stringify(name)}`} in namespace ${namespace}`
          : `etcd has no key ${JSON.stringify(what)}`,
    next: advise`list the resources: $ kubectl etcd ls; print an object: $ kubectl etcd get RESOURCE NAME -n NAMESPACE`,
  });
}
