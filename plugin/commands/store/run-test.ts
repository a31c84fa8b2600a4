import { Deadline } from '../../../core/time/deadline.ts';
import { storeApi } from '../../../core/endpoints/stores.ts';
import {
  advise,
  asFailure,
  exitCode,
  Failure,
  formatFailureSummary,
  type ExitCode,
} from '../../../core/errors/failure.ts';
import { once } from '../../../core/async/once.ts';
import { openStore } from '../../../core/store/open-store.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { testStore, type StoreTestResult } from '../../../core/store/test-store.ts';
import type { StoreFlags } from '../../backups/store/run-add.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Cell } from '../../report/table.ts';
import { formatDuration } from '../../report/units.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import { findStore, type ResolvedStore } from '../../stores/store-connections.ts';

/** Allows for some round trips to a distant store, besides the time that the large file gets. */
const testTimeoutMs = 90_000;

interface StoreTestRow {
  /** Where the test ran: `this machine`, or a node's name. */
  readonly from: string;
  readonly result: StoreTestResult | undefined;
  readonly failure: Failure | undefined;
  /** Why the test was skipped, for example because the directory exists only on the nodes. */
  readonly skipped: string | undefined;
}

/** `store test`: goes through the steps of a backup with test files, from this machine and from every node. */
export async function runStoreTest(
  options: CommandInput<StoreFlags> & { readonly store: string | undefined },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const storeContext = { flags, context, open: once(options.open) };
  using progress = new Progress(terminal, 'connecting to the cluster');
  const resolvedStore = await findStore(parseStoreLocation(options.store), storeContext);
  progress.wait(`trying ${resolvedStore.title} from here and from every node`);
  const rows = (
    await Promise.all([testFromThisMachine(resolvedStore, context), testFromNodes(resolvedStore, storeContext)])
  ).flat();
  progress.end();
  if (format === 'json' || format === 'yaml') terminal.print(formatValue(buildJsonOutput(resolvedStore, rows), format));
  else terminal.print(formatResultTable(rows, context));
  for (const [adviceText, affectedRows] of Map.groupBy(rows, ({ failure }) => failure?.next)) {
    if (adviceText !== undefined) {
      terminal.note(
        advise`${affectedRows.map(({ from }) => from).join(', ')}: ${affectedRows[0]?.failure?.advice ?? adviceText}`,
      );
    }
  }
  for (const note of [...leftoverFileNotes(rows), ...limitationNotes(rows)]) terminal.note(note);
  return exitCodeFor(rows);
}

/** Lists test files that couldn't be deleted. This is only a warning, because a store may be append-only on purpose. */
function leftoverFileNotes(rows: readonly StoreTestRow[]): string[] {
  const leftoverFiles = rows.flatMap(({ from, result }) =>
    result?.leftBehind ? [{ from, ...result.leftBehind }] : [],
  );
  const [firstLeftover] = leftoverFiles;
  if (firstLeftover === undefined) return [];
  return [
    `warning: deleting failed, so old backups cannot be removed either. That is expected if the store is append-only: ${firstLeftover.why}`,
    `These test files are still in the store: ${leftoverFiles.map(({ name, otherName, from }) => `${name}${otherName === undefined ? '' : ` and ${otherName}`} (from ${from})`).join(', ')}`,
  ];
}

function limitationNotes(rows: readonly StoreTestRow[]): string[] {
  const results = rows.flatMap(({ result }) => result ?? []);
  const [whyNoCleanUp] = results.flatMap((result) => result.whyNoCleanUp ?? []);
  const notes: string[] = [];
  if (whyNoCleanUp !== undefined) {
    notes.push(`warning: unfinished uploads cannot be listed, so schedules cannot delete old backups: ${whyNoCleanUp}`);
  }
  if (results.some(({ isTooSlowToTest }) => isTooSlowToTest === true)) {
    notes.push(
      'warning: a file of 16 MiB took more than 30 s, so large uploads are untested. Take a backup to test them',
    );
  }
  if (results.some(({ isVersioned }) => isVersioned === true)) {
    notes.push(
      'This bucket has versioning, so a deleted backup is only hidden behind a delete marker. Retention frees no space unless a lifecycle rule expires noncurrent versions',
    );
  }
  return notes;
}

function whyOnlyOnNodes({ url, credentials }: ResolvedStore['config']): string | undefined {
  if (parseStoreUrl(url).kind === 'node') return 'it is a directory on the nodes';
  return credentials?.kind === 'node-file' ? 'its credentials are on the nodes' : undefined;
}

async function testFromThisMachine({ config }: ResolvedStore, { signal }: CommandContext): Promise<StoreTestRow> {
  const testedFrom = 'this machine';
  const skipReason = whyOnlyOnNodes(config);
  if (skipReason !== undefined) return { from: testedFrom, result: undefined, failure: undefined, skipped: skipReason };
  try {
    using deadline = new Deadline(testTimeoutMs, signal);
    const store = await openStore(config, { signal: deadline.signal, onNode: false });
    const result = await testStore(store, deadline.signal).finally(() => store.close());
    return { from: testedFrom, result, failure: undefined, skipped: skipReason };
  } catch (error) {
    signal.throwIfAborted();
    const failure = asFailure(error, { reason: 'store-failed', what: `${config.url} does not work from here` });
    return { from: testedFrom, result: undefined, failure, skipped: skipReason };
  }
}

async function testFromNodes(
  { config, reference }: ResolvedStore,
  { context, open }: { readonly context: CommandContext; readonly open: () => Promise<ClusterConnection> },
): Promise<StoreTestRow[]> {
  if (parseStoreUrl(config.url).kind === 'file') return [];
  const { signal } = context;
  let connection: ClusterConnection;
  try {
    connection = await open();
  } catch (error) {
    signal.throwIfAborted();
    const failure = asFailure(error, { reason: 'no-agents', what: 'no node could be reached' });
    return [{ from: 'the nodes', result: undefined, failure, skipped: undefined }];
  }
  const request = { ...storeApi.test.request({ body: { store: reference } }), timeoutMs: testTimeoutMs };
  return [...(await askEachAgent(connection, request, signal))].map(([nodeName, reply]): StoreTestRow => {
    if (reply instanceof Failure) return { from: nodeName, result: undefined, failure: reply, skipped: undefined };
    return { from: nodeName, result: reply, failure: undefined, skipped: undefined };
  });
}

function buildJsonOutput({ config }: ResolvedStore, rows: readonly StoreTestRow[]) {
  return {
    store: config.url,
    tried: rows.map(({ from, result, failure, skipped }) => ({
      from,
      works: result !== undefined,
      writeMs: result?.writeMs ?? null,
      readMs: result?.readMs ?? null,
      refusesToReplace: result?.refusesToReplace ?? null,
      leftBehind: result?.leftBehind ?? null,
      cleanUpProblem: result?.whyNoCleanUp ?? null,
      tooSlowToTest: result?.isTooSlowToTest ?? false,
      versioned: result?.isVersioned ?? null,
      skipped: skipped ?? null,
      problem: failure === undefined ? null : { reason: failure.reason, message: failure.message },
    })),
  };
}

function formatResultTable(rows: readonly StoreTestRow[], { terminal }: CommandContext): string {
  const columns = [
    { header: 'from', cell: ({ from }: StoreTestRow) => from },
    {
      header: 'write',
      cell: ({ result }: StoreTestRow) => (result === undefined ? '' : formatDuration(result.writeMs)),
    },
    {
      header: 'read back',
      cell: ({ result }: StoreTestRow) => (result === undefined ? '' : formatDuration(result.readMs)),
    },
    { header: 'result', cell: resultCell, canShrink: true },
  ];
  return renderTable(columns, rows, { widthColumns: terminal.widthColumns, paint: terminal.paint })
    .map((line) => `${line}\n`)
    .join('');
}

function resultCell({ result, failure, skipped }: StoreTestRow): Cell {
  if (failure !== undefined) return { text: formatFailureSummary(failure), style: 'red' };
  if (result === undefined) return `not tried: ${skipped ?? ''}`;
  const limitations = [
    ...(result.refusesToReplace ? [] : ['allows overwriting files']),
    ...(result.leftBehind === undefined ? [] : ['cannot delete files']),
    ...(result.whyNoCleanUp === undefined ? [] : ['cannot clean up']),
    ...(result.isTooSlowToTest === true ? ['is too slow to test a large file'] : []),
  ];
  return limitations.length === 0 ? 'works' : `works, but ${limitations.join(' and ')}`;
}

/**
 * Bases the exit code on the nodes' results, because the nodes make the backups. For a local directory, which no node
 * tests, uses this machine's result.
 */
function exitCodeFor(rows: readonly StoreTestRow[]): ExitCode {
  const nodeRows = rows.filter(({ from }) => from !== 'this machine');
  const decisiveRows = nodeRows.length === 0 ? rows : nodeRows;
  const failedCount = decisiveRows.filter(({ failure }) => failure !== undefined).length;
  if (failedCount === 0) return exitCode.done;
  return failedCount === decisiveRows.length ? exitCode.failed : exitCode.degraded;
}
