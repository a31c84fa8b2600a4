import { storePath } from '../../../core/backup/paths.ts';
import { storeTestReply } from '../../../core/backup/store-messages.ts';
import { advise, asFailure, exitCode, Failure, formatFailureSummary, type ExitCode } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { openStore } from '../../../core/store/open-store.ts';
import { parseStoreUrl } from '../../../core/store/parse-store-url.ts';
import { testStore, type StoreTestResult } from '../../../core/store/try-store.ts';
import type { StoreFlags } from '../../backups/store/run-add.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Cell } from '../../report/table.ts';
import { formatDuration } from '../../report/units.ts';
import { parseStoreLocation } from '../../stores/place.ts';
import { findStore, type ResolvedStore } from '../../stores/store-connections.ts';

/** Allows for four round trips to a distant store. */
const triesWithinMs = 60_000;

interface Row {
  /** `this machine`, or the node. */
  readonly from: string;
  readonly tried: StoreTestResult | undefined;
  readonly failure: Failure | undefined;
  /** Why the test was skipped, for example because the directory exists only on the nodes. */
  readonly skipped: string | undefined;
}

/** `store test`: goes through the steps of a backup with a small file, from this machine and from every node. */
export async function runStoreTest(
  options: CommandInput<StoreFlags> & { readonly store: string | undefined },
): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const parts = { flags, context, open: once(options.open) };
  using progress = new Progress(terminal, 'connecting to the cluster');
  const found = await findStore(parseStoreLocation(options.store), parts);
  progress.wait(`trying ${found.title} from here and from every node`);
  const rows = (await Promise.all([fromThisMachine(found, context), fromNodes(found, parts)])).flat();
  progress.end();
  if (format === 'json' || format === 'yaml') terminal.print(formatValue(documentOf(found, rows), format));
  else terminal.print(table(rows, context));
  for (const [next, same] of Map.groupBy(rows, ({ failure }) => failure?.next))
    if (next !== undefined)
      terminal.note(advise`${same.map(({ from }) => from).join(', ')}: ${same[0]?.failure?.advice ?? next}`);
  for (const note of leftBehindNotes(rows)) terminal.note(note);
  return exitOf(rows);
}

/** Only a warning, because a store may be append-only on purpose. */
function leftBehindNotes(rows: readonly Row[]): string[] {
  const left = rows.flatMap(({ from, tried }) => (tried?.leftBehind ? [{ from, ...tried.leftBehind }] : []));
  const [first] = left;
  if (first === undefined) return [];
  return [
    `warning: deleting failed, so old backups cannot be removed either. That is expected if the store is append-only: ${first.why}`,
    `These test files are still in the store: ${left.map(({ name, from }) => `${name} (from ${from})`).join(', ')}`,
  ];
}

async function fromThisMachine({ openable }: ResolvedStore, { signal }: CommandContext): Promise<Row> {
  const from = 'this machine';
  const { kind } = parseStoreUrl(openable.url);
  const skipped =
    kind === 'node'
      ? 'it is a directory on the nodes'
      : openable.credentials?.kind === 'node-file'
        ? 'its credentials are on the nodes'
        : undefined;
  if (skipped !== undefined) return { from, tried: undefined, failure: undefined, skipped };
  try {
    const within = AbortSignal.any([signal, AbortSignal.timeout(triesWithinMs)]);
    const store = await openStore(openable, { signal: within, onNode: false });
    const tried = await testStore(store, within).finally(() => store.close());
    return { from, tried, failure: undefined, skipped };
  } catch (thrown) {
    signal.throwIfAborted();
    const failure = asFailure(thrown, { reason: 'store-failed', what: `${openable.url} does not work from here` });
    return { from, tried: undefined, failure, skipped };
  }
}

async function fromNodes(
  { openable, choice }: ResolvedStore,
  { context, open }: { readonly context: CommandContext; readonly open: () => Promise<ClusterConnection> },
): Promise<Row[]> {
  if (parseStoreUrl(openable.url).kind === 'file') return [];
  const { signal } = context;
  let connection: ClusterConnection;
  try {
    connection = await open();
  } catch (thrown) {
    signal.throwIfAborted();
    const failure = asFailure(thrown, { reason: 'no-agents', what: 'no node could be reached' });
    return [{ from: 'the nodes', tried: undefined, failure, skipped: undefined }];
  }
  const send = { method: 'POST', json: { store: choice } } as const;
  const request = { target: storePath.test, schema: storeTestReply, send, withinMs: triesWithinMs };
  return [...(await askEachAgent(connection, request, signal))].map(([from, answer]): Row => {
    if (answer instanceof Failure) return { from, tried: undefined, failure: answer, skipped: undefined };
    return { from, tried: answer, failure: undefined, skipped: undefined };
  });
}

function documentOf({ openable }: ResolvedStore, rows: readonly Row[]) {
  return {
    store: openable.url,
    tried: rows.map(({ from, tried, failure, skipped }) => ({
      from,
      works: tried !== undefined,
      writeMs: tried?.writeMs ?? null,
      readMs: tried?.readMs ?? null,
      refusesToReplace: tried?.refusesToReplace ?? null,
      leftBehind: tried?.leftBehind ?? null,
      skipped: skipped ?? null,
      problem: failure === undefined ? null : { reason: failure.reason, message: failure.message },
    })),
  };
}

function table(rows: readonly Row[], { terminal }: CommandContext): string {
  const columns = [
    { header: 'from', cell: ({ from }: Row) => from },
    { header: 'write', cell: ({ tried }: Row) => (tried === undefined ? '' : formatDuration(tried.writeMs)) },
    { header: 'read back', cell: ({ tried }: Row) => (tried === undefined ? '' : formatDuration(tried.readMs)) },
    { header: 'result', cell: resultCell, givesWay: true },
  ];
  return renderTable(columns, rows, { widthColumns: terminal.widthColumns, paint: terminal.paint })
    .map((line) => `${line}\n`)
    .join('');
}

function resultCell({ tried, failure, skipped }: Row): Cell {
  if (failure !== undefined) return { text: formatFailureSummary(failure), style: 'red' };
  if (tried === undefined) return `not tried: ${skipped ?? ''}`;
  const limits = [
    ...(tried.refusesToReplace ? [] : ['allows overwriting files']),
    ...(tried.leftBehind === undefined ? [] : ['cannot delete files']),
  ];
  return limits.length === 0 ? 'works' : `works, but ${limits.join(' and ')}`;
}

/** Only the nodes' results count, since they make the backups. A local directory is tested from this machine alone. */
function exitOf(rows: readonly Row[]): ExitCode {
  const nodes = rows.filter(({ from }) => from !== 'this machine');
  const counting = nodes.length === 0 ? rows : nodes;
  const failed = counting.filter(({ failure }) => failure !== undefined).length;
  if (failed === 0) return exitCode.done;
  return failed === counting.length ? exitCode.failed : exitCode.degraded;
}
