/**
 * Detects, from the backups in a store, that this node has missed a change to a schedule or its store. That happens if
 * the node comes back while the other nodes are down, or is reverted to an earlier machine image. Pure.
 */
import * as v from 'valibot';
import { hasSameRecipients } from '../../core/backups/encoding.ts';
import { newerKeyStep } from '../../core/backups/questions.ts';
import type { ScheduleRecord } from '../../core/backups/schedule.ts';
import { refusalFailure, type Failure } from '../../core/base/errors/failure.ts';
import type { NamedBackup, SnapshotManifest } from '../../core/data/snapshot/manifest.ts';

/** The versions of a schedule and of its store. Each has a counter of its own. */
export interface Settings {
  readonly schedule: Pick<ScheduleRecord, 'name' | 'store' | 'version' | 'at'>;
  readonly store: { readonly version: number; readonly at: string };
}

export function settingsOf(schedule: Settings['schedule'], store: object): Settings {
  const parsed = v.safeParse(v.object({ version: v.number(), at: v.string() }), store);
  return { schedule, store: parsed.success ? parsed.output : { version: 0, at: schedule.at } };
}

/** The fields of a manifest's `schedule` that record the settings. */
export function settingsInManifest({
  schedule,
  store,
}: Settings): Pick<NonNullable<SnapshotManifest['schedule']>, 'settings' | 'versions'> {
  return {
    settings: schedule.version + store.version,
    versions: { schedule: schedule.version, store: store.version, storeName: schedule.store },
  };
}

/** The schedule's backups that were taken with a version of the schedule, or of its store, that this node lacks. */
export function withNewerSettings<Entry extends NamedBackup>(
  backups: readonly Entry[],
  { schedule, store }: Settings,
): Entry[] {
  return backups.filter(({ manifest }) => {
    if (manifest.schedule?.name !== schedule.name) return false;
    const { versions, settings: sum = 0 } = manifest.schedule;
    if (versions !== undefined) {
      return (
        versions.schedule > schedule.version ||
        (versions.storeName === schedule.store && versions.store > store.version)
      );
    }
    // Earlier releases record only the sum, which falls when a schedule moves to a younger store. So the sum proves nothing
    // about a backup from before this node's settings were made.
    const changedMs = Math.max(Date.parse(schedule.at), Date.parse(store.at));
    return sum > schedule.version + store.version && Date.parse(manifest.time) > changedMs;
  });
}

/**
 * Whether encrypting to `recipients` would undo a key change: true if the given newer backup is encrypted to different
 * recipients.
 */
export function undoesNewKey({ manifest }: NamedBackup, recipients: readonly string[]): boolean {
  const newerRecipients = manifest.stored?.encryptTo ?? [];
  return newerRecipients.length > 0 && !hasSameRecipients(newerRecipients, recipients);
}

export function outdatedSettingsFailure(node: string, { name, manifest }: NamedBackup): Failure {
  return refusalFailure({
    reason: 'settings-outdated',
    what: 'this node has missed a change of the encryption keys, so it takes no backup',
    node,
    why: `${manifest.node} took ${name} with newer settings, and does not answer`,
    next: [
      `start the agent on ${manifest.node}`,
      {
        when: 'if that node is gone for good',
        note: 'make the agents forget it, then set the key again',
        args: ['install'],
      },
    ],
  });
}

export function withdrawnKeyFailure(
  node: string,
  {
    schedule,
    backup,
    recipients,
  }: { readonly schedule: string; readonly backup: string; readonly recipients: readonly string[] },
): Failure {
  return refusalFailure({
    reason: 'settings-outdated',
    what: 'this node was reverted and has outdated encryption keys, so it takes no backup',
    node,
    why: `${backup} was taken with newer settings`,
    next: [
      newerKeyStep(schedule, recipients),
      { note: 'for the other choices', args: ['schedule', 'status', schedule] },
    ],
  });
}
