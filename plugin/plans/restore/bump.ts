import { refusal, wrongUsage } from '../../../core/failure.ts';
import type { SnapshotFacts } from '../../snapshot-source/snapshot-facts.ts';
import type { ReadyNode } from './ready-node.ts';

/** Used when the cluster's last revision is unknown. */
const unknownBump = 1_000_000_000;
/**
 * A safety factor, to stay above any revision that informer caches may have seen, including writes since the
 * inspection.
 */
const margin = 1.2;
/** Allows for writes while the user reads the plan. */
const leastBump = 1_000_000;
/** Converts a time into a revision: 10,000 per second since this date, which is more than any cluster sustains. */
const clock = { startMs: Date.UTC(2026, 0, 1), revisionsPerMs: 10 };

/** Caps the margin, because 20 % on every restore would eventually overflow the revision. */
function withMargin(highest: number): number {
  return Math.min(Math.ceil(highest * margin), highest + unknownBump);
}

/** The bump that takes `revision` safely above `highest`, with extra room if some revisions are unknown. */
export function bumpAbove(known: {
  readonly revision: number;
  readonly highest: number;
  readonly isUnknown: boolean;
}): number {
  const { revision, highest, isUnknown } = known;
  return Math.max(withMargin(highest) - revision, leastBump) + (isUnknown ? unknownBump : 0);
}

/**
 * Chooses how much to add to the snapshot's revision, so that no cached revision is reused for different content
 * (etcd#16028). `auto` reaches 1.2 times the highest known revision.
 * @throws {Failure} `wrong-usage`; `revision-bump-impossible`.
 */
export function chooseBump(
  flag: string,
  snapshot: Pick<SnapshotFacts, 'revision'>,
  nodes: readonly Pick<ReadyNode, 'name' | 'nodeState'>[],
  nowMs: number,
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
  const cannot = nodes.filter(({ nodeState }) => nodeState.tool?.canBump === false);
  if (cannot.length > 0) {
    const why = cannot
      .map(({ name, nodeState }) => `${name}: ${nodeState.tool?.program ?? ''} ${nodeState.tool?.version ?? ''}`)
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
  const highest = Math.max(0, ...nodes.flatMap(({ nodeState }) => nodeState.status?.revision ?? []));
  // If all members are behind the snapshot, they must have been recreated, so the cluster's last revision is unknown.
  const least = highest < snapshot.revision ? bumpByClock(snapshot.revision, nowMs) : leastBump;
  // A stopped member may be ahead of the running ones, and an earlier restore may have bumped by more than this one
  // would.
  const onDisk = Math.max(
    0,
    ...nodes.flatMap(({ nodeState }) => [
      ...(nodeState.raft === undefined ? [] : [nodeState.raft.revision]),
      // A safety snapshot may be ahead of all current data.
      ...(nodeState.snapshots ?? []).map(({ revision }) => revision),
      // Revisions reached by earlier operations, whose members may since have lost their disks.
      ...(nodeState.succeeded ?? []).map(({ revision = 0 }) => revision),
    ]),
  );
  const above = withMargin(Math.max(highest, onDisk));
  // A fenced node never saw the bump of the restore that left it out.
  const isFenced = nodes.some(({ nodeState }) => nodeState.fencedBy !== undefined);
  const bump = Math.max(above - snapshot.revision, least, isFenced ? bumpByClock(snapshot.revision, nowMs) : 0);
  return { bump: bump + (isFenced ? unknownBump : 0), warnings: [] };
}

/**
 * The bump for machines that know nothing of earlier restores. It goes by the clock, so that each such restore ends up
 * above the one before, whichever snapshots they use. Otherwise kubelets and kube-proxy would resume their watches at a
 * revision that means something else, and miss changes without any error.
 */
function bumpByClock(revision: number, nowMs: number): number {
  const reached = Math.floor(Math.max(0, nowMs - clock.startMs) * clock.revisionsPerMs);
  return reached > revision + leastBump ? reached - revision : reached + unknownBump;
}

/** An explicit bump is used as given, with a warning if it doesn't reach the cluster's current revision. */
function warnIfTooLow(
  bump: number,
  { revision }: Pick<SnapshotFacts, 'revision'>,
  nodes: readonly Pick<ReadyNode, 'nodeState'>[],
): string[] {
  const highest = Math.max(
    0,
    ...nodes.flatMap(({ nodeState }) => [nodeState.status?.revision ?? 0, nodeState.raft?.revision ?? 0]),
  );
  if (revision + bump > highest) return [];
  return [
    `the restored revision, ${revision + bump}, is not above the current one, ${highest}: watches may mistake old objects for new ones`,
  ];
}
