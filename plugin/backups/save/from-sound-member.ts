import { inLines } from '../../../core/advice.ts';
import { isMemberDamaged } from '../../../core/database/member-damaged.ts';
import { advise, Failure, isOneOf } from '../../../core/failure.ts';
import { resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';

/**
 * Saves from the best member that can be reached and has an intact database, and warns about each that it skips. If the
 * user named a member, tries only that member.
 * @throws {Failure} `member-damaged` if no intact member is left; failures of `resolveSnapshotSourceNode` and `save`.
 */
export async function saveFromUndamagedMember<Saved>(
  {
    connection,
    from,
    withPki,
    context,
  }: {
    readonly connection: ClusterConnection;
    readonly from?: string | undefined;
    readonly withPki?: boolean | undefined;
    readonly context: Pick<CommandContext, 'terminal' | 'signal'>;
  },
  save: (node: ClusterNodeInfo) => Promise<Saved>,
): Promise<Saved> {
  const { terminal, signal } = context;
  const skipped = new Set<string>();
  for (let node = await resolveSnapshotSourceNode(connection, from, signal, skipped, withPki); ;)
    try {
      return await save(node);
    } catch (thrown) {
      if (from !== undefined || !(thrown instanceof Failure)) throw thrown;
      // The member may have been paused or stopped since it was chosen.
      const isUnreachable = isOneOf(thrown.reason, 'agent-unreachable', 'etcd-silent');
      if (!isUnreachable && !isMemberDamaged(thrown)) throw thrown;
      skipped.add(node.name);
      const trouble = isUnreachable ? `cannot reach ${node.name}` : `the database of ${node.name} is damaged`;
      const all = (await connection.withAllNodes?.()) ?? connection;
      const other = await resolveSnapshotSourceNode(
        all,
        undefined,
        signal,
        skipped,
        withPki === true && isUnreachable,
      ).catch((cause: unknown) => {
        throw cause instanceof Failure && cause.reason === 'no-member-answers' ? thrown : cause;
      });
      terminal.note(
        inLines([
          `warning: ${trouble}; saving from ${other.name} instead`,
          `  why   ${thrown.why ?? thrown.what}`,
          advise`  next  $ kubectl etcd doctor`,
        ]),
      );
      node = other;
    }
}
