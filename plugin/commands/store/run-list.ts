import { advise, exitCode, type ExitCode } from '../../../core/failure.ts';
import { redactStoreDefinition, type RedactedStoreDefinition } from '../../../core/store/definition.ts';
import type { StoreFlags } from '../../backups/store/run-add.ts';
import type { CommandContext, CommandInput } from '../../connect/context.ts';
import { formatNames, formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderTable } from '../../report/table.ts';
import { formatAge } from '../../report/units.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';

/** `store list`: prints every store definition, with secrets redacted. */
export async function runStoreList(options: CommandInput<StoreFlags>): Promise<ExitCode> {
  const { flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const { stores, without } = await loadKnownStores(options);
  progress.end();
  if (without !== undefined)
    terminal.note(`No agent answers (${without.why.what}); showing the stores from ${without.file}`);
  const shown = stores.map(redactStoreDefinition);
  if (format === 'json' || format === 'yaml') terminal.print(formatValue({ stores: shown }, format));
  else if (format === 'name')
    terminal.print(
      formatNames(
        'store',
        shown.map(({ name }) => name),
      ),
    );
  else if (shown.length === 0) terminal.note(advise`No stores defined: $ kubectl etcd store add NAME URL`);
  else terminal.print(table(shown, format === 'wide', context));
  return exitCode.done;
}

function table(stores: readonly RedactedStoreDefinition[], wide: boolean, { terminal }: CommandContext): string {
  const usual = [
    { header: 'name', cell: ({ name }: RedactedStoreDefinition) => name },
    { header: 'url', cell: ({ url }: RedactedStoreDefinition) => url, givesWay: true },
    { header: 'encrypted', cell: encryptedText },
    { header: 'credentials', cell: credentialsText, givesWay: true },
    { header: 'age', cell: ({ at }: RedactedStoreDefinition) => formatAge(Date.now() - Date.parse(at)) },
  ];
  const more = [
    { header: 'by', cell: ({ by }: RedactedStoreDefinition) => by },
    { header: 'version', cell: ({ version }: RedactedStoreDefinition) => String(version) },
    { header: 'endpoint', cell: ({ options }: RedactedStoreDefinition) => options.endpoint ?? '' },
    { header: 'encrypted to', cell: ({ encryptTo = [] }: RedactedStoreDefinition) => encryptTo.join(',') },
  ];
  const width = wide ? {} : { widthColumns: terminal.widthColumns };
  return renderTable(wide ? [...usual, ...more] : usual, stores, { ...width, paint: terminal.paint })
    .map((line) => `${line}\n`)
    .join('');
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
