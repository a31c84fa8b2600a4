import { formatValue, jsonText, type OutputFormat } from './output.ts';
import { StreamingTable, type Column, type TableOptions } from './table.ts';
import { joinWithNewlines } from './text.ts';

/** Rows are formatted in batches of this size. */
const rowsPerBatch = 500;

/**
 * Streams a list that may have a million rows, in constant memory. The output matches `formatValue` or `renderTable`.
 */
export async function* streamFormattedRows<Row extends object>(
  rows: AsyncIterable<Row>,
  options: {
    readonly format: OutputFormat;
    /** Chooses the table's columns, given the first batch of rows. */
    readonly columns: (firstBatch: readonly Row[]) => readonly Column<Row>[];
    /** A row's text for `-o name`. */
    readonly name: (row: Row) => string;
    readonly terminal: TableOptions;
  },
): AsyncGenerator<string, void, undefined> {
  const { format, columns, name, terminal } = options;
  let table: StreamingTable<Row> | undefined;
  let separator = '[\n';
  for await (const batch of inBatches(rows)) {
    if (format === 'yaml') yield formatValue(batch, 'yaml');
    else if (format === 'name') yield batch.map((row) => `${name(row)}\n`).join('');
    else if (format === 'json') {
      yield separator + jsonText(batch, 2).slice('[\n'.length, -'\n]'.length);
      separator = ',\n';
    } else {
      table ??= new StreamingTable(columns(batch), terminal);
      yield joinWithNewlines(table.lines(batch));
    }
  }
  if (format === 'json') yield separator === '[\n' ? '[]\n' : '\n]\n';
}

async function* inBatches<Row>(rows: AsyncIterable<Row>): AsyncGenerator<Row[], void, undefined> {
  let batch: Row[] = [];
  for await (const row of rows) {
    batch.push(row);
    if (batch.length < rowsPerBatch) continue;
    yield batch;
    batch = [];
  }
  if (batch.length > 0) yield batch;
}
