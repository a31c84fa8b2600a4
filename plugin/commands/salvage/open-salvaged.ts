import { openFile, type RandomAccess } from '../../../core/files/source.ts';
import { salvage } from '../../../core/salvage/salvage.ts';
import { Progress } from '../../report/progress.ts';
import { temporarySnapshot } from '../../snapshot-source/input/salvaged.ts';
import { openSnapshot, type SnapshotToRead } from '../../snapshot-source/open-snapshot.ts';
import { memberFolder, localRemains } from './find-remains.ts';
import { reportText } from './show-report.ts';

/** For `--salvage`: opens a temporary, salvaged copy of a snapshot, and shows the report on standard error. */
export async function openSalvaged(options: SnapshotToRead): Promise<RandomAccess> {
  const { file, context } = options;
  const { terminal, signal } = context;
  await using held = new AsyncDisposableStack();
  const isMember = options.flags.store === undefined && (await memberFolder(file)) !== undefined;
  const database = isMember ? undefined : held.use(await openSnapshot(options));
  using progress = new Progress(terminal, `salvaging ${file}`);
  const remains = isMember
    ? await localRemains(file, { held, progress, context })
    : { name: file, database, log: undefined };
  const salvaged = await salvage(remains, { signal });
  const source = held.use(await openFile(await temporarySnapshot(salvaged, held, { progress, signal })));
  progress.end();
  terminal.note(reportText(file, salvaged.report).trimEnd());
  const kept = held.move();
  return {
    name: file,
    sizeBytes: source.sizeBytes,
    read: (offset, lengthBytes, into) => source.read(offset, lengthBytes, into),
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  };
}
