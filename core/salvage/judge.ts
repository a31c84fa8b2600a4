/**
 * Classifies each key as exact, possibly stale, possibly deleted or lost. A key is exact only if there is no reason to
 * doubt it.
 */
import type { SalvageScanResult } from './evidence.ts';
import { hasLostNewestChanges } from './read-database.ts';
import { changeFlag } from './records.ts';
import type { WalReplayer } from './replay.ts';
import { countFieldByRecoveryStatus, type UncertainKey, type SalvageReport, type KeyRecoveryStatus } from './report.ts';
import type { WalInspection } from './inspect-log.ts';

interface Outcome {
  readonly remains: {
    readonly log: unknown;
    readonly snapshotIndex?: number | undefined;
    readonly doubt?: string | undefined;
  };
  readonly evidence: SalvageScanResult;
  readonly log: WalInspection;
  readonly replay: WalReplayer;
  /** The database is a snapshot whose checksum doesn't match. */
  readonly isAltered: boolean;
}

export interface SalvageAssessment {
  readonly report: SalvageReport;
  /** The keys that aren't exact, in no particular order. They are read on demand, because there may be millions. */
  readonly inexactKeys: () => Iterable<UncertainKey>;
}

export function assessSalvage(outcome: Outcome): SalvageAssessment {
  const { evidence, log, replay } = outcome;
  const { state } = replay;
  const { records } = state;
  for (const { compacted } of evidence.trees) state.compacted = Math.max(state.compacted, compacted);
  const doubt = doubtAboutAll(outcome);
  const counts = { exact: 0, possiblyStale: 0, possiblyDeleted: 0, lost: 0 };
  function* verdicts(): Generator<readonly [number, KeyRecoveryStatus]> {
    for (let key = 0; key < records.keyCount; key++) {
      const found = verdictOn(key, replay);
      if (found !== undefined) yield [key, found === 'exact' && doubt !== undefined ? 'possibly-stale' : found];
    }
  }
  function* inexactKeys(): Generator<UncertainKey> {
    for (const [key, verdict] of verdicts())
      if (verdict !== 'exact') yield { key: Buffer.from(records.nameOf(key), 'latin1').toString(), verdict };
  }
  for (const [, verdict] of verdicts()) counts[countFieldByRecoveryStatus[verdict]] += 1;
  const mayLackOthers = doubt !== undefined || !state.isWhole;
  const report: SalvageReport = {
    isExact: counts.possiblyStale + counts.possiblyDeleted + counts.lost === 0 && !mayLackOthers,
    revision: state.revision,
    raftIndex: Math.max(log.last, ...evidence.trees.map(({ index }) => index)),
    counts,
    mayLackOthers,
    findings: findingsOf(outcome),
    warnings: [
      ...(doubt === undefined ? [] : [`no key is certain, because ${doubt}`]),
      ...(replay.changesPermissions
        ? ["the log changes etcd's users or roles, and those changes were not replayed"]
        : []),
    ],
  };
  return { report, inexactKeys };
}

/** @returns undefined for a key that was deleted. */
function verdictOn(key: number, replay: WalReplayer): KeyRecoveryStatus | undefined {
  const { state } = replay;
  const change = state.live(key);
  if (change === undefined) return replay.isDoubted(key) ? 'lost' : undefined;
  if (change.flags & changeFlag.broken) return 'lost';
  if (change.flags & changeFlag.revived) return 'possibly-deleted';
  if (!state.isCurrent(change)) return change.trees === 0 ? 'possibly-deleted' : 'possibly-stale';
  return replay.isDoubted(key) || change.flags & changeFlag.suspect ? 'possibly-stale' : 'exact';
}

/** Why no key can be trusted, if any key may have changed without leaving a trace. Otherwise undefined. */
function doubtAboutAll({ remains, evidence, log, replay, isAltered }: Outcome): string | undefined {
  if (remains.doubt !== undefined) return remains.doubt;
  const { own } = evidence;
  const tree = own?.trees[0];
  const ahead = evidence.donors.find(({ use, revision }) => use === 'unproven' && revision > replay.state.revision);
  if (ahead !== undefined) return `${ahead.name} has later revisions, up to ${ahead.revision}`;
  if (remains.log === undefined) {
    if (own?.isLastCommit !== true || tree === undefined || hasLostNewestChanges(tree))
      return "the database's newest changes may be on a damaged page";
    return isAltered && tree.gaps.length === 0
      ? "the snapshot's checksum doesn't match, and no page shows where it was altered"
      : undefined;
  }
  const { snapshotIndex = 0 } = remains;
  if (log.last === 0) return 'there is no log that would show the last writes';
  if (replay.hasLostEntries) return 'log entries are missing, and no database has their result';
  if (replay.isContradicted) return 'the database lacks changes that the log has, so some of its pages are outdated';
  const reached = Math.max(log.reached, snapshotIndex, ...evidence.trees.map(({ index }) => index));
  // etcd acknowledges a write only once it is on disk, so a torn record is harmless, unless the disk lost other writes too.
  const isSound =
    log.end === 'sound' ||
    (log.end === 'torn' &&
      own?.isLastCommit === true &&
      (tree?.index ?? 0) >= snapshotIndex &&
      tree?.gaps.length === 0);
  return reached > log.last || !isSound ? 'the end of the log is missing' : undefined;
}

function findingsOf({ remains, evidence: { own, donors }, log, replay, isAltered }: Outcome): string[] {
  const tree = own?.trees[0];
  const pages = [...new Set(tree?.gaps.map(({ page }) => page))].sort((one, other) => one - other);
  const uses = {
    proven: 'was used',
    unproven: 'was used for guesses only: the log does not prove that it has the same history',
    'other-history': 'was ignored: it has another history',
  };
  const lines: readonly (string | false)[] = [
    own === undefined ? 'there is no database' : tree === undefined && 'the database has no readable root',
    tree !== undefined &&
      own?.badMetas === 0 &&
      !own.isLastCommit &&
      "the root of the database's last commit is damaged",
    (own?.badMetas ?? 0) > 0 && `damaged meta pages: ${own?.badMetas} of 2`,
    pages.length > 0 &&
      `damaged pages: ${pages.length} (${pages.slice(0, 8).join(', ')}${pages.length > 8 ? ', ...' : ''})`,
    isAltered && "the snapshot's checksum doesn't match, so some values may have been altered without a trace",
    tree !== undefined &&
      tree.index < (remains.snapshotIndex ?? 0) &&
      `the database is stale: it ends at log entry ${tree.index}`,
    log.last > 0 &&
      `the log has entries ${log.first} to ${log.last}${log.isFromCreation ? ', from the creation of the cluster' : ''}`,
    log.damagedPlaces > 0 && `damaged places in the log: ${log.damagedPlaces}`,
    replay.replayed > 0 && `log entries replayed beyond the database: ${replay.replayed}`,
    replay.repaired > 0 && `altered records corrected from the log: ${replay.repaired}`,
    ...donors.map(({ name, use }) => `${name} ${uses[use]}`),
  ];
  return lines.filter((line) => line !== false);
}
