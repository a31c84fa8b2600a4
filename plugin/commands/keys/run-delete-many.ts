import {
  advise,
  exitCode,
  Failure,
  messageOf,
  refusalFailure,
  wrongUsageFailure,
  type ExitCode,
  nothingTouched,
} from '../../../core/failure.ts';
import { formatSize } from '../../../core/files/format-size.ts';
import { resourceKeyPrefixes } from '../../../core/kubernetes/key-name.ts';
import { rangeDeletionReply, deleteRangesPath } from '../../../core/protocol/key-changes.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { parseDurationFlag } from '../../../core/time-flag.ts';
import { saveFromUndamagedMember } from '../../backups/save/from-sound-member.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { connectWithoutApiServer } from '../../connect/without-api-server.ts';
import { matchingCustomResources, resolveResourceName } from '../../keys/custom-resources.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { encodeKeyAsByteString } from '../../keys/reader.ts';
import { runRepair } from '../../operation/run-repair.ts';
import { proposeDefrag } from '../../repairs/defrag/defrag.ts';
import { runCompact } from '../../repairs/defrag/run-compact.ts';
import { askLine, validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { formatCount } from '../../report/counted.ts';
import { Progress } from '../../report/progress.ts';
import { joinWithNewlines, toSingleLine, joinMessageLines } from '../../report/text.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import type { DeleteFlags } from './flags.ts';
import { batchSelectedKeyRanges, measureSelection, type SelectionTotals } from './many-keys.ts';
import { SelectedKeys } from './selected-keys.ts';

type Options = CommandInput<ClusterAccessFlags & DeleteFlags> & {
  readonly what: string;
  readonly name: string | undefined;
};

/** `del` of a prefix or a resource: measures, asks, saves a snapshot, deletes in batches, and offers to free the space. */
export async function runDeleteMany(options: Options): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal, signal } = context;
  checkArguments(options);
  const { olderThan, etcdPrefix } = flags;
  const beforeMs =
    olderThan === undefined ? undefined : Date.now() - 1000 * parseDurationFlag('--older-than', olderThan);
  const connection = await options.open();
  using reader = await LiveKeyReader.open({
    context,
    flags: {},
    open: () => Promise.resolve(connection),
    revision: undefined,
  });
  const selection = { prefixes: await prefixesOf(options, reader), beforeMs, etcdPrefix };
  await using selected = new SelectedKeys();
  const found = await measureSelection(selection, reader, selected);
  assertDeletable(found, options);
  const { name: cluster } = connection.cluster;
  const file = `${cluster.replaceAll('/', '-')}-before-del-${formatFileTimestamp(new Date())}.db`;
  const lines = joinWithNewlines([
    `Delete ${formatCount(found.keys, 'key')} (about ${formatSize(found.sizeBytes)}) from ${cluster}: ${describe(options)}`,
    ...(flags.prefix === true ? [`  resources affected include: ${toSingleLine(found.resources.join(', '))}`] : []),
    ...(found.ageless === 0 ? [] : [`  not deleted: ${formatCount(found.ageless, 'key')} whose age is unknown`]),
    `  a snapshot of the whole database will be saved first, to ${file}`,
    '  unlike kubectl delete, this does not run their finalizers',
    '  if a controller keeps creating these objects, stop it first',
    ...[...found.warnings, ...found.dangers].map((warning) => `  warning: ${toSingleLine(warning)}`),
  ]);
  if (flags.dryRun === true) {
    terminal.print(lines);
    return exitCode.done;
  }
  terminal.note(lines);
  await confirmDestructiveAction(flags, { terminal, cluster, signal });
  // Send an empty request first, so that an agent that is too old fails before the slow snapshot.
  const { mostRanges } = await send(reader, { ranges: [], revision: 0 });
  await save(connection, file, found, context);
  const deleted = await deleteAll(batchSelectedKeyRanges(selected, found, mostRanges), found, {
    reader,
    file,
    context,
  });
  terminal.printAdvice(
    joinMessageLines([
      `Deleted ${formatCount(deleted, 'key')}. The snapshot ${file} still has them.`,
      advise`  to get one back: $ kubectl etcd snapshot put-back RESOURCE/NAME -n NAMESPACE --snapshot ${file}`,
      `  to get all back: ${quotedCommand`kubectl etcd restore ${file}`} (this also undoes every later write)`,
    ]),
  );
  const left = found.keys - deleted;
  if (left > 0)
    terminal.note(`warning: ${left} keys were changed or deleted by others in the meantime; run this again`);
  await offerToReclaim(options, connection);
  return left > 0 ? exitCode.degraded : exitCode.done;
}

function checkArguments({ what, name, flags }: Options): void {
  validateConfirmationFlags(flags);
  const misuse = (text: string) =>
    wrongUsageFailure({
      reason: 'wrong-usage',
      what: text,
      next: advise`to delete by prefix: $ kubectl etcd del PREFIX --prefix; to delete a resource's objects: $ kubectl etcd del RESOURCE --all -n NAMESPACE; use -A for all namespaces`,
    });
  const hasNamespace = flags.namespace !== undefined;
  const isResource = flags.all === true || flags.allNamespaces === true;
  if (what === '' || flags.namespace === '') throw misuse('an argument is empty');
  if (name !== undefined || flags.hex === true) throw misuse('a name or --hex selects one key, not many');
  if (flags.prefix === true && (isResource || hasNamespace)) throw misuse('--prefix takes no --all, -n or -A');
  if (flags.prefix !== true && what.includes('/')) throw misuse(`${toSingleLine(what)} is not a resource`);
  if (hasNamespace && flags.allNamespaces === true) throw misuse('-n and -A contradict each other');
}

async function prefixesOf({ what, flags }: Options, reader: LiveKeyReader): Promise<readonly string[]> {
  if (flags.prefix === true) return [encodeKeyAsByteString(what)];
  const typed = (await resolveResourceName(reader, what, flags.etcdPrefix)) ?? (await groupless(what, flags, reader));
  if (typed !== what)
    assertOneGroup(what, await Array.fromAsync(matchingCustomResources(reader, what, flags.etcdPrefix)));
  const namespace = flags.allNamespaces === true ? undefined : (flags.namespace ?? 'default');
  return resourceKeyPrefixes({ typed, namespace, prefix: flags.etcdPrefix });
}

/** Works out a custom resource's group from its keys, for when its CRD has been deleted. */
async function groupless(plural: string, { etcdPrefix }: DeleteFlags, reader: LiveKeyReader): Promise<string> {
  const groups = new Set<string>();
  for await (const { key } of reader.keys([encodeKeyAsByteString(`${etcdPrefix}/`)])) {
    const [group = '', resource] = key.slice(etcdPrefix.length + 1).split('/', 2);
    if (resource === plural && group.includes('.')) groups.add(`${plural}.${group}`);
  }
  assertOneGroup(plural, [...groups]);
  return [...groups][0] ?? plural;
}

function assertOneGroup(typed: string, resources: readonly string[]): void {
  const next = `name one: ${resources.join(', ')}`;
  if (resources.length > 1)
    throw wrongUsageFailure({ reason: 'wrong-usage', what: `${typed} exists in several API groups`, next });
}

function describe({ what, flags: { prefix, allNamespaces, namespace = 'default', olderThan } }: Options): string {
  const namespaces = allNamespaces === true ? 'all namespaces' : `namespace ${namespace}`;
  const place = prefix === true ? `keys that begin with ${what}` : `${what} in ${namespaces}`;
  return toSingleLine(olderThan === undefined ? place : `${place}, older than ${olderThan}`);
}

function assertDeletable({ keys, ageless, dangers, resources }: SelectionTotals, options: Options): void {
  const { what, flags } = options;
  // The name that the user typed may match several resources, and we must not guess which one to delete.
  if (flags.prefix !== true && resources.length > 1)
    throw wrongUsageFailure({
      reason: 'wrong-usage',
      what: toSingleLine(`${what} matches several resources: ${resources.join(', ')}`),
      next: advise`name their keys instead: $ kubectl etcd del PREFIX --prefix`,
    });
  if (keys === 0)
    throw new Failure({
      reason: 'nothing-found',
      what: `there are no ${describe(options)}`,
      why: ageless === 0 ? undefined : `the age of ${ageless} keys is unknown`,
      next: advise`if the resource is cluster-scoped, add -A; to list the resources: $ kubectl etcd usage`,
    });
  if (dangers.length > 0 && flags.allowDangerous !== true)
    throw refusalFailure({
      reason: 'change-dangerous',
      what: `deleting these ${keys} keys could break the cluster`,
      why: toSingleLine(dangers.join('; ')),
      next: advise`${nothingTouched}; choose a namespace or a longer prefix; if there is no other way, add --allow-dangerous`,
    });
}

async function save(
  connection: ClusterConnection,
  file: string,
  { revision }: SelectionTotals,
  context: CommandContext,
): Promise<void> {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'saving a snapshot');
  const { manifest } = await saveFromUndamagedMember({ connection, from: undefined, context }, (node) =>
    saveSnapshot({ connection, node, file, replace: false, progress, signal }),
  );
  if (manifest.revision < revision)
    throw refusalFailure({
      reason: 'snapshot-behind',
      what: `the safety snapshot ${file} lacks some of the keys to be deleted`,
      next: advise`$ kubectl etcd doctor`,
    });
}

/** Sends one batch. Ctrl-C doesn't abort the request, so that the count of deleted keys stays accurate. */
async function send({ session }: LiveKeyReader, json: object) {
  const request = { timeoutMs: 120_000, signal: new AbortController().signal, send: { method: 'POST', json } } as const;
  return await session.get(deleteRangesPath, rangeDeletionReply, request);
}

async function deleteAll(
  batches: ReturnType<typeof batchSelectedKeyRanges>,
  found: SelectionTotals,
  {
    reader,
    file,
    context,
  }: { readonly reader: LiveKeyReader; readonly file: string; readonly context: CommandContext },
): Promise<number> {
  using progress = new Progress(context.terminal, 'deleting');
  let deleted = 0;
  try {
    for await (const ranges of batches) {
      context.signal.throwIfAborted();
      deleted += (await send(reader, { ranges, revision: found.revision })).deleted;
      progress.bytes(Math.round((found.sizeBytes * deleted) / found.keys), found.sizeBytes);
    }
    return deleted;
  } catch (thrown) {
    throw new Failure({
      reason: context.signal.aborted ? 'interrupted' : 'key-not-written',
      what: `stopped after deleting ${deleted} of ${found.keys} keys`,
      why: messageOf(thrown),
      next: advise`run the command again to delete the rest; keep ${file}, which has the old values of all the keys`,
      exit: context.signal.aborted ? exitCode.interrupted : exitCode.failed,
      cause: thrown,
    });
  }
}

/**
 * Offers to compact and defragment. Deleted keys take up space until compaction, and the file keeps its size until
 * defragmentation.
 */
async function offerToReclaim({ flags, context }: Options, connection: ClusterConnection): Promise<void> {
  const question = 'Compact, defragment and clear a NOSPACE alarm now? Each member pauses briefly. [y/N] ';
  const asked = flags.reclaim === true || flags.yes === true ? undefined : await askLine(question, context);
  if (flags.reclaim !== true && !/^y(es)?$/i.test(asked ?? '')) {
    context.terminal.note(
      advise`To free the space and clear a NOSPACE alarm: $ kubectl etcd compact --revision latest; $ kubectl etcd defrag`,
    );
    return;
  }
  const agreed = { yes: true, clusterName: connection.cluster.name };
  const open = () => Promise.resolve(connection);
  await runCompact({ flags: { ...agreed, revision: 'latest' }, context, open });
  // Defragmenting a member also pauses its API server.
  await runRepair(proposeDefrag, {}, { flags: agreed, context, open: () => connectWithoutApiServer(flags, context) });
}
