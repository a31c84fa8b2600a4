/**
 * `snapshot status` and `snapshot restore` under the name of etcdutl or etcdctl. They read exactly the named file. We
 * would otherwise pick the newest backup in a folder, and apply the log beside a member's database.
 */
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { readStatus } from '../../../core/data/database/status.ts';
import { openFile } from '../../../core/base/files/source.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { EtcdctlFormat } from '../../report/etcdctl-format.ts';
import { dataDirFlags } from './restore/flags.ts';
import { runRestoreToDirectory } from './restore/run-restore.ts';
import { formatLikeEtcdutl } from './run-file-status.ts';

export async function printPlainStatus(
  file: string,
  format: EtcdctlFormat,
  { terminal, signal }: CommandContext,
): Promise<void> {
  await using source = await openFile(file);
  terminal.print(formatLikeEtcdutl(await readStatus(source, { signal }), format, true));
}

interface RestoreCall {
  readonly value: (flag: string) => string | undefined;
  readonly context: CommandContext;
}

export async function restorePlainFile(file: string, call: RestoreCall): Promise<void> {
  const { context } = call;
  const valueOf = (flag: string) => call.value(flag);
  const flags = {
    name: valueOf('name') ?? dataDirFlags['--name <name>'].default,
    initialCluster: valueOf('initial-cluster') ?? dataDirFlags['--initial-cluster <members>'].default,
    initialClusterToken: valueOf('initial-cluster-token') ?? dataDirFlags['--initial-cluster-token <token>'].default,
    initialAdvertisePeerUrls:
      valueOf('initial-advertise-peer-urls') ?? dataDirFlags['--initial-advertise-peer-urls <urls>'].default,
    skipHashCheck: valueOf('skip-hash-check') === 'true',
    markCompacted: valueOf('mark-compacted') === 'true',
    ...omitUndefined({
      dataDir: valueOf('data-dir') || undefined,
      walDir: valueOf('wal-dir'),
      bumpRevision: valueOf('bump-revision'),
    }),
  };
  const open = () => Promise.reject(new TypeError('a plain file needs no cluster'));
  await runRestoreToDirectory({ flags, context, open, snapshotRef: file, hasName: true, isStandIn: true });
}
