import { advise, formatFailureSummary, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import type { StoreFlags } from '../../backups/store/run-add.ts';
import { exitCodeFor, testFromNodes, testFromThisMachine, type StoreTestRow } from '../../backups/store/try-store.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable, type Cell } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatDuration } from '../../report/units.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import { findStore, type ResolvedStore } from '../../stores/store-connections.ts';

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
  for (const doubt of doubtsOf(rows)) terminal.doubt(doubt);
  if (format === 'json' || format === 'yaml') printResult(terminal, buildJsonOutput(resolvedStore, rows), format);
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

/** Lists test files that couldn't be deleted. That is no failure, because a store may be append-only on purpose. */
function leftoverFileNotes(rows: readonly StoreTestRow[]): string[] {
  const leftoverFiles = rows.flatMap(({ from, result }) =>
    result?.leftBehind ? [{ from, ...result.leftBehind }] : [],
  );
  const [firstLeftover] = leftoverFiles;
  if (firstLeftover === undefined) return [];
  return [
    `Deleting failed, so old backups cannot be removed either. That is expected if the store is append-only: ${firstLeftover.why}`,
    `These test files are still in the store: ${leftoverFiles.map(({ name, otherName, from }) => `${name}${otherName === undefined ? '' : ` and ${otherName}`} (from ${from})`).join(', ')}`,
  ];
}

function doubtsOf(rows: readonly StoreTestRow[]): string[] {
  return rows.flatMap(({ result }) => [
    ...(result?.whyNoCleanUp === undefined
      ? []
      : [`unfinished uploads cannot be listed, so schedules cannot delete old backups: ${result.whyNoCleanUp}`]),
    ...(result?.isTooSlowToTest === true
      ? ['a file of 16 MiB took more than 30 s, so large uploads are untested. Take a backup to test them']
      : []),
  ]);
}

function limitationNotes(rows: readonly StoreTestRow[]): string[] {
  const results = rows.flatMap(({ result }) => result ?? []);
  const notes: string[] = [];
  if (results.some(({ isVersioned }) => isVersioned === true)) {
    notes.push(
      'This bucket has versioning, so a deleted backup is only hidden behind a delete marker. Retention frees no space unless a lifecycle rule expires noncurrent versions',
    );
  }
  return notes;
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
  return joinWithNewlines(renderTable(columns, rows, { widthColumns: terminal.widthColumns, paint: terminal.paint }));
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
