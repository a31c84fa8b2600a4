import { inLines } from '../../../core/base/errors/advice.ts';
import { isMemberDamaged } from '../../../core/data/database/member-damaged.ts';
import { advise, Failure, isOneOf, refusalFailure } from '../../../core/base/errors/failure.ts';
import { resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';
import { keepSnapshot, type PlannedFile } from '../kept/keep-file.ts';
import { saveSnapshot } from './save.ts';

/**
 * Saves from the best member that can be reached and has an intact database, and names each that it skips. If the
 * user named a member, tries only that member.
 * @throws {Failure} `member-damaged` if no intact member is left; failures of `resolveSnapshotSourceNode` and `save`.
 */
export async function saveFromUndamagedMember<Result>(
  {
    connection,
    from: requestedNode,
    withPki,
    context,
  }: {
    readonly connection: ClusterConnection;
    readonly from?: string | undefined;
    readonly withPki?: boolean | undefined;
    readonly context: Pick<CommandContext, 'terminal' | 'signal'>;
  },
  save: (node: ClusterNodeInfo) => Promise<Result>,
): Promise<Result> {
  const { terminal, signal } = context;
  const skippedNodes = new Set<string>();
  for (let node = await resolveSnapshotSourceNode(connection, requestedNode, signal, skippedNodes, withPki); ;) {
    try {
      return await save(node);
    } catch (error) {
      if (requestedNode !== undefined || !(error instanceof Failure)) throw error;
      // The member may have been paused or stopped since it was chosen.
      const isUnreachable = isOneOf(error.reason, 'agent-unreachable', 'etcd-silent');
      if (!isUnreachable && !isMemberDamaged(error)) throw error;
      skippedNodes.add(node.name);
      const problem = isUnreachable ? `cannot reach ${node.name}` : `the database of ${node.name} is damaged`;
      const fullConnection = (await connection.withAllNodes?.()) ?? connection;
      const nextNode = await resolveSnapshotSourceNode(
        fullConnection,
        undefined,
        signal,
        skippedNodes,
        withPki === true && isUnreachable,
      ).catch((cause: unknown) => {
        throw cause instanceof Failure && cause.reason === 'no-member-answers' ? error : cause;
      });
      terminal.note(
        inLines([
          `${problem}; saving from ${nextNode.name} instead`,
          `  why   ${error.why ?? error.what}`,
          advise`  next  $ kubectl etcd doctor`,
        ]),
      );
      node = nextNode;
    }
  }
}

/**
 * Saves a snapshot before keys are deleted.
 * @returns its path.
 * @throws {Failure} `snapshot-behind` unless it reaches `revision`.
 */
export async function saveSafetySnapshot(
  connection: ClusterConnection,
  planned: PlannedFile,
  revision: number,
  context: CommandContext,
): Promise<string> {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'saving a snapshot');
  const save = (file: string) =>
    saveFromUndamagedMember({ connection, from: undefined, context }, (node) =>
      saveSnapshot({ connection, node, file, replace: false, progress, signal }),
    );
  const { file, manifest } = await keepSnapshot(planned, save, context);
  if (manifest.revision < revision) {
    throw refusalFailure({
      reason: 'snapshot-behind',
      what: `the safety snapshot ${file} lacks some of the keys to be deleted`,
      next: advise`$ kubectl etcd doctor`,
    });
  }
  return file;
}
