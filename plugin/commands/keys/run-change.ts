import { buffer } from 'node:stream/consumers';
import {
  wrongUsage,
  advise,
  exitCode,
  refusalFailure,
  type ExitCode,
  nothingTouched,
} from '../../../core/base/errors/failure.ts';
import { defaultPrefix } from '../../../core/data/kubernetes/key-name.ts';
import { keepOldValue, planKeptFile } from '../../backups/kept/keep-file.ts';
import type { CommandInput } from '../../connect/context.ts';
import { argumentsForKey, findKey, inspectChange, sendChange } from '../../keys/change/change-key.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { formatKey } from '../../keys/list-keys.ts';
import { validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { Progress } from '../../report/progress.ts';
import { toSingleLine } from '../../report/text.ts';
import { formatSize } from '../../report/units.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import type { ChangeFlags } from './flags.ts';
import { readValueFile } from '../../keys/change/old-value-file.ts';
import type { KeyArguments } from '../../keys/resolve-key.ts';

type Options = CommandInput<ChangeFlags> & Pick<KeyArguments, 'target' | 'name'>;

/**
 * `put`: writes one key.
 * @param options.value the value from the command line. If undefined, the value is read from --file or standard input.
 */
export async function runPut(options: Options & { readonly value: string | undefined }): Promise<ExitCode> {
  checkArguments(options);
  return await changeKey(options, await readNewValue(options));
}

/** `del`: deletes one key. */
export async function runDelete(options: Options): Promise<ExitCode> {
  checkArguments(options);
  return await changeKey(options, undefined);
}

/** Node replaces invalid UTF-8 in an argument with this character, so the original bytes are lost. */
const replacementCharacter = '\ufffd';

function checkArguments({ target, name, flags }: Options): void {
  validateConfirmationFlags(flags);
  if (target === '') throw wrongUsage('the key is empty', advise`list the keys: $ kubectl etcd ls /`);
  if (target.includes(replacementCharacter)) {
    throw wrongUsage('the key is not UTF-8 text', 'give its bytes in hexadecimal, with --hex');
  }
  if (flags.hex === true && (name !== undefined || !/^([\da-f]{2})+$/i.test(target))) {
    throw wrongUsage('with --hex, the key must be one word of hexadecimal bytes', 'for the key /a, write --hex 2f61');
  }
  if (flags.lease !== undefined && !/^[\da-f]{1,16}$/i.test(flags.lease)) {
    throw wrongUsage(
      `${JSON.stringify(flags.lease)} is not a lease`,
      'give its ID in hexadecimal, as etcdctl prints it',
    );
  }
}

async function readNewValue({ value, flags, context }: Parameters<typeof runPut>[0]): Promise<Buffer> {
  const valueAdvice = 'give it once: as VALUE, with --file FILE, or on standard input';
  if (value !== undefined && flags.file !== undefined) throw wrongUsage('there are two values', valueAdvice);
  if (value?.includes(replacementCharacter) === true) {
    throw wrongUsage('the value is not UTF-8 text', 'give it with --file FILE, or on standard input');
  }
  if (value !== undefined) return Buffer.from(value);
  if (flags.file !== undefined) {
    return await readValueFile(flags.file, await loadDecryptionKeys(flags.identity, context));
  }
  if (context.terminal.input.isTTY === true) throw wrongUsage('there is no value', valueAdvice);
  const stdinValue = await buffer(context.terminal.input);
  if (stdinValue.length > 0) return stdinValue;
  throw wrongUsage(
    'there is no value: standard input is empty',
    advise`to write an empty value on purpose: $ kubectl etcd put KEY ''`,
  );
}

/**
 * Inspects the key, saves its old value to a file, and changes the key unless another client has modified it meanwhile.
 */
async function changeKey(options: Options, newValue: Buffer | undefined): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  const connection = await options.open();
  using reader = await LiveKeyReader.open({
    ...options,
    flags: {},
    open: () => Promise.resolve(connection),
    revision: undefined,
  });
  const { key, currentEntry } = await findKey(reader, options, newValue !== undefined);
  const displayKey = formatKey({ key });
  const inspection = await inspectChange({ key, currentEntry, value: newValue, flags }, reader, signal);
  const { value, backup, dangers, warnings } = inspection;
  if (dangers.length > 0 && flags.allowDangerous !== true) {
    throw refusalFailure({
      reason: 'change-dangerous',
      what: `this could break the cluster: ${displayKey}`,
      why: toSingleLine(dangers.join('; also, ')),
      next: advise`${nothingTouched}; use kubectl while the API server answers; if there is no other way, add --allow-dangerous`,
    });
  }
  const { name: clusterName } = connection.cluster;
  const keptFile = backup && (await planKeptFile(connection.cluster, backup.file));
  const keepsLease = value !== undefined && flags.lease === undefined;
  const oldLease = keepsLease ? undefined : (currentEntry?.lease ?? (value && '0'));
  const encryptionNote = inspection.isEncryptedHere ? ", encrypted with the API server's key" : '';
  const planText = [
    value === undefined
      ? `Delete ${displayKey} from ${clusterName}`
      : `${currentEntry === undefined ? 'Create' : 'Replace'} ${displayKey} in ${clusterName}`,
    ...(currentEntry && backup
      ? [`  current value: ${formatSize(backup.value.length)}, written at revision ${currentEntry.modRevision}`]
      : []),
    ...(value === undefined ? [] : [`  new value:     ${formatSize(value.length)}${encryptionNote}`]),
    ...(keptFile === undefined
      ? []
      : [`  so that you can undo this, the current value will be saved to ${keptFile.path}`]),
    ...[...warnings, ...dangers].map((consequence) => `  note: ${toSingleLine(consequence)}`),
  ].join('\n');
  if (flags.dryRun === true) {
    terminal.print(`${planText}\n`);
    return exitCode.done;
  }
  terminal.note(planText);
  await confirmDestructiveAction(flags, { terminal, cluster: clusterName, signal });
  const oldValueFile = backup && keptFile && (await keepOldValue(keptFile, backup.value));
  const keyArguments = await argumentsForKey(key, reader, flags.etcdPrefix);
  using _progress = new Progress(terminal, 'waiting for etcd');
  const revision = await sendChange({ key, currentEntry, value, flags }, reader, signal);
  const undoArguments = [
    ...(oldValueFile === undefined ? ['del', ...keyArguments] : ['put', ...keyArguments, '--file', oldValueFile]),
    ...(oldValueFile === undefined || oldLease === undefined ? [] : ['--lease', oldLease]),
    ...(flags.etcdPrefix === defaultPrefix ? [] : ['--etcd-prefix', flags.etcdPrefix]),
    ...(inspection.isUndoDangerous ? ['--allow-dangerous'] : []),
  ];
  terminal.printAdvice(
    advise`${value === undefined ? 'Deleted' : 'Wrote'} ${displayKey} at revision ${revision}. To undo it: $ kubectl etcd ${undoArguments}\n`,
  );
  return exitCode.done;
}
