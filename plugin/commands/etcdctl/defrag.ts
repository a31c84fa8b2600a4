import { catchFailure, exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import { etcdVersionHasBehavior } from '../../../core/base/versions/etcd-versions.ts';
import { defragmentNode } from '../../repairs/defrag/defrag-endpoint.ts';
import { formatGoDuration } from '../../report/etcdctl-format.ts';
import { renderEtcdctlFailure } from '../../report/failure.ts';
import { etcdVersionOf, type EtcdctlCall } from './call.ts';

/** etcdctl's `defrag`: defragments each endpoint in turn, but never pauses a member that the quorum needs. */
export async function defragment(call: EtcdctlCall): Promise<ExitCode> {
  const { terminal, signal } = call.context;
  const connection = await call.connect('all');
  let exit: ExitCode = exitCode.done;
  for (const { spelling, node = '', member, failure } of connection.endpoints) {
    const startedMs = performance.now();
    const outcome = failure ?? (await catchFailure(defragmentNode(node, connection, call.context)));
    signal.throwIfAborted();
    if (outcome instanceof Failure) {
      terminal.note(renderEtcdctlFailure(outcome, (text) => `Failed to defragment etcd member[${spelling}] (${text})`));
      exit = exitCode.failed;
      continue;
    }
    const took = `. took ${formatGoDuration(performance.now() - startedMs)}`;
    const showsDuration = etcdVersionHasBehavior(await etcdVersionOf(member), 'hasEtcdctl36Output');
    terminal.print(`Finished defragmenting etcd member[${spelling}]${showsDuration ? took : ''}\n`);
  }
  return exit;
}
