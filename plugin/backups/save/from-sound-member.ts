import { isMemberDamaged } from '../../../core/database/member-damaged.ts';
import { Failure } from '../../../core/failure.ts';
import { resolveSnapshotSourceNode } from '../../cluster/choose-member.ts';
import type { ClusterNodeInfo, ClusterConnection } from '../../connect/agent/reach.ts';
import type { CommandContext } from '../../connect/context.ts';

/**
 * Saves from the best member with an intact database, and warns about each damaged member. If the user named a member,
 * tries only that member.
 * @throws {Failure} `member-damaged` if no intact member is left; failures of `resolveSnapshotSourceNode` and `save`.
 */
export async function saveFromUndamagedMember<Saved>(
  {
    reach,
    from,
    withPki,
    context,
  }: {
    readonly reach: ClusterConnection;
    readonly from?: string | undefined;
    readonly withPki?: boolean | undefined;
    readonly context: Pick<CommandContext, 'terminal' | 'signal'>;
  },
  save: (node: ClusterNodeInfo) => Promise<Saved>,
): Promise<Saved> {
  const { terminal, signal } = context;
  const damaged = new Set<string>();
  for (let node = await resolveSnapshotSourceNode(reach, from, signal, damaged, withPki); ;)
    try {
      return await save(node);
    } catch (thrown) {
      if (from !== undefined || !isMemberDamaged(thrown)) throw thrown;
      damaged.add(node.name);
      const other = await resolveSnapshotSourceNode(reach, undefined, signal, damaged).catch((cause: unknown) => {
        throw cause instanceof Failure && cause.reason === 'no-member-answers' ? thrown : cause;
      });
      terminal.note(
        [
          `warning: the database of ${node.name} is damaged; saving from ${other.name} instead`,
          `  why   ${thrown.why ?? thrown.what}`,
          '  next  kubectl etcd doctor',
        ].join('\n'),
      );
      node = other;
    }
}
