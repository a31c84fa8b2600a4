import {
  wrongUsage,
  advise,
  exitCode,
  Failure,
  messageOf,
  refusalFailure,
  type ExitCode,
  nothingTouched,
} from '../../../core/failure.ts';
import { formatSize } from '../../../core/files/format-size.ts';
import { readCreationTimeSeconds } from '../../../core/kubernetes/created-seconds.ts';
import { resourceKeyPrefixes, parseObjectKey } from '../../../core/kubernetes/key-name.ts';
import { rangeDeletionReply, deleteRangesPath } from '../../../core/protocol/key-changes.ts';
import { parseDurationFlag } from '../../../core/time-flag.ts';
import { saveFromUndamagedMember } from '../../backups/save/from-sound-member.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import { openCluster } from '../../command-line/open-cluster.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { matchingCustomResources, resolveResourceName } from '../../keys/custom-resources.ts';
import { LiveKeyReader } from '../../keys/live-keys.ts';
import { encodeKeyAsByteString, creationTimeText, decodeKeyAsUtf8, type ListedKey } from '../../keys/reader.ts';
import { runRepair } from '../../operation/run-repair.ts';
import { proposeDefrag } from '../../repairs/defrag/defrag.ts';
import { runCompact } from '../../repairs/defrag/run-compact.ts';
import { askLine, validateConfirmationFlags, confirmDestructiveAction } from '../../report/ask.ts';
import { formatCount } from '../../report/counted.ts';
import { Progress } from '../../report/progress.ts';
import { joinWithNewlines, toSingleLine, joinMessageLines } from '../../report/text.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import { predictDeletionCascade, emptyDeletionCascade, type DeletionCascade } from './cascade.ts';
import { keyChangeRisks, mayBeCriticalKey } from './dangers.ts';
import type { DeleteFlags } from './flags.ts';
import type { KeyArguments } from './resolve-key.ts';
import { SelectedKeys } from './selected-keys.ts';
import { OwnerLookup, isGarbageCollected } from './stored-owners.ts';

type Options = CommandInput<ClusterAccessFlags & DeleteFlags> & Pick<KeyArguments, 'what' | 'name'>;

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
      advise`  to get all back, which also undoes every later write: $ kubectl etcd restore ${file}`,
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
    wrongUsage(
      text,
      advise`to delete by prefix: $ kubectl etcd del PREFIX --prefix; to delete a resource's objects: $ kubectl etcd del RESOURCE --all -n NAMESPACE; use -A for all namespaces`,
    );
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
  if (resources.length > 1) throw wrongUsage(`${typed} exists in several API groups`, next);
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
    throw wrongUsage(
      toSingleLine(`${what} matches several resources: ${resources.join(', ')}`),
      advise`name their keys instead: $ kubectl etcd del PREFIX --prefix`,
    );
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
  const reopen = () => openCluster({ connect: 'operation', machines: connection.ssh?.nodes ?? [], flags, context });
  await runRepair(proposeDefrag, {}, { flags: agreed, context, open: reopen });
}

// Selects the keys for a bulk `del`, measures them, and splits them into batches.

type Found = ListedKey & { readonly value?: Buffer };

interface KeySelection {
  readonly prefixes: readonly string[];
  /** Only objects that were created before this time. */
  readonly beforeMs: number | undefined;
  readonly etcdPrefix: string;
}

interface SelectionTotals extends DeletionCascade {
  readonly keys: number;
  /** The total size, estimated from a sample if there are many keys. */
  readonly sizeBytes: number;
  /**
   * The highest revision among the selected keys. Keys written later were neither shown nor saved, so they are kept.
   */
  readonly revision: number;
  /** The number of keys that are kept because their age is unknown. */
  readonly ageless: number;
  /** The first few resources affected, since a prefix may cover more than the user expects. */
  readonly resources: readonly string[];
}

const mostNamed = 5;
const mostSamples = 400;
/** Limits the batch size, because etcd blocks other writes during a batch and reads the batch's values into memory. */
const batchKeys = 5_000;
const batchBytes = 16 * 1024 ** 2;

/**
 * The creation time, or NaN if unknown. Accepts only a real timestamp, since `Date.parse` finds dates in all sorts of
 * text.
 */
function createdMs({ value = Buffer.alloc(0) }: Found): number {
  const seconds = readCreationTimeSeconds(value, 0, value.length);
  if (seconds !== undefined) return 1000 * seconds;
  const created = creationTimeText(value);
  return /^\d{4}-\d\d-\d\dT/.test(created) ? Date.parse(created) : NaN;
}

/** Lists the keys once, and adds those to delete to `selected`. */
async function measureSelection(
  selection: KeySelection,
  reader: LiveKeyReader,
  selected: SelectedKeys,
): Promise<SelectionTotals> {
  const { prefixes, beforeMs, etcdPrefix } = selection;
  const sum = { keys: 0, revision: 0, ageless: 0 };
  const resources = new Set<string>();
  const dangers: string[] = [];
  /** The first two namespaces of the selected keys that may own objects; undefined for a cluster-scoped key. */
  const scopes = new Set<string | undefined>();
  /** Every `stride`th key. */
  let samples: ListedKey[] = [];
  let stride = 1;
  /** The prefix of the previous key, if that key was selected. Keys that we didn't list lie between prefixes. */
  let prefix: string | undefined;
  const listed: AsyncIterable<Iterable<Found>> =
    beforeMs === undefined ? reader.keyBatches(prefixes) : reader.timestampBatches(prefixes);
  for await (const batch of listed)
    for (const found of batch) {
      if (beforeMs !== undefined) {
        const atMs = createdMs(found);
        if (Number.isNaN(atMs)) sum.ageless += 1;
        if (!(atMs < beforeMs)) {
          prefix = undefined;
          continue;
        }
      }
      const isAdjacent = prefix !== undefined && found.key.startsWith(prefix);
      if (!isAdjacent) prefix = prefixes.find((each) => found.key.startsWith(each));
      selected.add(found.key, isAdjacent);
      if (selected.isFull) await selected.flush();
      if (sum.keys % stride === 0) samples.push({ key: found.key, createRevision: 0, modRevision: 0 });
      if (samples.length > mostSamples) [samples, stride] = [samples.filter((_, at) => at % 2 === 0), 2 * stride];
      sum.keys += 1;
      sum.revision = Math.max(sum.revision, found.modRevision);
      const key = decodeKeyAsUtf8(found);
      const name = parseObjectKey(key, etcdPrefix);
      if (resources.size < mostNamed) resources.add(name?.resource ?? 'other keys');
      if (name !== undefined && scopes.size < 2 && isGarbageCollected(name.resource)) scopes.add(name.namespace);
      if (dangers.length < mostNamed && mayBeCriticalKey(key, etcdPrefix))
        for (const why of await keyChangeRisks({ key, value: undefined, etcdPrefix }, reader))
          dangers.push(`${key}: ${why}`);
    }
  let sampledBytes = 0;
  for await (const { key, value } of reader.withValues(samples)) sampledBytes += key.length + value.length;
  const sizeBytes = Math.round((sampledBytes * sum.keys) / Math.max(1, samples.length));
  const removal = {
    keys: selected.all(),
    namespace: scopes.size === 1 ? [...scopes][0] : undefined,
    includes: (found: Found) =>
      prefixes.some((each) => found.key.startsWith(each)) && (beforeMs === undefined || createdMs(found) < beforeMs),
    wholePrefixes: beforeMs === undefined ? prefixes : [],
  };
  const cascade =
    scopes.size === 0
      ? emptyDeletionCascade
      : await predictDeletionCascade(removal, new OwnerLookup(reader, etcdPrefix));
  const { warnings } = cascade;
  return { ...sum, sizeBytes, resources: [...resources], dangers: [...dangers, ...cascade.dangers], warnings };
}

/** Yields ranges of adjacent keys. @param mostRanges the agent's limit for one batch. */
function batchSelectedKeyRanges(selected: SelectedKeys, { keys, sizeBytes }: SelectionTotals, mostRanges: number) {
  return selected.batches({ mostKeys: Math.min(batchKeys, Math.ceil((batchBytes * keys) / sizeBytes)), mostRanges });
}
