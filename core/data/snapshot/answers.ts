/**
 * Records the owner's answers to questions about backups, such as whether a loss of data was intended. Pure. An
 * answer's ID is a hash of the question's exact subject, so the answer can't apply to another backup or a later event.
 * Agents accept answers only from an administrator, never from a store.
 */
import { hash } from 'node:crypto';
import * as v from 'valibot';
import { nonNegativeInt } from '../../base/protocol/values.ts';
import type { NamedBackup, SnapshotManifest } from './manifest.ts';

const maxAnswers = 50;
/** The maximum number of backups that all answers cover in total. Each takes 25 bytes in the agents' messages. */
export const maxAnsweredBackups = 5_000;

export const answerId = v.pipe(
  v.string(),
  v.regex(/^(?:ours|intended)-[0-9a-f]{20}$/, 'expected an ID from schedule status'),
);
export const answerIds = v.pipe(v.array(answerId), v.maxLength(maxAnswers));

export const answer = v.object({
  id: answerId,
  /**
   * The number of the next backup when the answer was given. It orders the answers, so that the oldest are dropped
   * first.
   */
  number: nonNegativeInt,
  /** The digests of the backups that the owner has declared to be ours, although we can't check their signatures. */
  adopted: v.optional(v.array(v.string())),
  /** The digests of the backups that the owner allows to expire, even though all later backups hold far less data. */
  released: v.optional(v.array(v.string())),
});
export type Answer = v.InferOutput<typeof answer>;

interface WithAnswers {
  readonly answers?: readonly Answer[] | undefined;
}

/**
 * Identifies a backup by hashing its file name and whole manifest. The manifest includes the checksum of the file's
 * content.
 */
export function backupDigest({ name, manifest }: NamedBackup): string {
  return hash('sha256', JSON.stringify([name, manifest]), 'base64url').slice(0, 22);
}

/** The answer ID with which the owner adopts exactly these backups. */
export function adoptionId(backups: readonly NamedBackup[]): string {
  return buildAnswerId('ours', backups.map(backupDigest).sort());
}

/**
 * Records that the history that ends at `head` was adopted, and not merely set aside. Unlike `adoptionId`, it can still
 * be computed after some of its backups have expired.
 */
export function adoptedHistoryId(head: NamedBackup): string {
  return buildAnswerId('ours', ['adopted line', backupDigest(head)]);
}

/** The stored answer with which an owner took back an adoption, when an earlier release asked again after a rebuild. */
export function keepAfterAllId(head: NamedBackup): string {
  return buildAnswerId('intended', ['keep', backupDigest(head)]);
}

/** The answer ID with which the owner confirms that an agent's new machine or address belongs to the cluster. */
export function newMachineId(change: unknown): string {
  return buildAnswerId('ours', ['machine', change]);
}

export function isAdoptionId(id: string): boolean {
  return id.startsWith('ours-');
}

/** The answer ID with which the owner sets aside the history that ends at `head`: it stays, and `latest` ignores it. */
export function setAsideId(head: NamedBackup): string {
  return buildAnswerId('intended', ['set aside', backupDigest(head)]);
}

/** The answer ID with which the owner confirms that one specific loss of data was intended. */
export function shrinkId({ than, since }: NonNullable<SnapshotManifest['holdsLess']>): string {
  return buildAnswerId('intended', ['holds less', than, since]);
}

export function isAnswered(history: WithAnswers | undefined, id: string): boolean {
  return history?.answers?.some((entry) => entry.id === id) === true;
}

/** Returns a predicate for the backups that the answers cover. */
export function answeredBackups(
  { answers = [] }: WithAnswers,
  field: 'adopted' | 'released',
): (backup: NamedBackup) => boolean {
  const digests = new Set(answers.flatMap((entry) => entry[field] ?? []));
  return (backup) => digests.size > 0 && digests.has(backupDigest(backup));
}

/**
 * Merges answers that have the same ID, and keeps the newest answers within the size limits. Merging is needed because
 * nodes with their own stores may record different backups for the same answer.
 */
export function mergeAnswers(answers: readonly Answer[]): Answer[] {
  let remainingCount = maxAnsweredBackups;
  const mergeDigests = (sameIdAnswers: readonly Answer[], field: 'adopted' | 'released') => {
    const digests = [...new Set(sameIdAnswers.flatMap((entry) => entry[field] ?? []))].sort().slice(0, remainingCount);
    remainingCount -= digests.length;
    return digests.length === 0 ? {} : { [field]: digests };
  };
  return [...Map.groupBy(answers, ({ id }) => id)]
    .map(([id, sameIdAnswers]) => ({
      id,
      sameIdAnswers,
      number: Math.max(...sameIdAnswers.map(({ number }) => number)),
    }))
    .sort((a, b) => b.number - a.number || (a.id < b.id ? -1 : 1))
    .slice(0, maxAnswers)
    .map(({ id, number, sameIdAnswers }) => ({
      id,
      number,
      ...mergeDigests(sameIdAnswers, 'adopted'),
      ...mergeDigests(sameIdAnswers, 'released'),
    }));
}

function buildAnswerId(kind: 'ours' | 'intended', subject: unknown): string {
  return `${kind}-${hash('sha256', JSON.stringify(subject)).slice(0, 20)}`;
}
