/** Tracks when a private key last opened a backup. The nodes have no such key, so they can't tell if it is lost. Pure. */
import { hash } from 'node:crypto';
import type { Advice } from '../base/errors/advice.ts';
import { emptyHistory, historyOf, type BackupHistory } from '../data/snapshot/lineage.ts';
import type { SnapshotManifest } from '../data/snapshot/manifest.ts';
import type { BackupState } from './node-state.ts';
import { currentChecks } from './restorable.ts';

const dayMs = 86_400_000;
/** How long a new key may stay untested, so that a fresh install is healthy. */
const newKeyGraceMs = dayMs;
const maxUnopenedMs = 90 * dayMs;

export interface KeyUse {
  /** When the first known backup was encrypted to the schedule's current recipients. */
  readonly since: string;
  /** When a key last opened such a backup. */
  readonly openedAt: string | null;
}

export function hashOfRecipients(recipients: readonly string[]): string {
  return hash('sha256', recipients.toSorted().join()).slice(0, 12);
}

/** The history entry for a backup that was written or opened just now. Undefined if the backup isn't encrypted. */
export function keyEvent({ stored }: SnapshotManifest, event: 'written' | 'opened'): BackupHistory | undefined {
  if (stored === undefined || stored.encryptTo.length === 0) return undefined;
  const now = new Date().toISOString();
  const key = { recipients: hashOfRecipients(stored.encryptTo), since: now };
  return { ...emptyHistory, keys: [event === 'opened' ? { ...key, openedAt: now } : key] };
}

/** Null unless the schedule's backups are encrypted. */
export function keyUseOf(name: string, states: readonly BackupState[]): KeyUse | null {
  const [check] = currentChecks(
    states.flatMap(({ schedules }) => schedules.find(({ schedule }) => schedule.name === name)?.check ?? []),
  );
  const key = check?.newest && historyOf(states)?.keys?.find(({ recipients }) => recipients === check.recipients);
  return key === undefined ? null : { since: key.since, openedAt: key.openedAt ?? null };
}

/** The verdict's problem for a schedule whose key may be lost. */
export function untestedKeyProblem(
  { name, key }: { readonly name: string; readonly key: KeyUse | null },
  nowMs: number,
) {
  if (key === null) return undefined;
  const { since, openedAt } = key;
  if (nowMs - Date.parse(openedAt ?? since) < (openedAt === null ? newKeyGraceMs : maxUnopenedMs)) return undefined;
  return {
    kind: 'backup-key-untested' as const,
    what:
      openedAt === null
        ? `no key has ever opened a backup of schedule ${name}`
        : `no key has opened a backup of schedule ${name} since ${openedAt.slice(0, 10)}`,
    evidence: ['if the private key is lost, nobody can restore these backups'],
    next: [
      testKeyStep(name),
      { when: 'if the key is lost', args: ['schedule', 'set', name, '--encrypt-to', 'age1...'] },
    ],
  };
}

export function testKeyStep(schedule: string): Advice {
  return { note: 'to test your key', args: ['schedule', 'status', schedule, '--identity', 'FILE'] };
}
