import { Failure } from '../../../core/base/errors/failure.ts';
import { saveSnapshot } from '../../backups/save/save.ts';
import { warnIfSnapshotUnconfirmed } from '../../backups/save/unconfirmed.ts';
import { Progress } from '../../report/progress.ts';
import type { EtcdctlCall } from './call.ts';

/** etcdctl's `snapshot save`: writes one file, which replaces an earlier one only after it has been verified. */
export async function save(call: EtcdctlCall): Promise<void> {
  const { terminal, signal } = call.context;
  const [file = ''] = call.operands;
  const endpoints = call.value('endpoints')?.split(',').filter(Boolean) ?? [];
  if (endpoints.length > 1) {
    const what = `snapshot must be requested to one selected node, not multiple [${endpoints.join(' ')}]`;
    throw new Failure({ reason: 'wrong-usage', what });
  }
  const connection = await call.connect();
  const [node] = connection.nodes;
  if (node === undefined) throw new TypeError('the connection has no member');
  using progress = new Progress(terminal, 'saving');
  const options = { connection, node, file, replace: true, supersedes: true, withoutManifest: true, progress, signal };
  const { manifest, summary } = await saveSnapshot(options);
  progress.end();
  warnIfSnapshotUnconfirmed(terminal, manifest);
  terminal.print(`Snapshot saved at ${file}\n`);
  if (summary.storageVersion !== undefined) terminal.print(`Server version ${summary.storageVersion}\n`);
}
