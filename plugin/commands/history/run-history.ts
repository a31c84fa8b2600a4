import { wrongUsage, advise, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { parseDurationFlag } from '../../../core/base/time/time-flag.ts';
import type { CommandInput } from '../../connect/context.ts';
import { encodeKeyAsByteString } from '../../keys/reader.ts';
import { missingForDeletions, missingForVersions } from '../../objects/history/missing-history.ts';
import { mayHoldUserData } from '../../objects/put-back-selection.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { parseObjectArguments } from '../../snapshot-source/read-flags.ts';
import type { HistoryFlags } from './flags.ts';
import { findObjectKeyInTimeline, keyPatternsForObject } from '../../objects/history/named-object.ts';
import { decryptedValue } from '../../objects/history/past-keys.ts';
import { HistorySearch } from '../../objects/history/search.ts';
import type { KeyHistoryTimeline, KeyVersion } from '../../objects/history/timeline.ts';
import {
  searchedSources,
  formatSearchedSources,
  describeDeletions,
  describeVersions,
  type DeletionRow,
  type VersionRow,
} from '../../objects/history/versions.ts';

type Options = CommandInput<HistoryFlags> & {
  readonly sinceMs: number;
  readonly format: 'table' | 'wide' | 'json' | 'yaml';
};

/** `history`: the versions of one object, or all deletions. */
export async function runHistory(
  input: CommandInput<HistoryFlags>,
  resource?: string,
  name?: string,
): Promise<ExitCode> {
  const { flags } = input;
  const format = parseOutputFormat(flags.output, ['wide', 'json', 'yaml']);
  const options = {
    ...input,
    open: once(input.open),
    format,
    sinceMs: Date.now() - parseDurationFlag('--since', flags.since) * 1000,
  };
  if ((resource === undefined) !== (flags.deleted === true)) {
    throw wrongUsage(
      'give either an object or --deleted',
      advise`name an object: $ kubectl etcd history deploy/cart -n shop; or list deleted objects: $ kubectl etcd history --deleted`,
    );
  }
  await (resource === undefined ? showDeletions(options) : showVersions(parseObjectArguments(resource, name), options));
  return exitCode.done;
}

async function showVersions({ resource, name }: { resource: string; name: string }, options: Options): Promise<void> {
  const { flags, context, sinceMs } = options;
  const identifier = { alias: resource, name, namespace: flags.namespace, prefix: flags.etcdPrefix };
  const findMissingHistory = (timeline: KeyHistoryTimeline) => missingForVersions(timeline, identifier, sinceMs);
  await using search = await HistorySearch.run(
    { patterns: keyPatternsForObject(identifier), sinceMs, findMissingHistory, isListing: true },
    options,
  );
  const key = findObjectKeyInTimeline(search.timeline, identifier);
  if (key === undefined) {
    throw new Failure({
      reason: 'nothing-found',
      what: `found no ${resource} ${JSON.stringify(name)} in namespace ${flags.namespace ?? 'default'}`,
      why: formatSearchedSources(search.timeline)
        .map((line) => `searched ${line}`)
        .join('\n'),
      next: advise`check the name and namespace: $ kubectl etcd history --deleted; to search further back than ${flags.since}, increase --since`,
    });
  }
  const readValue = (version: KeyVersion) => decryptedValue(version, search.session, context.signal);
  const versions = await describeVersions(search.timeline, key, sinceMs, readValue);
  const { widthColumns } = context.terminal;
  printHistory(
    { versions },
    formatVersionTable(versions, { showsStatus: flags.status === true, widthColumns }),
    search,
    options,
  );
}

async function showDeletions(options: Options): Promise<void> {
  const { flags, context, sinceMs } = options;
  const namespace = flags.namespace && encodeKeyAsByteString(flags.namespace);
  const namespacePattern = { prefix: `${flags.etcdPrefix}/namespaces/`, name: namespace };
  const patterns = (namespace === undefined ? [{}] : [{ namespace }, namespacePattern]).map((pattern) => ({
    ...pattern,
    deleted: true,
  }));
  const findMissingHistory = (timeline: KeyHistoryTimeline) => missingForDeletions(timeline, sinceMs);
  await using search = await HistorySearch.run({ patterns, sinceMs, findMissingHistory, isListing: true }, options);
  const readValue = (version: KeyVersion) => decryptedValue(version, search.session, context.signal);
  const deletions = await describeDeletions(search.timeline, sinceMs, flags.etcdPrefix, readValue);
  const lines =
    deletions.length === 0
      ? [`No deletions found in the last ${flags.since}`]
      : formatDeletionTable(deletions, {
          showsAll: options.format === 'wide',
          widthColumns: context.terminal.widthColumns,
        });
  printHistory({ deleted: deletions }, lines, search, options);
}

function printHistory(
  result: object,
  lines: readonly string[],
  { timeline, skipped }: HistorySearch,
  options: Options,
): void {
  const { format, context } = options;
  const { terminal } = context;
  const document = { ...result, sources: searchedSources(timeline), skipped };
  if (format !== 'table' && format !== 'wide') return printResult(terminal, document, format);
  terminal.print(joinWithNewlines(lines));
  terminal.note(['Searched:', ...formatSearchedSources(timeline)].join('\n  '));
}

interface DeletionTableOptions {
  readonly showsAll: boolean;
  readonly widthColumns?: number | undefined;
}

const deletionColumns: readonly Column<DeletionRow>[] = [
  { header: 'namespace', cell: (row) => row.namespace ?? '' },
  { header: 'owner', cell: ({ owner }) => owner ?? '' },
  { header: 'object', cell: ({ object }) => object },
  { header: 'deleted', cell: ({ when }) => when },
  { header: 'source', cell: ({ source }) => source, canDrop: true },
  { header: 'value', cell: ({ hasValue }) => (hasValue ? 'found' : 'lost') },
];

/** Resources that both controllers and users create. Their deletions are hidden only if the object had an owner. */
const workloadResources = new Set(['pods', 'jobs', 'replicasets']);

/**
 * Lists deleted namespaces first. Routine deletions of objects that Kubernetes manages are only counted, unless
 * `showsAll` is set.
 */
export function formatDeletionTable(
  deletions: readonly DeletionRow[],
  { showsAll, widthColumns }: DeletionTableOptions,
): string[] {
  const {
    namespaces = [],
    others = [],
    hidden = [],
  } = Object.groupBy(deletions, (row) => {
    if (resourceOf(row) === 'namespaces') return 'namespaces';
    return showsAll || !isRoutine(row) ? 'others' : 'hidden';
  });
  const shownRows = [...namespaces, ...others];
  const table = shownRows.length === 0 ? [] : renderTable(deletionColumns, shownRows, { widthColumns });
  if (hidden.length === 0) return table;
  const resources = [...new Set(hidden.map(resourceOf))].sort().join(', ');
  const note = `Not shown: ${formatCount(hidden.length, 'object')} that Kubernetes manages (${resources}). Add -o wide to see all.`;
  return table.length === 0 ? [note] : [...table, '', note];
}

function isRoutine(deletion: DeletionRow): boolean {
  const resource = resourceOf(deletion);
  return !mayHoldUserData({ resource }) && (deletion.owner !== null || !workloadResources.has(resource));
}

function resourceOf({ object }: DeletionRow): string {
  return object.slice(0, object.indexOf('/'));
}

/** One row per changed field. Only a version's first row has `version`, and shows its revision, time and author. */
type Row = { readonly version?: VersionRow; readonly what: string };

const versionColumns: Column<Row>[] = [
  { header: 'revision', cell: ({ version }) => (version ? `${version.isEstimate ? '~' : ''}${version.revision}` : '') },
  { header: 'when', cell: ({ version }) => version?.when ?? '' },
  { header: 'by', cell: ({ version }) => version?.manager ?? '' },
  { header: 'source', cell: ({ version }) => version?.source ?? '', canDrop: true },
  { header: 'what', cell: ({ what }) => what, canShrink: true },
];

/**
 * The table of an object's versions. Status changes are hidden by default, because controllers make them after every
 * edit.
 */
export function formatVersionTable(
  versions: readonly VersionRow[],
  { showsStatus, widthColumns }: { readonly showsStatus: boolean; readonly widthColumns: number | undefined },
): string[] {
  const rows = versions.flatMap((version): Row[] => {
    const changes = version.changes.filter((change) => showsStatus || !/^status[.:[]/.test(change));
    const [firstChange, ...otherChanges] = version.event === 'changed' ? changes : [version.event, ...changes];
    if (firstChange === undefined && !showsStatus) return [];
    return [
      { version, what: firstChange ?? 'only bookkeeping changed' },
      ...otherChanges.map((change) => ({ what: change })),
    ];
  });
  const hiddenCount = versions.length - rows.filter(({ version }) => version !== undefined).length;
  const countText = hiddenCount === 1 ? '1 version' : `${hiddenCount} versions`;
  return [
    ...(rows.length === 0 ? [] : renderTable(versionColumns, rows, { widthColumns })),
    ...(hiddenCount === 0 ? [] : [`${countText} changed only the status or bookkeeping; to see all: --status`]),
  ];
}
