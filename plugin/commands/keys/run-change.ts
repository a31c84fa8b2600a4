import { buffer } from 'node:stream/consumers';
import {
  wrongUsage,
  advise,
  exitCode,
  Failure,
  refusalFailure,
  type ExitCode,
  nothingTouched,
} from '../../../core/failure.ts';
import { defaultPrefix } from '../../../core/kubernetes/key-name.ts';
import { keyChangeReply, keyChangePath } from '../../../core/protocol/key-changes.ts';
import type { CommandInput } from '../../connect/context.ts';
import { resolveResourceName } from '../../keys/custom-resources.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8, type KeyWithValue } from '../../keys/reader.ts';
import { validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { Progress } from '../../report/progress.ts';
import { toSingleLine } from '../../report/text.ts';
import { formatSize } from '../../report/units.ts';
import type { ChangeFlags } from './flags.ts';
import { inspectChange } from './inspect-change.ts';
import { readValueFile, saveOldValue } from './old-value-file.ts';
import { resolveKey, objectFromArguments, type KeyArguments } from './resolve-key.ts';

type Options = CommandInput<ChangeFlags> & Pick<KeyArguments, 'what' | 'name'>;

/** `put`. @param options.value from the command line; without it the value comes from --file or standard input. */
export async function runPut(options: Options & { readonly value: string | undefined }): Promise<ExitCode> {
  checkArguments(options);
  return await change(options, await valueOf(options));
}

/** `del`. */
export async function runDelete(options: Options): Promise<ExitCode> {
  checkArguments(options);
  return await change(options, undefined);
}

/** Node replaces invalid UTF-8 in an argument with this character, so the original bytes are lost. */
const replacement = '\ufffd';

function checkArguments({ what, name, flags }: Options): void {
  validateConfirmationFlags(flags);
  if (what === '') throw wrongUsage('the key is empty', advise`list the keys: $ kubectl etcd ls /`);
  if (what.includes(replacement))
    throw wrongUsage('the key is not UTF-8 text', 'give its bytes in hexadecimal, with --hex');
  if (flags.hex === true && (name !== undefined || !/^([\da-f]{2})+$/i.test(what)))
    throw wrongUsage('with --hex, the key must be one word of hexadecimal bytes', 'for the key /a, write --hex 2f61');
  if (flags.lease !== undefined && !/^[\da-f]{1,16}$/i.test(flags.lease))
    throw wrongUsage(
      `${JSON.stringify(flags.lease)} is not a lease`,
      'give its ID in hexadecimal, as etcdctl prints it',
    );
}

async function valueOf({ value, flags, context }: Parameters<typeof runPut>[0]): Promise<Buffer> {
  const howToGive = 'give it once: as VALUE, with --file FILE, or on standard input';
  if (value !== undefined && flags.file !== undefined) throw wrongUsage('there are two values', howToGive);
  if (value?.includes(replacement) === true)
    throw wrongUsage('the value is not UTF-8 text', 'give it with --file FILE, or on standard input');
  if (value !== undefined) return Buffer.from(value);
  if (flags.file !== undefined) return await readValueFile(flags.file);
  if (context.terminal.input.isTTY === true) throw wrongUsage('there is no value', howToGive);
  const piped = await buffer(context.terminal.input);
  if (piped.length > 0) return piped;
  throw wrongUsage(
    'there is no value: standard input is empty',
    advise`to write an empty value on purpose: $ kubectl etcd put KEY ''`,
  );
}

/** Inspects the key, saves its stored bytes, and changes it only if nobody else has done so meanwhile. */
async function change(options: Options, given: Buffer | undefined): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const connection = await options.open();
  using reader = await LiveKeyReader.open({
    ...options,
    flags: {},
    open: () => Promise.resolve(connection),
    revision: undefined,
  });
  const { key, before } = await findKey(reader, options, given !== undefined);
  const title = toSingleLine(decodeKeyAsUtf8({ key }));
  const inspected = await inspectChange({ key, before, value: given, flags }, reader, signal);
  const { value, old, dangers, warnings, canSetLease } = inspected;
  if (dangers.length > 0 && flags.allowDangerous !== true)
    throw refusalFailure({
      reason: 'change-dangerous',
      what: `this could break the cluster: ${title}`,
      why: toSingleLine(dangers.join('; also, ')),
      next: advise`${nothingTouched}; use kubectl while the API server answers; if there is no other way, add --allow-dangerous`,
    });
  const { name: cluster } = connection.cluster;
  const keepsLease = value !== undefined && flags.lease === undefined;
  const oldLease = keepsLease ? undefined : (before?.lease ?? (value && '0'));
  const how = inspected.isEncryptedHere ? ", encrypted with the API server's key" : '';
  const lines = [
    value === undefined
      ? `Delete ${title} from ${cluster}`
      : `${before === undefined ? 'Create' : 'Replace'} ${title} in ${cluster}`,
    ...(before && old
      ? [`  current value: ${formatSize(old.value.length)}, written at revision ${before.modRevision}`]
      : []),
    ...(value === undefined ? [] : [`  new value:     ${formatSize(value.length)}${how}`]),
    ...(old === undefined ? [] : [`  so that you can undo this, the current value will be saved to ${old.file}`]),
    ...(oldLease === undefined || canSetLease ? [] : ['  warning: the agent is too old to restore the lease on undo']),
    ...[...warnings, ...dangers].map((warning) => `  warning: ${toSingleLine(warning)}`),
  ].join('\n');
  if (flags.dryRun === true) {
    terminal.print(`${lines}\n`);
    return exitCode.done;
  }
  terminal.note(lines);
  await confirmDestructiveAction(flags, { terminal, cluster, signal });
  const file = old && (await saveOldValue(old.file, old.value));
  const keyWords = await wordsFor(key, reader, flags.etcdPrefix);
  using _progress = new Progress(terminal, 'waiting for etcd');
  const json = {
    key,
    seenRevision: before?.modRevision ?? 0,
    value: value?.toString('base64'),
    keepsLease: before?.lease !== undefined,
    lease: flags.lease?.toLowerCase(),
  };
  const send = { method: 'POST', json } as const;
  const { revision } = await reader.session.get(keyChangePath, keyChangeReply, { timeoutMs: 15_000, signal, send });
  const undo = [
    ...(file === undefined ? ['del', ...keyWords] : ['put', ...keyWords, '--file', file]),
    ...(file === undefined || oldLease === undefined || !canSetLease ? [] : ['--lease', oldLease]),
    ...(flags.etcdPrefix === defaultPrefix ? [] : ['--etcd-prefix', flags.etcdPrefix]),
    ...(inspected.isUndoDangerous ? ['--allow-dangerous'] : []),
  ];
  terminal.printAdvice(
    advise`${value === undefined ? 'Deleted' : 'Wrote'} ${title} at revision ${revision}. To undo it: $ kubectl etcd ${undo}\n`,
  );
  return exitCode.done;
}

/** @throws {Failure} `nothing-found`: there is nothing to delete, or the user names an object that doesn't exist. */
async function findKey(
  reader: LiveKeyReader,
  options: Options,
  mayCreate: boolean,
): Promise<{ readonly key: string; readonly before: KeyWithValue | undefined }> {
  const { what, name, flags } = options;
  const key = flags.hex === true ? Buffer.from(what, 'hex').toString('latin1') : encodeKeyAsByteString(what);
  const before = flags.hex === true ? await reader.find([key]) : await resolveKey(reader, options);
  if (before !== undefined) return { key: before.key, before };
  if (
    mayCreate &&
    (flags.hex === true || (flags.namespace === undefined && !(await namesObject(what, reader, flags.etcdPrefix))))
  )
    return { key, before };
  throw new Failure({
    reason: 'nothing-found',
    what: `etcd has no ${what} ${name ?? ''}`.trim(),
    next: mayCreate
      ? `to create an object, give its whole key: ${flags.etcdPrefix}/RESOURCE/NAMESPACE/NAME`
      : advise`$ kubectl etcd ls`,
  });
}

/** `deploy/cart` names an object, while `foo` and `foo/bar` are keys. */
async function namesObject(what: string, reader: LiveKeyReader, etcdPrefix: string): Promise<boolean> {
  const object = objectFromArguments({ what, name: undefined, flags: { etcdPrefix } });
  return object !== undefined && (await resolveResourceName(reader, object.typed, etcdPrefix)) !== undefined;
}

/**
 * Returns command-line arguments that name exactly this key. Uses --hex if the text is ambiguous or wouldn't survive
 * being copied from a terminal.
 */
async function wordsFor(key: string, reader: LiveKeyReader, etcdPrefix: string): Promise<readonly string[]> {
  const text = decodeKeyAsUtf8({ key });
  const isPlain = !/^-|[\p{C}\p{Zl}\p{Zp}\ufffd]/u.test(text) && !(await namesObject(text, reader, etcdPrefix));
  return isPlain ? [text] : ['--hex', Buffer.from(key, 'latin1').toString('hex')];
}
