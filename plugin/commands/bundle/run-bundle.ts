import { readBundle, type BundleFile } from '../../../core/backups/bundle/bundle.ts';
import { advise, asFailure, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { extractBundle } from '../../backups/extract-bundle.ts';
import { streamRecoveryBundle } from '../../backups/find-bundle.ts';
import type { CommandFlags, outputFlag } from '../../command-line/flags.ts';
import type { CommandInput } from '../../connect/context.ts';
import { formatNames, printResult, parseOutputFormat } from '../../report/output.ts';
import { renderTable, type Column } from '../../report/table.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatSize } from '../../report/units.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import type { bundleFlags } from './shared-flags.ts';

export type BundleFlags = CommandFlags<typeof bundleFlags & ReturnType<typeof outputFlag>>;

interface BundleInput extends CommandInput<BundleFlags> {
  /** A file or a name in a store: see `streamRecoveryBundle`. */
  readonly bundleRef: string;
}

interface BundleFileRow {
  readonly path: string;
  readonly sizeBytes: number;
  /** The file's permissions on its original node, in octal. */
  readonly mode: string;
}

/** `bundle show` */
export async function runBundleShow(input: BundleInput): Promise<ExitCode> {
  const { flags, context } = input;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const files: BundleFileRow[] = [];
  for await (const { path, mode, bytes } of readBundleFiles(input)) {
    files.push({ path, sizeBytes: bytes.length, mode: mode.toString(8).padStart(4, '0') });
  }
  if (format === 'json' || format === 'yaml') printResult(terminal, { files }, format);
  else if (format === 'name') {
    terminal.print(
      formatNames(
        'file',
        files.map(({ path }) => path),
      ),
    );
  } else {
    terminal.print(joinWithNewlines(renderTable(columns, files, terminal)));
  }
  return exitCode.done;
}

const columns: readonly Column<BundleFileRow>[] = [
  { header: 'FILE', cell: ({ path }) => path },
  { header: 'SIZE', cell: ({ sizeBytes }) => formatSize(sizeBytes) },
  { header: 'MODE', cell: ({ mode }) => mode },
];

/** `bundle extract` */
export async function runBundleExtract(input: BundleInput & { readonly directory: string }): Promise<ExitCode> {
  const { directory, flags, context } = input;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const writtenPaths = await extractBundle(readBundleFiles(input), directory);
  if (format === 'json' || format === 'yaml') printResult(terminal, { files: writtenPaths }, format);
  else if (format === 'name') terminal.print(formatNames('file', [...writtenPaths]));
  else {
    terminal.print(`Extracted ${writtenPaths.length} files into ${directory}\n`);
    terminal.note(advise`They contain the cluster's private keys. Once they are in place: $ rm -r ${directory}`);
  }
  return exitCode.done;
}

async function* readBundleFiles({
  bundleRef,
  flags,
  context,
  open,
}: BundleInput): AsyncGenerator<BundleFile, void, undefined> {
  const identities = await loadDecryptionKeys(flags.identity, context);
  const { signal } = context;
  try {
    const storeContext = { flags, context, open: once(open) };
    yield* readBundle(
      await streamRecoveryBundle(bundleRef, { store: flags.store, allowUnsigned: flags.allowUnsigned, storeContext }),
      { identities },
    );
  } catch (error) {
    signal.throwIfAborted();
    if (error instanceof Failure) throw error;
    throw asFailure(error, {
      reason: 'bundle-unreadable',
      what: `cannot read ${bundleRef}`,
      next: 'name a bundle, stored beside its snapshot: CLUSTER-TIME.pki.tar.zst.age',
    });
  }
}
