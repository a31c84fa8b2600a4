/** Offers the backups that people made themselves, when no member has usable data. */
import { Failure } from '../../../core/failure.ts';
import { formatNodeFileUrl, type FoundBackup } from '../../../core/protocol/found-backups.ts';
import { reachableNodes, type Inspection } from '../../inspect/facts.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import type { Rule } from '../finding.ts';
import type { Remedy } from '../remedy.ts';
import { repairStep } from '../repair.ts';
import { diagnoseDownMember } from '../why-down.ts';
import { canRestartWithData } from '../why-stopped.ts';
import { salvageableRule } from './salvage.ts';

interface Backup extends FoundBackup {
  readonly node: string;
  /** `unnamed`: it has no kube-system namespace. `possibly`: the cluster's UID is unknown, so `restore` compares CAs. */
  readonly whose: 'ours' | 'possibly' | 'unnamed' | 'another';
}

/** A way back that uses a backup. */
interface Way {
  readonly backup: Backup;
  readonly remedy: Remedy;
}

const mostListed = 8;

/** Whether the data of every member that we can see is damaged or gone. Only then are the nodes searched. */
export function hasNoUsableData(inspection: Inspection): boolean {
  const nodes = reachableNodes(inspection).filter(({ details }) => details.noEtcd?.reason !== 'etcd-external');
  return (
    nodes.length > 0 &&
    nodes.every((node) => {
      const down = diagnoseDownMember(node, inspection);
      return down === undefined ? node.backups?.damage !== undefined : !canRestartWithData(down.ailment);
    })
  );
}

export const backupsFoundRule: Rule = (inspection) => {
  if (!hasNoUsableData(inspection)) return [];
  const backups = backupsIn(inspection);
  if (backups.length === 0) return [];
  const silent = silentNodes(inspection);
  const ways = waysBack(inspection, silent);
  const off = silent.length === 0 ? {} : { when: `only if ${silent.join(', ')} cannot be brought back` };
  const stopped = (inspection.foundBackups?.nodes ?? []).flatMap(({ node, stoppedAt }) =>
    stoppedAt === undefined ? [] : `the search on ${node} gave up at ${stoppedAt}, so there may be more`,
  );
  return {
    severity: ways.length === 0 ? 'info' : 'critical',
    rule: 'backups-found',
    what:
      ways.length === 0
        ? 'there are backups on the nodes, but they are damaged or from another cluster'
        : 'no member that was reached has sound data, but there are backups on the nodes',
    where: [...new Set(backups.map(({ node }) => node))],
    evidence: [...backups.slice(0, mostListed).map((backup) => describe(backup, inspection.nowMs)), ...stopped],
    commands: ways.map(({ remedy }) => ({ ...off, ...repairStep(remedy) })),
  };
};

/** Whether `backups-found` has a command to offer. */
export function canSuggestBackupRestore(inspection: Inspection): boolean {
  return hasNoUsableData(inspection) && waysBack(inspection, []).length > 0;
}

/**
 * The ways that `--fix` may take. It leaves a backup to the user if it could be forged, is of unknown origin, or may be
 * from a history that someone abandoned.
 */
export function remediesFromBackups(inspection: Inspection, dead: readonly string[]): Remedy[] {
  const isServing = reachableNodes(inspection).some(({ details }) => details.member !== undefined);
  if (isServing || silentNodes(inspection).some((node) => !dead.includes(node))) return [];

  const ways = waysBack(inspection, dead).filter(
    ({ backup }) => !backup.isOpenToOthers && backup.whose !== 'unnamed' && !mayBeAbandoned(backup, inspection),
  );
  return ways.map(({ remedy }) => remedy);
}

/** After a restore by hand, the directory that was set aside can have a higher revision than later backups. */
function mayBeAbandoned(backup: Backup, inspection: Inspection): boolean {
  const isLaterButLower = (other: Backup) =>
    other.whose === backup.whose &&
    other.verdict.state === 'intact' &&
    Date.parse(other.modifiedAt) > Date.parse(backup.modifiedAt) &&
    revisionOf(other) < revisionOf(backup);
  return backup.kind === 'data-directory' && backupsIn(inspection).some(isLaterButLower);
}

function silentNodes({ nodes }: Inspection): string[] {
  return nodes.filter(({ details }) => details instanceof Failure).map(({ name }) => name);
}

/** Newest first. */
function backupsIn({ foundBackups }: Inspection): Backup[] {
  const { nodes = [], clusterUids = [] } = foundBackups ?? {};
  const whose = ({ verdict }: FoundBackup): Backup['whose'] => {
    const uid = verdict.state === 'unverified' ? undefined : verdict.clusterUid;
    if (uid === undefined) return 'unnamed';
    return clusterUids.length === 0 ? 'possibly' : clusterUids.includes(uid) ? 'ours' : 'another';
  };
  return nodes
    .flatMap(({ node, backups }) => backups.map((backup) => ({ ...backup, node, whose: whose(backup) })))
    .toSorted((one, other) => Date.parse(other.modifiedAt) - Date.parse(one.modifiedAt));
}

/** The ways back, with the one that keeps the most first. */
function waysBack(inspection: Inspection, dead: readonly string[]): Way[] {
  const backups = backupsIn(inspection).filter(({ whose }) => whose !== 'another');
  const best = bestOf(backups);
  // A cron job's file that is newer, but damaged, is usually just cut short. A data directory also has its log.
  const newer = backups.slice(0, best === undefined ? undefined : backups.indexOf(best));
  const damaged = newer.find(({ kind, verdict }) => kind === 'data-directory' && verdict.state === 'damaged');
  const unverified = newer.find(({ verdict }) => verdict.state === 'unverified');
  const canSalvage = [salvageableRule(inspection)].flat().length > 0;
  const way = (backup: Backup | undefined, remedy: (url: string, since: string) => Remedy): Way[] => {
    if (backup === undefined) return [];
    const since = `everything written after ${backup.modifiedAt.slice(0, 19)}Z`;
    return [{ backup, remedy: remedy(formatNodeFileUrl(backup.node, backup.path), since) }];
  };
  // Remedies without a revision keep their order, so a salvage of the member's own, newer files comes first.
  const salvageFirst = canSalvage && best !== undefined && mayHaveLaterWrites(inspection, revisionOf(best));
  const kept = best === undefined || salvageFirst || damaged !== undefined ? {} : { keepsRevision: revisionOf(best) };
  return [
    ...way(canSalvage ? best : undefined, (url) => ({ kind: 'salvage', exact: true, fillFrom: url, dead })),
    ...way(damaged, (url, since) => ({
      kind: 'salvage',
      source: url,
      dead,
      loses: `the objects that its report lists as uncertain or lost, and ${since}`,
    })),
    ...way(unverified, (url, loses) => ({ kind: 'restore', snapshot: url, dead, loses })),
    ...way(best, (url, loses) => ({ kind: 'restore', snapshot: url, dead, loses, ...kept })),
  ];
}

/** Whether a member's damaged files may hold writes after this revision. They may be just a bad copy of a backup. */
function mayHaveLaterWrites(inspection: Inspection, revision: number): boolean {
  return reachableNodes(inspection).some(
    ({ state }) => state?.remains?.log !== undefined || (state?.remains?.database?.revision ?? 0) > revision,
  );
}

/**
 * The intact backup with the highest revision, since copying a file resets its time. Revisions of different clusters
 * can't be compared, so the newest file decides the cluster.
 */
function bestOf(backups: readonly Backup[]): Backup | undefined {
  const intact = backups.filter(({ verdict }) => verdict.state === 'intact');
  const uidOf = ({ verdict }: Backup) => (verdict.state === 'intact' ? verdict.clusterUid : undefined);
  const named = intact.filter(({ whose }) => whose !== 'unnamed');
  const leader = named.find(({ isOpenToOthers }) => !isOpenToOthers) ?? named[0] ?? intact[0];
  return intact
    .filter((each) => leader !== undefined && uidOf(each) === uidOf(leader))
    .toSorted(
      (one, other) => revisionOf(other) - revisionOf(one) || Number(one.isOpenToOthers) - Number(other.isOpenToOthers),
    )[0];
}

function revisionOf({ verdict }: Backup): number {
  return verdict.state === 'intact' ? verdict.revision : 0;
}

function describe(backup: Backup, nowMs: number): string {
  const { node, path, kind, sizeBytes, modifiedAt, verdict, whose, isOpenToOthers } = backup;
  const facts = [
    ...(kind === 'data-directory' ? ['a data directory'] : []),
    `written ${formatAge(nowMs - Date.parse(modifiedAt))} ago`,
    formatSize(sizeBytes),
    verdict.state === 'intact'
      ? `verified, revision ${verdict.revision}`
      : `${verdict.state === 'damaged' ? 'damaged' : 'not verified'}: ${verdict.why}`,
  ];
  const doubts = [
    ...(whose === 'another' ? ['it is from another cluster'] : []),
    ...(whose === 'unnamed' && verdict.state === 'intact' ? ['it does not say which cluster it is from'] : []),
    ...(isOpenToOthers ? ['a user other than root could have changed it'] : []),
  ];
  return [`on ${node}, ${path}: ${facts.join(', ')}`, ...doubts].join('; ');
}
