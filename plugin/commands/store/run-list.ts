import { advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { redactStoreDefinition, type RedactedStoreDefinition } from '../../../core/backups/store/definition.ts';
import type { StoreFlags } from '../../backups/store/run-add.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge } from '../../report/units.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';

/** `store list`: prints every store definition, with secrets redacted. */
export async function runStoreList(options: CommandInput<StoreFlags>): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { stores, fallback } = await loadKnownStores(options);
  progress.end();
  if (fallback !== undefined) {
    terminal.note(`No agent answers (${fallback.why.what}); showing the stores from ${fallback.file}`);
  }
  const redactedStores = stores.map(redactStoreDefinition);
  if (format === 'json' || format === 'yaml') printResult(terminal, { stores: redactedStores }, format);
  else if (format === 'name') {
    terminal.print(
      formatNames(
        'store',
        redactedStores.map(({ name }) => name),
      ),
    );
  } else if (redactedStores.length === 0) terminal.note(advise`No stores defined: $ kubectl etcd store add NAME URL`);
  else terminal.print(formatStoreTable(redactedStores, format === 'wide', context));
  return exitCode.done;
}

function formatStoreTable(
  stores: readonly RedactedStoreDefinition[],
  isWide: boolean,
  { terminal }: CommandContext,
): string {
  const defaultColumns = [
    { header: 'name', cell: ({ name }: RedactedStoreDefinition) => name },
    { header: 'url', cell: ({ url }: RedactedStoreDefinition) => url, canShrink: true },
    { header: 'encrypted', cell: encryptedText },
    { header: 'credentials', cell: credentialsText, canShrink: true },
    { header: 'age', cell: ({ at }: RedactedStoreDefinition) => formatAge(Date.now() - Date.parse(at)) },
  ];
  const wideColumns = [
    { header: 'by', cell: ({ by }: RedactedStoreDefinition) => by },
    { header: 'version', cell: ({ version }: RedactedStoreDefinition) => String(version) },
    { header: 'endpoint', cell: ({ options }: RedactedStoreDefinition) => options.endpoint ?? '' },
    { header: 'encrypted to', cell: ({ encryptTo = [] }: RedactedStoreDefinition) => encryptTo.join(',') },
  ];
  const widthOptions = isWide ? {} : { widthColumns: terminal.widthColumns };
  return joinWithNewlines(
    renderTable(isWide ? [...defaultColumns, ...wideColumns] : defaultColumns, stores, {
      ...widthOptions,
      paint: terminal.paint,
    }),
  );
}

function encryptedText({ encryptTo = [] }: RedactedStoreDefinition): string {
  return encryptTo.length === 0 ? 'no' : 'yes';
}

function credentialsText({ credentials }: RedactedStoreDefinition): string {
  switch (credentials?.kind) {
    case undefined:
      return '';
    case 's3':
      return `key ${credentials.accessKeyId}${credentials.temporary ? ', temporary' : ''}`;
    case 'sftp':
      return credentials.by.join(', ');
    case 'azure':
      return credentials.by;
    case 'google':
      return credentials.account;
    case 'node-file':
      return `${credentials.path} on the nodes`;
  }
}
