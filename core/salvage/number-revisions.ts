/**
 * Works out the revisions of the writes in a log whose first revision is unknown. Pure. It doesn't look at requests:
 * `RequestApplier` says what each one wrote. DESIGN.md explains the rules.
 */

/** A request that may have created a revision. */
export interface RevisionCandidate {
  outcome: 'done' | 'maybe' | 'failed';
  /** 0 until it is known. */
  revision: number;
  isEstimate: boolean;
}

/** In a cluster, a lease is renewed every few seconds, so a known revision is never further back than this. */
const mostStepsBack = 10_000;

/** The revisions that the step at this position can have, counted from the nearest known revision before it. */
export function possibleRevisionRange(
  steps: readonly RevisionCandidate[],
  position: number,
): { readonly low: number; readonly high: number } {
  let [sure, possible] = [0, 0];
  for (let at = position; at >= Math.max(0, position - mostStepsBack); at--) {
    const { outcome = 'failed', revision = 0 } = steps[at] ?? {};
    if (outcome === 'done' && revision > 0) return { low: revision + sure, high: revision + possible };
    if (outcome === 'done') sure += 1;
    if (outcome !== 'failed') possible += 1;
  }
  return { low: 0, high: Infinity };
}

/**
 * Fills in the unknown revisions, and settles the outcomes that the known revisions prove.
 * @param lastRevision etcd's revision after the last step.
 * @returns the revision after which the steps are complete.
 */
export function assignRevisionNumbers(steps: readonly RevisionCandidate[], lastRevision: number): number {
  judgeFirstWrites(steps, lastRevision);
  const all = steps.filter(({ outcome }) => outcome !== 'failed');
  let [start, after]: [number, number | undefined] = [0, undefined];
  for (const [at, step] of all.entries()) {
    if (step.revision === 0) continue;
    numberBetween(all.slice(start, at), after, step.revision);
    [start, after] = [at + 1, step.revision];
  }
  numberBetween(all.slice(start), after, lastRevision + 1);
  return (all.find(({ outcome }) => outcome === 'done')?.revision ?? lastRevision + 1) - 1;
}

/**
 * Marks a key's first write in the log as failed if the next write expects a revision that it can't have made: one from
 * before the log begins, or one that comes after a later write's.
 */
function judgeFirstWrites(steps: readonly RevisionCandidate[], lastRevision: number): void {
  const first = steps.findIndex(({ outcome, revision }) => outcome === 'done' && revision > 0);
  const known = steps[first]?.revision ?? lastRevision + 1;
  const knownAt = first < 0 ? steps.length : first;
  let next = lastRevision + 1;
  for (let at = steps.length - 1; at >= 0; at--) {
    const step = steps[at];
    if (step === undefined || step.revision === 0) continue;
    const lowest = at < knownAt ? known - (knownAt - at) : known;
    if (step.outcome === 'maybe') step.outcome = lowest <= step.revision && step.revision < next ? 'done' : 'failed';
    else if (step.outcome === 'done') next = step.revision;
  }
}

/** Numbers the steps between two known revisions. The size of that gap may also show whether the uncertain ones succeeded. */
function numberBetween(steps: readonly RevisionCandidate[], after: number | undefined, before: number): void {
  const sure = steps.filter(({ outcome }) => outcome === 'done').length;
  const count = after === undefined ? undefined : before - after - 1;
  if (count === steps.length) for (const step of steps) step.outcome = 'done';
  else if (count === sure) for (const step of steps) if (step.outcome === 'maybe') step.outcome = 'failed';
  const isEstimate = count === undefined ? sure < steps.length : count !== sure && count !== steps.length;
  let revision = after ?? before - sure - 1;
  for (const step of steps) {
    if (step.outcome === 'done') revision += 1;
    step.revision = Math.max(0, Math.min(step.outcome === 'done' ? revision : revision + 1, before - 1));
    step.isEstimate = isEstimate;
  }
}
