/**
 * etcd's revisions have no time, so each increment's manifest notes the revision at every half second. Pure.
 *
 * `steps` has an entry for each half second, separated by commas: how many revisions were added since the entry before,
 * or nothing if there were none. A `?` follows if etcd may already have been further, because no agent saw a quorum.
 */
import * as v from 'valibot';
import { nonNegativeInt } from '../../../base/protocol/values.ts';
import type { RevisionMarks, SnapshotManifest } from '../manifest.ts';

export const markIntervalMs = 500;
/** Limits the size of a manifest. Only an increment that follows an interruption spans more time than this. */
export const maxMarkedMs = 15 * 60_000;

/** What one read of etcd's revision has shown. */
export const revisionSample = v.object({
  revision: nonNegativeInt,
  /** etcd had reached the revision by this time. */
  reachedMs: v.number(),
  /** No later revision had been acknowledged at this time. Absent unless a quorum confirmed the read. */
  currentMs: v.optional(v.number()),
});
export type RevisionSample = v.InferOutput<typeof revisionSample>;

export interface Mark {
  readonly timeMs: number;
  /** etcd had reached this revision at that time. */
  readonly revision: number;
  /** Whether the revision is known to have been etcd's newest, at most one interval earlier. */
  readonly isConfirmed: boolean;
}

/** The period and the revisions between an increment and its predecessor. */
export interface MarkedSpan {
  readonly fromMs: number;
  readonly toMs: number;
  readonly fromRevision: number;
  readonly toRevision: number;
}

/**
 * The span of a new increment. It begins where the predecessor's marks end, so that no second belongs to both.
 * @param end the increment's last revision, and the time by which it had been read. With an earlier time, the next
 * increment's first marks would have a revision that etcd had not yet reached.
 */
export function spanAfter(
  predecessor: SnapshotManifest,
  end: { readonly revision: number; readonly timeMs: number },
): MarkedSpan {
  const roundUp = (timeMs: number) => Math.ceil(timeMs / markIntervalMs) * markIntervalMs;
  const toMs = roundUp(end.timeMs);
  const predecessorEndMs = roundUp(Date.parse(predecessor.increment?.marks?.to ?? predecessor.time));
  return {
    fromMs: Math.min(toMs, Math.max(predecessorEndMs, toMs - maxMarkedMs)),
    toMs,
    fromRevision: predecessor.revision,
    toRevision: end.revision,
  };
}

/**
 * Works out the marks of a span.
 * @param witnesses the samples of each observer. Every mark comes from the first observer that can confirm it.
 */
export function computeMarks(span: MarkedSpan, witnesses: readonly (readonly RevisionSample[])[]): Mark[] {
  const marksByWitness = witnesses.map((samples) => marksFromSamples(span, samples));
  let revision = span.fromRevision;
  return markTimesOf(span).map((timeMs, index) => {
    const candidates = marksByWitness.flatMap((marks) => marks[index] ?? []);
    const confirmed = candidates.find(({ isConfirmed }) => isConfirmed);
    revision = Math.max(revision, ...(confirmed === undefined ? candidates : [confirmed]).map((mark) => mark.revision));
    return { timeMs, revision, isConfirmed: confirmed !== undefined };
  });
}

function marksFromSamples(span: MarkedSpan, allSamples: readonly RevisionSample[]): Mark[] {
  // Other samples may be from before a restore, or from a member that lags behind.
  const samples = allSamples
    .filter(({ revision }) => revision >= span.fromRevision && revision <= span.toRevision)
    .filter(({ reachedMs }) => reachedMs >= span.fromMs - markIntervalMs)
    .toSorted((a, b) => a.reachedMs - b.reachedMs);
  const currentUntilMs = new Map<number, number>();
  for (const { revision, currentMs = 0 } of samples) {
    currentUntilMs.set(revision, Math.max(currentMs, currentUntilMs.get(revision) ?? 0));
  }
  let [revision, next] = [span.fromRevision, 0];
  return markTimesOf(span).map((timeMs) => {
    for (let sample = samples[next]; sample !== undefined && sample.reachedMs <= timeMs; sample = samples[++next]) {
      revision = Math.max(revision, sample.revision);
    }
    return { timeMs, revision, isConfirmed: (currentUntilMs.get(revision) ?? 0) >= timeMs - markIntervalMs };
  });
}

function markTimesOf({ fromMs, toMs }: MarkedSpan): number[] {
  return Array.from({ length: (toMs - fromMs) / markIntervalMs }, (_, index) => fromMs + index * markIntervalMs);
}

export function encodeMarks(span: MarkedSpan, marks: readonly Mark[]): RevisionMarks {
  const steps = marks.map(({ revision, isConfirmed }, index) => {
    const increase = revision - (marks[index - 1]?.revision ?? span.fromRevision);
    return `${increase === 0 ? '' : increase}${isConfirmed ? '' : '?'}`;
  });
  return { from: new Date(span.fromMs).toISOString(), to: new Date(span.toMs).toISOString(), steps: steps.join(',') };
}

/** A backup's marks, oldest first. Empty if it has none. */
export function marksOf({ increment, revision: lastRevision }: SnapshotManifest): Mark[] {
  if (increment?.marks === undefined) return [];
  const [fromMs, toMs] = [Date.parse(increment.marks.from), Date.parse(increment.marks.to)];
  let revision = increment.from;
  return increment.marks.steps.split(',', Math.min(toMs - fromMs, maxMarkedMs) / markIntervalMs).map((step, index) => {
    revision = Math.min(revision + (Number.parseInt(step, 10) || 0), lastRevision);
    return { timeMs: fromMs + index * markIntervalMs, revision, isConfirmed: !step.endsWith('?') };
  });
}

/** Turns an earlier increment's marks back into samples, so that a merged increment can take them over. */
export function samplesOf(manifest: SnapshotManifest): RevisionSample[] {
  return marksOf(manifest).map(({ timeMs, revision, isConfirmed }) => ({
    revision,
    reachedMs: timeMs,
    ...(isConfirmed && { currentMs: timeMs - markIntervalMs }),
  }));
}
