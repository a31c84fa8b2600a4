/**
 * Notices that this node has missed a change of a schedule or its store. That happens if it returns while the other
 * nodes are down. Their backups then show the change. Pure.
 */
import { hasSameRecipients } from '../../core/backup/encoding.ts';
import { refusalFailure, type Failure } from '../../core/failure.ts';
import type { NamedBackup } from '../../core/snapshot/manifest.ts';

/** Grows with every change of the schedule or its store. */
export function settingsVersionOf(schedule: { readonly version: number }, store: object): number {
  return schedule.version + ('version' in store && typeof store.version === 'number' ? store.version : 0);
}

/** The backups that were taken with later settings than `version`. */
export function withNewerSettings<Entry extends NamedBackup>(backups: readonly Entry[], version: number): Entry[] {
  return backups.filter(({ manifest }) => (manifest.schedule?.settings ?? 0) > version);
}

/** Whether a backup with these recipients would undo a change of keys that `newer` shows. */
export function undoesNewKey({ manifest }: NamedBackup, recipients: readonly string[]): boolean {
  const newer = manifest.stored?.encryptTo ?? [];
  return newer.length > 0 && !hasSameRecipients(newer, recipients);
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
