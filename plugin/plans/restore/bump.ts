import { refusal, wrongUsage } from '../../../core/failure.ts';
import type { SnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';
import type { ReadyNode } from './ready-node.ts';

/** Where nobody can say how far the cluster had come. */
const unknownBump = 1_000_000_000;
/** Above what the caches of informers can have seen, also of what was written since we looked. */
const margin = 1.2;
/** What may be written while somebody reads the plan. */
const leastBump = 1_000_000;

/** What is added to a revision so that it leads above `highest`, and above whatever else was seen where that is not known. */
export function bumpAbove(known: {
  readonly revision: number;
  readonly highest: number;
  readonly isUnknown: boolean;
}): number {
  const { revision, highest, isUnknown } = known;
  return Math.max(Math.ceil(highest * margin) - revision, leastBump) + (isUnknown ? unknownBump : 0);
}

/**
 * How much to add to the snapshot's revision, so that no cached revision returns with other content (etcd#16028). `auto` reaches 1.2 times the
 * highest known one. @throws {Failure} `wrong-usage`; `revision-bump-impossible`.
 */
export function chooseBump(
  flag: string,
  snapshot: Pick<SnapshotFacts, 'revision'>,
  nodes: readonly Pick<ReadyNode, 'name' | 'survey'>[],
): { readonly bump: number | undefined; readonly warnings: readonly string[] } {
  if (flag !== 'auto' && !/^\d{1,15}$/.test(flag))
    throw wrongUsage({
      reason: 'wrong-usage',
      what: `"${flag}" is not a valid revision bump`,
      next: '--bump-revision auto, a number, or 0 for none',
    });
  const stale =
    'watches and caches (controllers, kubelets, operators) may show deleted objects until they are restarted';
  if (Number(flag) === 0) return { bump: undefined, warnings: [`the revision is not bumped: ${stale}`] };
  const cannot = nodes.filter(({ survey }) => survey.tool?.canBump === false);
  if (cannot.length > 0) {
    const why = cannot
      .map(({ name, survey }) => `${name}: ${survey.tool?.program ?? ''} ${survey.tool?.version ?? ''}`)
      .join(', ');
    if (flag === 'auto') return { bump: undefined, warnings: [`${why} cannot bump the revision: ${stale}`] };
    throw refusal({
      reason: 'revision-bump-impossible',
      what: "etcd's own tools on these nodes cannot bump the revision",
      why,
      next: '--bump-revision 0 restores without it; it needs etcd 3.5.10 or 3.4.27',
    });
  }
  if (flag !== 'auto') return { bump: Number(flag), warnings: warnIfTooLow(Number(flag), snapshot, nodes) };
  const highest = Math.max(0, ...nodes.flatMap(({ survey }) => survey.status?.revision ?? []));
  // Members that are behind the snapshot have been made anew, and do not know how far the cluster had come.
  const least = highest < snapshot.revision ? unknownBump : leastBump;
  // One that is stopped may have been ahead of those that run; and an earlier restore has bumped the revision, perhaps by more than what is added now.
  const onDisk = Math.max(
    0,
    ...nodes.flatMap(({ survey }) => [
      ...(survey.raft === undefined ? [] : [survey.raft.revision]),
      // What was there when an operation began may have been ahead of all that is there now.
      ...(survey.snapshots ?? []).map(({ revision }) => revision),
      // How high earlier operations have raised it: their members may have lost their disks since.
      ...(survey.succeeded ?? []).map(({ revision = 0 }) => revision),
    ]),
  );
  const above = Math.ceil(Math.max(highest, onDisk) * margin);
  // Who was fenced has not seen by how much the restore has bumped that had left him out.
  const unseen = nodes.some(({ survey }) => survey.fencedBy !== undefined) ? unknownBump : 0;
  return { bump: Math.max(above - snapshot.revision, least) + unseen, warnings: [] };
}

/** A number is taken as it is; that it does not reach what the cluster has now is said. */
function warnIfTooLow(
  bump: number,
  { revision }: Pick<SnapshotFacts, 'revision'>,
  nodes: readonly Pick<ReadyNode, 'survey'>[],
): string[] {
  const highest = Math.max(
    0,
    ...nodes.flatMap(({ survey }) => [survey.status?.revision ?? 0, survey.raft?.revision ?? 0]),
  );
  if (revision + bump > highest) return [];
  return [
    `the restored revision, ${revision + bump}, is not above the current one, ${highest}: watches may mistake old objects for new ones`,
  ];
}
