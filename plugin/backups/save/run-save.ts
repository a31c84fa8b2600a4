import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { parseBackupEncodingFlags } from '../../../core/backup/flags/seal-flags.ts';
import { advise, exitCode, Failure, type ExitCode } from '../../../core/failure.ts';
import { once } from '../../../core/once.ts';
import { whyMemberOutsideCluster } from '../../cluster/choose-member.ts';
import { describeApiServerView } from '../../cluster/not-installed.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { glyphs } from '../../report/glyphs.ts';
import { formatNames, formatValue, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { formatDuration, formatSize, formatFileTimestamp } from '../../report/units.ts';
import type { SaveFlags } from './flags.ts';
import { saveSnapshotFromDataDir } from './from-disk.ts';
import { saveFromUndamagedMember } from './from-sound-member.ts';
import { warnAboutSnapshotSource } from './outside.ts';
import { saveSnapshotToStore } from './save-into-store.ts';
import { resolveSaveTarget, wrongUsageFailure, type SaveTarget } from './save-target.ts';
import { saveSnapshot, type SaveResult } from './save.ts';
import { warnIfSnapshotUnconfirmed } from './unconfirmed.ts';

/** `snapshot save`: chooses a member and a destination, saves, and prints the result. */
export async function runSave(
  options: CommandInput<SaveFlags> & {
    /** A store's name or URL, or a local path. */
    readonly to: string | undefined;
  },
): Promise<ExitCode> {
  const { to, flags, context } = options;
  const format = parseOutputFormat(flags.output, ['json', 'yaml', 'name']);
  const encoding = await parseBackupEncodingFlags(flags);
  const parts = { flags, context, open: once(async () => requireAgents(await options.open())) };
  const target = await resolveSaveTarget(to, { flags, encoding, parts });
  if (flags.allowDamaged === true && (target.kind === 'store' || flags.from === undefined))
    throw wrongUsageFailure(
      '--allow-damaged saves one member to a plain file',
      advise`$ kubectl etcd snapshot save --node NODE --allow-damaged FILE`,
    );
  if (flags.stopped === true && (target.kind === 'store' || flags.allowDamaged === true || flags.etcd !== undefined))
    throw wrongUsageFailure(
      "--stopped saves a member of the API server's etcd to a plain, sound file",
      advise`$ kubectl etcd snapshot save --stopped FILE`,
    );
  if (target.kind !== 'store') return await saveIntoFile({ target, parts, flags, format });
  // Agents save only the cluster's main etcd to stores.
  if (flags.etcd !== undefined && target.fileName === undefined)
    throw wrongUsageFailure(
      '--etcd saves to a file on this machine',
      advise`$ kubectl etcd snapshot save --etcd WHICH FILE`,
    );
  return await saveSnapshotToStore({ ...target, parts, flags, format });
}

/** Advises a flag instead of a whole command, which would lack the user's destination and encryption. */
function requireAgents(connection: ClusterConnection): ClusterConnection {
  const { apiServerView: view } = connection;
  if (view === undefined) return connection;
  const flag = view.whyNoPods === null ? '--temporary-pods' : '--ssh root@NODE';
  throw new Failure({
    reason: 'no-agents',
    what: 'there is no agent on any control-plane node',
    why: describeApiServerView(view).join('\n'),
    next: advise`to save without installing anything, add ${flag}\nor install the agents: $ kubectl etcd install`,
  });
}

async function saveIntoFile({
  target,
  parts,
  flags,
  format,
}: {
  readonly target: Exclude<SaveTarget, { kind: 'store' }>;
  readonly parts: CommandInput<ClusterAccessFlags>;
  readonly flags: SaveFlags;
  readonly format: 'table' | 'json' | 'yaml' | 'name';
}): Promise<ExitCode> {
  const { terminal, signal } = parts.context;
  const begunMs = performance.now();
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await parts.open();
  const file =
    target.kind === 'file'
      ? target.file
      : // A kubeconfig may name a cluster by its URL, with slashes.
        join(
          target.folder ?? '',
          `${connection.cluster.name.replaceAll('/', '-')}-${formatFileTimestamp(new Date())}.db`,
        );
  // Create the folder as a directory store would. Path errors are reported when the file is created.
  if (target.kind === 'folder' && target.folder !== undefined)
    await mkdir(target.folder, { mode: 0o700 }).catch(() => undefined);
  progress.wait('choosing a member');
  const { force: replace = false, allowDamaged = false } = flags;
  const saved =
    flags.stopped === true
      ? await saveSnapshotFromDataDir({ file, replace, node: flags.from }, { ...parts, progress })
      : await saveFromUndamagedMember({ connection, from: flags.from, context: parts.context }, (node) => {
          const outside = flags.from === undefined ? undefined : whyMemberOutsideCluster(connection, node, signal);
          return saveSnapshot({ connection, node, file, replace, allowDamaged, outside, progress, signal });
        });
  progress.end();

  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ file: saved.file, ...saved.manifest }, format));
  else if (format === 'name') terminal.print(formatNames('snapshot', [saved.file]));
  else terminal.print(sentence(saved, performance.now() - begunMs));
  warnAboutSnapshotSource(terminal, saved.manifest);
  if (flags.stopped !== true) warnIfSnapshotUnconfirmed(terminal, saved.manifest);
  return exitCode.done;
}

function sentence({ file, manifest }: Pick<SaveResult, 'file' | 'manifest'>, tookMs: number): string {
  const { sizeBytes, revision, sha256 } = manifest;
  return `Saved ${file}   ${formatSize(sizeBytes)}, revision ${revision}, sha256 ${sha256.slice(0, 6)}${glyphs.ellipsis}   ${formatDuration(tookMs)}\n`;
}
