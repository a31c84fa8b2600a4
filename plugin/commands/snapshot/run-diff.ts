import { lastSnapshotRevision, type LiveComparison } from '../../../core/data/compare/compare-snapshot.ts';
import { displayName, KeyDiffCounter } from '../../../core/data/compare/difference.ts';
import { catchFailure, exitCode, Failure, wrongUsage, type ExitCode } from '../../../core/base/errors/failure.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { openDatabase } from '../../../core/data/database/open-database.ts';
import { summarizeDatabase } from '../../../core/data/database/summary.ts';
import { parseEncryptedValueHeader } from '../../../core/data/kubernetes/encryption.ts';
import { isEventOrLease, parseObjectKey } from '../../../core/data/kubernetes/key-name.ts';
import { once } from '../../../core/base/async/once.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import { openMemberSession, resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import { changedKeys, KeyFilter, snapshotKeySource, type KeyChange } from '../../compare/changed-keys.ts';
import { dataLossLines, describeKeys } from '../../compare/data-loss-lines.ts';
import { compareSnapshotWithLiveEtcd } from '../../compare/data-loss.ts';
import { differenceTable } from '../../compare/difference-table.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { openSession } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { LiveKeyReader, warnIfReadMayBeStale } from '../../keys/live-keys.ts';
import { changesBetweenValues } from '../../objects/changed-fields.ts';
import { decryptedValue } from '../../objects/history/past-keys.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { StreamingTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { stdinArgument } from '../../snapshot-files/find-input.ts';
import { resolveLocalSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { resolveKeyIndexOptions, snapshotArguments } from '../../snapshot-source/read-flags.ts';
import { hasPathSeparator, withoutKindPrefix } from '../../stores/location.ts';
import { withAgeAsTime } from '../../stores/parse-moment.ts';
import type { DiffFlags } from './shared-flags.ts';

interface Diff extends CommandInput<DiffFlags> {
  readonly format: 'table' | 'wide' | 'json' | 'yaml';
  readonly filter: KeyFilter;
  readonly progress: Progress;
  /** Owns the snapshots and sessions. */
  readonly resources: AsyncDisposableStack;
  /** Whether anything has asked for the cluster so far. */
  readonly usesCluster: () => boolean;
}

type OpenSnapshot = Awaited<ReturnType<typeof openSnapshotToCompare>>;

/** `snapshot diff`: compares a snapshot with the running etcd, or with `otherRef`. */
export async function runDiff(
  input: CommandInput<DiffFlags> & { readonly snapshotRef: string; readonly otherRef: string | undefined },
): Promise<ExitCode> {
  const { flags, context, snapshotRef } = input;
  const otherRef = input.otherRef && withAgeAsTime(input.otherRef);
  const format = parseOutputFormat(flags.output, ['wide', 'json', 'yaml']);
  if (otherRef !== undefined && flags.from !== undefined) {
    throw wrongUsage('--node has no use with two snapshots', 'omit --node, or the second snapshot');
  }
  if (snapshotRef === stdinArgument && otherRef === stdinArgument) {
    throw wrongUsage('only one snapshot can come from standard input', 'name a file for the other one');
  }
  await using resources = new AsyncDisposableStack();
  using progress = new Progress(context.terminal, `reading ${snapshotRef}`);
  let usesCluster = false;
  const open = once(() => {
    usesCluster = true;
    return input.open();
  });
  const diff = {
    ...input,
    open,
    format,
    filter: new KeyFilter(flags),
    progress,
    resources,
    usesCluster: () => usesCluster,
  };
  // With two snapshots, --store applies only to names, so that a stored backup can be compared with a file.
  const storeOf = (ref: string) =>
    otherRef !== undefined && (ref === stdinArgument || hasPathSeparator(withoutKindPrefix(ref)))
      ? undefined
      : flags.store;
  const snapshot = await openSnapshotToCompare(snapshotRef, storeOf(snapshotRef), diff);
  await (otherRef === undefined
    ? compareWithCluster(snapshot, diff)
    : compareSnapshots(snapshot, await openSnapshotToCompare(otherRef, storeOf(otherRef), diff), diff));
  return exitCode.done;
}

async function openSnapshotToCompare(snapshotRef: string, store: string | undefined, diff: Diff) {
  const { context, progress, resources } = diff;
  const flags = omitUndefined({ ...diff.flags, store });
  progress.wait(`reading ${snapshotRef}`);
  const { file, title, hasStaleManifest, moment } = resources.use(
    await resolveLocalSnapshot(snapshotRef, { flags, storeContext: diff, progress }),
  );
  const source = resources.use(await openFile(file));
  const database = await openDatabase(source);
  const readOptions = {
    signal: context.signal,
    // Don't cache key names from encrypted snapshots.
    ...resolveKeyIndexOptions({ index: diff.flags.index && file === title }, context),
    onProgress: (doneBytes: number, totalBytes: number) => progress.bytes(doneBytes, totalBytes),
  };
  return {
    title,
    moment,
    source,
    revision: lastSnapshotRevision(await summarizeDatabase(database)),
    keys: snapshotKeySource(database, readOptions),
    compareOptions: { ...readOptions, title, snapshotFile: file, hasStaleManifest },
    arguments: snapshotArguments({ file: snapshotRef, flags }),
  };
}

async function compareWithCluster(snapshot: OpenSnapshot, diff: Diff): Promise<void> {
  const { flags, context, format, filter, progress } = diff;
  const { terminal, signal } = context;
  progress.wait('connecting to the cluster');
  const connection = await diff.open();
  progress.wait('choosing a member');
  const node = await resolveSnapshotSourceNode(connection, flags.from, signal);
  using session = await openSession(connection, node, signal);
  progress.wait(`reading ${snapshot.title}`);
  const comparison = await compareSnapshotWithLiveEtcd({
    ...snapshot.compareOptions,
    session,
    clusterUid: connection.cluster.uid,
    etcdPrefix: flags.etcdPrefix,
    includes: (key) => filter.includes(key),
    onLive: () => progress.wait(`comparing with etcd on ${node.name}`),
  });
  if (comparison.live === null) throw failureFromRecord(comparison.unreadable, undefined);
  filter.assertMatched(snapshot.arguments);
  if (format === 'wide') {
    // With consistency `s`, the reader leaves the warning about a stale member to us.
    const readerFlags = { from: node.name, consistency: 's' };
    using live = await LiveKeyReader.open({ ...diff, flags: readerFlags, revision: comparison.live.revision });
    const changes = changedKeys(live, snapshot.keys, { filter, shareHistory: comparison.setBack !== null });
    await printEveryChange(changes, { names: restoreChangeNames, getSession: () => Promise.resolve(session) }, diff);
    await snapshot.source.assertUnchanged();
  }
  progress.end();
  if (format === 'json' || format === 'yaml') printResult(terminal, { ...comparison, moment: snapshot.moment }, format);
  else if (format === 'table') terminal.print(joinWithNewlines(restoreLines(comparison, diff)));
  warnIfReadMayBeStale(comparison.live, terminal);
}

const restoreChangeNames = { deleted: 'lost', created: 'brought back', changed: 'set back' } as const;

function restoreLines(comparison: LiveComparison, { context }: Diff): string[] {
  const { lost, broughtBack, setBack } = comparison;
  const table = differenceTable({ lost, 'brought back': broughtBack, 'set back': setBack }, context.terminal);
  return [...dataLossLines(comparison), ...table];
}

async function compareSnapshots(from: OpenSnapshot, to: OpenSnapshot, diff: Diff): Promise<void> {
  const { flags, context, format, filter, progress, resources } = diff;
  const { terminal, signal } = context;
  terminal.note(`From ${from.title} (revision ${from.revision}) to ${to.title} (revision ${to.revision})`);
  progress.wait('comparing the snapshots');
  // Check the filter only after the last key, which is never reached if a pipe is closed early.
  const changes = (async function* () {
    yield* changedKeys(from.keys, to.keys, { filter, shareHistory: false });
    filter.assertMatched(to.arguments);
  })();
  const counters = {
    deleted: new KeyDiffCounter(flags),
    created: new KeyDiffCounter(flags),
    changed: new KeyDiffCounter(flags),
  };
  if (format === 'wide') {
    // Don't connect only to decrypt: that could start pods on a cluster that has nothing to do with the files.
    const getSession = once(async () => {
      if (!diff.usesCluster()) return undefined;
      const session = await catchFailure(
        diff.open().then((connection) => openMemberSession(connection, undefined, signal, true)),
      );
      return session instanceof Failure ? undefined : resources.use(session);
    });
    await printEveryChange(changes, { getSession }, diff);
  } else for await (const { kind, key } of changes) counters[kind].add(key);
  await Promise.all([from.source.assertUnchanged(), to.source.assertUnchanged()]);
  progress.end();
  const [deleted, created, changed] = [counters.deleted.finish(), counters.created.finish(), counters.changed.finish()];
  if (format === 'json' || format === 'yaml') {
    const sideOf = ({ title, revision, moment }: OpenSnapshot) => ({ file: title, revision, moment });
    printResult(terminal, { from: sideOf(from), to: sideOf(to), deleted, created, changed }, format);
  } else if (format === 'table') {
    terminal.print(
      joinWithNewlines([
        `Deleted:   ${describeKeys(deleted, 'wholeNamespaces')}`,
        `Created:   ${describeKeys(created, 'wholeNamespaces')}`,
        `Changed:   ${describeKeys(changed)}`,
        ...differenceTable({ deleted, created, changed }, terminal),
      ]),
    );
  }
}

type FieldRow = Readonly<Record<(typeof fieldColumns)[number], string>>;
const fieldColumns = ['change', 'resource', 'namespace', 'name', 'field'] as const;
const rowsPerBatch = 500;

/**
 * `-o wide`: prints one row for each object, or for each of its changed fields. Every row is complete, for grep.
 * @param options.getSession provides an agent to decrypt values that are encrypted at rest.
 */
async function printEveryChange(
  changes: AsyncIterable<KeyChange>,
  options: {
    readonly names?: Readonly<Record<KeyChange['kind'], string>>;
    readonly getSession: () => Promise<AgentSession | undefined>;
  },
  { flags, context: { terminal, signal }, progress }: Diff,
): Promise<void> {
  const table = new StreamingTable<FieldRow>(
    fieldColumns.map((header) => ({ header, cell: (row) => row[header] })),
    {},
  );
  const decrypt = async (key: string, value: Buffer) => {
    const session = parseEncryptedValueHeader(value) && (await options.getSession());
    return session === undefined ? value : await decryptedValue({ key, value: () => value }, session, signal);
  };
  let [shownCount, hiddenCount] = [0, 0];
  async function* lines() {
    const rows: FieldRow[] = [];
    const flush = () => {
      progress.end();
      return joinWithNewlines(table.lines(rows.splice(0)));
    };
    for await (const change of changes) {
      const { key, kind } = change;
      const parsedKey = parseObjectKey(key, flags.etcdPrefix);
      if (flags.kind === undefined && isEventOrLease(parsedKey)) {
        hiddenCount += 1;
        continue;
      }
      shownCount += 1;
      const fields =
        change.kind === 'changed'
          ? changesBetweenValues(
              await decrypt(key, change.oldValue),
              await decrypt(key, change.newValue),
              parsedKey?.resource,
            )
          : [''];
      const [resource = '', namespace = '', name = ''] = [
        parsedKey?.resource ?? '',
        parsedKey?.namespace ?? '',
        parsedKey?.name ?? key,
      ].map(displayName);
      const object = { change: options.names?.[kind] ?? kind, resource, namespace, name };
      for (const field of fields) rows.push({ ...object, field });
      if (rows.length >= rowsPerBatch) yield flush();
    }
    if (rows.length > 0) yield flush();
  }
  await terminal.printAll(lines());
  progress.end();
  if (hiddenCount > 0) {
    terminal.note(
      `Not shown: ${formatCount(hiddenCount, 'change')} to events and leases. To see those, add --kind events or --kind leases`,
    );
  } else if (shownCount === 0) terminal.note('No differences found.');
}
