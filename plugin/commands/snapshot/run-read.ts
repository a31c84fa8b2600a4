/** `snapshot objects`, `snapshot get` and `snapshot keys`: the snapshot counterparts of `ls` and `get`. */
import { exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { defaultPrefix } from '../../../core/data/kubernetes/key-name.ts';
import { findObject } from '../../keys/custom-resources.ts';
import { assertNotAllNamespaces, getObjects, listFormatOf } from '../../keys/get-objects.ts';
import { listKeys } from '../../keys/list-keys.ts';
import { listObjects } from '../../keys/list-objects.ts';
import { formatStoredObject } from '../../keys/print-object.ts';
import { SnapshotKeyReader } from '../../keys/snapshot-keys.ts';
import { parseOutputFormat } from '../../report/output.ts';
import type { SnapshotReadInput } from '../../snapshot-source/open-snapshot.ts';
import type { ReadFlags, KeysFlags, GetFlags } from './shared-flags.ts';

export async function runLs(
  options: SnapshotReadInput & { readonly resource: string | undefined; readonly flags: ReadFlags },
): Promise<ExitCode> {
  const { resource, flags, context } = options;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  await using reader = await SnapshotKeyReader.open(options);
  return await listObjects({ reader, resource, flags, format, withTimes: true, terminal: context.terminal });
}

export async function runKeys(
  options: SnapshotReadInput & { readonly prefix: string; readonly flags: KeysFlags },
): Promise<ExitCode> {
  const { prefix, flags, context } = options;
  const isJson = parseOutputFormat(flags.output, ['json']) === 'json';
  await using reader = await SnapshotKeyReader.open(options);
  return await listKeys({ reader, prefix, isJson, withValues: flags.values === true, terminal: context.terminal });
}

/** `snapshot get` of a resource without a name. */
export async function runGetAll(
  options: SnapshotReadInput & { readonly resource: string; readonly flags: GetFlags; readonly hasFormat: boolean },
): Promise<ExitCode> {
  const { resource, flags, context } = options;
  const format = listFormatOf(options);
  await using reader = await SnapshotKeyReader.open(options);
  return await getObjects({ reader, resource, flags, format, context });
}

export async function runGet(
  options: SnapshotReadInput & { readonly resource: string; readonly name: string; readonly flags: GetFlags },
): Promise<ExitCode> {
  const { resource, name, flags, context } = options;
  const { namespace, revision, etcdPrefix } = flags;
  const format = parseOutputFormat(flags.output, ['yaml', 'json', 'raw']);
  assertNotAllNamespaces(flags);
  await using reader = await SnapshotKeyReader.open(options);
  const entry = await findObject(reader, { alias: resource, name, namespace, prefix: etcdPrefix });
  if (entry === undefined) {
    throw new Failure({
      reason: 'nothing-found',
      what: `${reader.title} has no ${resource} ${JSON.stringify(name)} in namespace ${namespace ?? 'default'}`,
      next: reader.command('ls', [resource]),
    });
  }
  const args = [
    resource,
    name,
    ...(namespace === undefined ? [] : ['-n', namespace]),
    ...(revision === undefined ? [] : ['--revision', revision]),
    ...(etcdPrefix === defaultPrefix ? [] : ['--etcd-prefix', etcdPrefix]),
  ];
  const rawCommand = () => reader.command('get', [...args, '-o', 'raw']);
  context.terminal.print(
    format === 'raw'
      ? entry.value
      : await formatStoredObject(entry, {
          title: `${resource}/${name}`,
          rawCommand,
          flags,
          context,
          format: format === 'json' ? 'json' : 'yaml',
        }),
  );
  return exitCode.done;
}
