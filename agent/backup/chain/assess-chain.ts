/** Decides what a schedule's backups in one store can restore, and whether their chain can be extended. Pure. */
import type { BackupChainStatus, RunRecord } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import { snapshotTimestampMs } from '../../../core/data/snapshot/taken-at.ts';
import { isQuorumConfirmed, isSnapshotSuperseded } from '../../../core/data/snapshot/confirmed.ts';
import { BackupChains, isEncryptedToRecipients, type ChainBreak } from '../../../core/data/snapshot/increment/chain.ts';
import { maxMarkedMs } from '../../../core/data/snapshot/increment/marks.ts';
import { parseBackupFileName, parseTimeFromName } from '../../../core/data/snapshot/store-names.ts';
import type { StoredSnapshot } from '../retain.ts';

export interface UnusableBackup {
  readonly name: string;
  readonly why: string;
}

export interface BackupChainInputs {
  /** The schedule's own verified backups, newest first. Those before the newest usable chain may be left out. */
  readonly stored: readonly StoredSnapshot[];
  /** The schedule's backups whose file is damaged, or is missing although the manifest exists. */
  readonly unusable: readonly UnusableBackup[];
  /** The schedule's drills, from all nodes. */
  readonly drills: readonly RunRecord[];
  /** The schedule's current encryption recipients. */
  readonly recipients: readonly string[];
}

export interface BackupChainAssessment {
  /** The newest chain that can be restored, its full backup first; empty if there is none. */
  readonly links: readonly StoredSnapshot[];
  readonly newestFull: StoredSnapshot | undefined;
  /** Why the backups newer than `links` can't be restored. */
  readonly broken: { readonly file: string; readonly why: string } | undefined;
  /** For each backup in a chain that failed a drill, the record of the failed drill. */
  readonly suspects: ReadonlyMap<StoredSnapshot, RunRecord>;
  /** The backup that the next increment builds on, or the reason why the increment must start a new chain. */
  readonly incrementBase: StoredSnapshot | string;
  /**
   * The increment that came just before a full `incrementBase`, if the next increment can build on it instead. Only
   * then can the moments between those two be restored.
   */
  readonly incrementBeforeFull: StoredSnapshot | undefined;
  /** The newest merged increment, if the next merged increment can build on it. */
  readonly lastMerged: StoredSnapshot | undefined;
  /** The backups that no failed drill has cast doubt on. */
  readonly trusted: readonly StoredSnapshot[];
  /** The size of all the schedule's backups in the store. */
  readonly storedBytes: number;
  /** Whether the newest chain is encrypted to other recipients than the schedule's. */
  readonly hasOtherKey: boolean;
  /** Why a full backup is needed now. */
  readonly needsFull: string | undefined;
}

/**
 * Limit on a chain's length. A restore fetches every link, and a longer chain would take minutes to fetch from a remote
 * store.
 */
const maxLinks = 500;
const recipientsChangedText = 'the recipients have changed';

export function assessBackupChain({ stored, unusable, drills, recipients }: BackupChainInputs): BackupChainAssessment {
  const chains = new BackupChains(stored, unusable);
  const suspects = findSuspects(stored, chains, drills);
  const resolveUsableChain = (entry: StoredSnapshot): readonly StoredSnapshot[] | ChainBreak => {
    const links = chains.follow(entry);
    if ('why' in links) return links;
    const keyMismatch = findUndecryptableBase(links, { unusable, recipients });
    if (keyMismatch !== undefined) return keyMismatch;
    const drill = links.map((link) => suspects.get(link)).find((run) => run !== undefined);
    if (drill === undefined) return links;
    const file = stored.find((candidate) => wasDrilled(candidate, drill))?.name ?? entry.name;
    return { file, why: `a drill of ${file} failed: ${drill.failure?.what ?? 'unknown reason'}` };
  };
  // Skip unconfirmed backups that another backup supersedes. A backup from an isolated member has a new timestamp but
  // stale data.
  const candidates = stored.filter(
    ({ manifest }) =>
      isQuorumConfirmed(manifest) || !stored.some((other) => isSnapshotSuperseded(manifest, other.manifest)),
  );
  const breaks: ChainBreak[] = [];
  let links: readonly StoredSnapshot[] = [];
  for (const entry of candidates) {
    const chain = resolveUsableChain(entry);
    if ('why' in chain) breaks.push(chain);
    else {
      links = chain;
      break;
    }
  }
  const [firstBreak] = [
    ...breaks.flatMap(({ file, why }) => (file === undefined ? [] : [{ file, why }])),
    ...unusable
      .filter(({ name }) => parseTimeFromName(name) > parseTimeFromName(links.at(-1)?.name ?? ''))
      .map(({ name, why }) => ({ file: name, why: `${name}: ${why}` })),
  ];
  const hasOtherKey = (backups: readonly StoredSnapshot[]) =>
    backups.some(({ manifest }) => !isEncryptedToRecipients(manifest, recipients));
  const baseOrReason = (lastBackup: StoredSnapshot | undefined): StoredSnapshot | string => {
    if (lastBackup === undefined) return 'it is the first';
    const chain = resolveUsableChain(lastBackup);
    if ('why' in chain && chain.file !== undefined) return chain.why;
    return hasOtherKey('why' in chain ? [lastBackup] : chain) ? recipientsChangedText : lastBackup;
  };
  // Never merge across the start of a chain: the increments before it may hold writes that a recovery has lost.
  const lastMergeOrStart = candidates.find(
    ({ manifest: { increment } }) => increment?.merged ?? increment?.anew !== undefined,
  );
  const lastMerged = baseOrReason(lastMergeOrStart?.manifest.increment?.merged === true ? lastMergeOrStart : undefined);
  // Increments never build on a backup marked `extra`, so deleting such a backup can't break a chain.
  const newestBackup = candidates.find(({ manifest }) => manifest.schedule?.extra !== true);
  const lastIncrement = baseOrReason(candidates.find(({ manifest }) => manifest.increment !== undefined));
  const isJustBeforeFull = (increment: StoredSnapshot) =>
    increment !== newestBackup &&
    Date.parse(newestBackup?.manifest.time ?? '') - Date.parse(increment.manifest.time) < maxMarkedMs;
  return {
    links,
    newestFull: candidates.find((entry) => entry.manifest.increment === undefined && !suspects.has(entry)),
    broken: firstBreak,
    suspects,
    incrementBase: baseOrReason(newestBackup),
    incrementBeforeFull:
      typeof lastIncrement !== 'string' && isJustBeforeFull(lastIncrement) ? lastIncrement : undefined,
    lastMerged: typeof lastMerged === 'string' ? undefined : lastMerged,
    trusted: stored.filter((entry) => !suspects.has(entry)),
    storedBytes: stored.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0),
    hasOtherKey: hasOtherKey(links),
    needsFull:
      firstBreak?.why ??
      breaks[0]?.why ??
      (hasOtherKey(links) ? recipientsChangedText : undefined) ??
      (links.length > maxLinks ? `there are ${links.length} increments since the last one` : undefined),
  };
}

/**
 * Detects a chain whose full backup was encrypted to an earlier key. In an idle cluster, such a backup can still match
 * the increments taken after the key change, but the current key can't decrypt it, so the chain doesn't count. If a
 * newer full backup is unusable, reports that backup as the cause.
 */
function findUndecryptableBase(
  [fullBackup, firstIncrement]: readonly StoredSnapshot[],
  { unusable, recipients }: Pick<BackupChainInputs, 'unusable' | 'recipients'>,
): ChainBreak | undefined {
  if (
    fullBackup === undefined ||
    firstIncrement === undefined ||
    !isEncryptedToRecipients(firstIncrement.manifest, recipients)
  ) {
    return undefined;
  }
  const baseRecipients = fullBackup.manifest.stored?.encryptTo ?? [];
  if (baseRecipients.length === 0 || baseRecipients.some((recipient) => recipients.includes(recipient))) {
    return undefined;
  }
  const damagedBackup = unusable.find(
    ({ name }) =>
      parseBackupFileName(name)?.kind === 'db' && parseTimeFromName(name) > parseTimeFromName(fullBackup.name),
  );
  return damagedBackup === undefined
    ? { file: undefined, why: recipientsChangedText }
    : { file: damagedBackup.name, why: `${damagedBackup.name}: ${damagedBackup.why}` };
}

/**
 * Finds the backups that failed drills cast doubt on. A failed drill doesn't say which link of the chain is at fault,
 * so every link is suspect until a later drill restores it.
 */
function findSuspects(
  backups: readonly StoredSnapshot[],
  chains: BackupChains<StoredSnapshot>,
  drills: readonly RunRecord[],
): ReadonlyMap<StoredSnapshot, RunRecord> {
  const suspects = new Map<StoredSnapshot, RunRecord>();
  for (const drill of drills.toSorted((a, b) => Date.parse(a.endedAt) - Date.parse(b.endedAt))) {
    const drilledBackup = backups.find((entry) => wasDrilled(entry, drill));
    const links = drilledBackup === undefined ? [] : chains.chainOf(drilledBackup);
    // If the chain is broken, the missing or damaged link explains the drill's failure, so don't suspect the links
    // before it.
    if (typeof links === 'string') continue;
    for (const link of links) {
      if (drill.result === 'failed') suspects.set(link, drill);
      else suspects.delete(link);
    }
  }
  return suspects;
}

function wasDrilled({ manifest }: StoredSnapshot, { drilled }: RunRecord): boolean {
  if (drilled === undefined || manifest.schedule?.tick !== drilled.tick) return false;
  return drilled.time === undefined ? manifest.increment === undefined : drilled.time === manifest.time;
}

/** Describes the newest backup of a chain for the node's state. */
export function toRecoveryPoint(
  { name, manifest, modifiedAt }: StoredSnapshot,
  schedule: ScheduleRecord,
): BackupChainStatus['newest'] {
  return {
    name,
    store: schedule.store,
    schedule: schedule.name,
    time: new Date(snapshotTimestampMs(manifest, modifiedAt)).toISOString(),
    revision: manifest.revision,
    verified: manifest.verified?.how ?? '',
    etcdClusterId: manifest.cluster.etcdClusterId,
  };
}
