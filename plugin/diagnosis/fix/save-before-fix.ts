import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { keepSnapshot, planKeptFile } from '../../backups/kept/keep-file.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import { whyMemberOutsideCluster } from '../../cluster/choose-member.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';
import { formatSize } from '../../report/units.ts';

/**
 * Saves the safety snapshot of `doctor --fix` to the kept folder. Unlike `snapshot save`, it raises no doubt about a
 * member without a quorum: the snapshot isn't the command's answer.
 */
export async function saveBeforeFix(
  request: { readonly node: string; readonly file: string },
  { context, open }: Pick<CommandInput, 'context' | 'open'>,
): Promise<ExitCode> {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'saving a snapshot');
  const connection = await open();
  const node = getNodeByName(connection, request.node);
  const save = (file: string) => {
    const outside = whyMemberOutsideCluster(connection, node, signal);
    return saveSnapshot({ connection, node, file, replace: false, outside, progress, signal });
  };
  const { file, manifest } = await keepSnapshot(await planKeptFile(connection.cluster, request.file), save, context);
  progress.end();
  terminal.print(`Saved ${file}   ${formatSize(manifest.sizeBytes)}, revision ${manifest.revision}\n`);
  return exitCode.done;
}
