/** Chooses the revision to compact to. Pure. */
import { advise, wrongUsageFailure } from '../../../core/failure.ts';
import type { RevisionHistory } from '../../../core/protocol/maintenance.ts';

export interface CompactPlan {
  /** Older history is removed; this revision stays readable. */
  readonly revision: number;
  /**
   * Whether this removes more history than the API servers would, so that some of their clients must restart their
   * watches.
   */
  readonly isMore: boolean;
}

/**
 * @param wanted `latest`, a revision, or undefined for the API servers' next compaction.
 * @returns undefined if that history is already compacted.
 * @throws {Failure} exit code 2.
 */
export function planCompact(history: RevisionHistory, wanted: string | undefined): CompactPlan | undefined {
  const { oldestRevision, nextRevision } = history;
  const revision = wanted === undefined ? nextRevision : revisionOf(wanted, history);
  if (revision === undefined)
    throw wrongUsageFailure({
      reason: 'no-compaction-known',
      what: 'no API server has compacted this etcd yet, so there is no default for --revision',
      why: 'API servers start compacting within ten minutes. If none uses this etcd, decide how much history its clients need',
      next: advise`--revision latest removes all history; --revision N keeps everything since N (${history.revision} is the newest)`,
    });
  return revision <= oldestRevision ? undefined : { revision, isMore: revision > (nextRevision ?? 0) };
}

function revisionOf(wanted: string, { revision: newest }: RevisionHistory): number {
  if (wanted === 'latest') return newest;
  const revision = /^\d{1,15}$/.test(wanted) ? Number(wanted) : 0;
  if (revision >= 1 && revision <= newest) return revision;
  throw wrongUsageFailure({
    reason: 'unknown-revision',
    what: `--revision ${JSON.stringify(wanted)} is not a revision of this etcd`,
    next: `use a number from 1 to ${newest}, or latest`,
  });
}
