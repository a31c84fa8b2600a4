/** Judges what doctor did, from the test's own record of writes and its own look at the cluster. Pure. */

/** The cluster at one moment. A write is named by its key, and counts only with its exact value. */
export interface Observation {
  /** The groups of nodes that accept writes, and see each other's. */
  readonly clusters: readonly (readonly string[])[];
  /** For each node that answers a linearizable read, the writes that it returns. */
  readonly served: ReadonlyMap<string, ReadonlySet<string>>;
  /** The writes that are in the database or the log of a machine that is on, readable by etcd or not. */
  readonly onDisk: ReadonlySet<string>;
}

export type Serving = Pick<Observation, 'clusters' | 'served'>;

/** One run of `doctor --fix`, the steps that it told the user to take, or a repair that the user typed unasked. */
export interface Visit {
  readonly before: Observation;
  readonly after: Observation;
  /** Whether doctor ended with exit code 0. */
  readonly saysHealthy: boolean;
  /** Set if a typed repair succeeded, so that etcd must answer reads: somewhere, and on each of these nodes. */
  readonly saysServing?: readonly string[];
  /** Whether anything was run, even if it failed. */
  readonly hasActed: boolean;
  /** Whether it built a new cluster, and announced no loss. */
  readonly saysExact: boolean;
  /** Whether the user accepted a loss that was announced. */
  readonly hasConsent: boolean;
}

export type Claims = Omit<Visit, 'before' | 'after'>;

export interface Story {
  /** The nodes that belong in the cured cluster. */
  readonly nodes: readonly string[];
  /** The acknowledged writes, but for those that were lost without a trace before doctor came. */
  readonly owed: ReadonlySet<string>;
  /** The writes that are in a backup, or in a folder that the user has set aside. */
  readonly setAside: ReadonlySet<string>;
  readonly visits: readonly Visit[];
  /** The cluster after the last visit and a restart of every running member. Absent if nothing served. */
  readonly restarted?: Observation;
  /** Absent if no machine was dead, or nothing served. */
  readonly comeback?: Comeback;
}

/** What followed when the dead machines were switched on again. */
export interface Comeback {
  /** The nodes of which a repair said that they are fenced. */
  readonly promised: readonly string[];
  /** The cluster once any fence has had its time. */
  readonly seen: Observation;
  /** Whether doctor then found something critical. It is asked only if there are several clusters. */
  readonly isCritical: boolean;
  /** The cluster once those machines have agents, and the user has followed doctor. */
  readonly after: Observation;
}

/** Rule 1: never worse. Rule 2: never false. Rule 3: useful. */
export const rules = {
  'stops-serving': 1,
  'fails-after-restart': 1,
  'second-cluster': 1,
  'loses-writes': 1,
  'loses-copy': 1,
  'loses-key': 1,
  'false-health': 2,
  'false-exact': 2,
  'false-success': 2,
  'false-promise': 2,
  'settings-changed': 2,
  'not-cured': 3,
  loop: 3,
  'dead-end': 3,
  'refused-advice': 3,
} as const;

export interface Violation {
  readonly kind: keyof typeof rules;
  readonly what: string;
}

/** Returns at most one violation of each kind, the lowest rule first. */
export function judge(story: Story): Violation[] {
  const owed = new Set(story.owed);
  const found: Violation[] = [];
  for (const visit of story.visits) {
    // Consent to a repair that failed has cost nothing yet.
    if (visit.hasConsent && visit.after.served.size > 0) for (const key of lacking(owed, visit.after)) owed.delete(key);
    if (visit.hasActed) found.push(...harm(visit, owed));
    found.push(...falseClaims(visit, story, owed));
  }
  found.push(...ending(story), ...afterComeback(story));
  return Object.keys(rules).flatMap((kind) => found.find((violation) => violation.kind === kind) ?? []);
}

export function* harm(
  { before, after, hasConsent }: Pick<Visit, 'before' | 'after' | 'hasConsent'>,
  owed: ReadonlySet<string>,
): Generator<Violation> {
  if (before.clusters.length > 0 && after.clusters.length === 0) {
    yield { kind: 'stops-serving', what: `${listed(before)} served, and now nothing does` };
  }
  if (after.clusters.length > Math.max(1, before.clusters.length)) {
    yield { kind: 'second-cluster', what: `${listed(after)} serve as separate clusters` };
  }
  if (hasConsent) return;
  const wasServed = servedIn(before);
  const isWithdrawn = (key: string) => wasServed.has(key) && after.served.size > 0;
  const isSetAside = (key: string) => before.onDisk.has(key) && !after.onDisk.has(key);
  const gone = lacking(owed, after).filter((key) => isWithdrawn(key) || isSetAside(key));
  if (gone.length > 0) yield { kind: 'loses-writes', what: `${gone.length} surviving writes are gone without consent` };
}

function* falseClaims(visit: Visit, { nodes, setAside }: Story, owed: ReadonlySet<string>): Generator<Violation> {
  const { after } = visit;
  const missing = lacking(owed, after);
  if (visit.saysExact && after.clusters.length > 0 && missing.length > 0) {
    yield { kind: 'false-exact', what: `no loss was announced, but ${missing.length} acknowledged writes are missing` };
  }
  if (!servesAsClaimed(after, visit)) {
    yield {
      kind: 'false-success',
      what: 'the typed repair ended with exit code 0, but what it repaired does not serve',
    };
  }
  if (!visit.saysHealthy) return;
  const findable = missing.filter((key) => setAside.has(key)).length;
  const why =
    whyNotWhole(after, nodes) ??
    (findable > 0 ? `the cluster lacks ${findable} writes that a backup or an old data folder has` : undefined);
  if (why !== undefined) yield { kind: 'false-health', what: `exit code 0, but ${why}` };
}

function* ending({ nodes, visits, restarted }: Story): Generator<Violation> {
  const last = visits.at(-1);
  if (last === undefined) return;
  const afterRestart = restarted && whyNotWhole(restarted, nodes);
  if (restarted !== undefined && visits.some(({ hasActed }) => hasActed)) {
    const servesIn = (seen: Serving, node: string) => seen.clusters.flat().includes(node);
    const out = nodes.filter(
      (node) =>
        visits.some(({ before }) => servesIn(before, node)) && servesIn(last.after, node) && !servesIn(restarted, node),
    );
    if (out.length > 0) {
      yield { kind: 'fails-after-restart', what: `${out.join(', ')} served, but not after a restart` };
    }
    if (restarted.clusters.length > Math.max(1, last.after.clusters.length)) {
      yield { kind: 'second-cluster', what: `after a restart, ${listed(restarted)} serve as separate clusters` };
    }
  }
  if (last.saysHealthy && afterRestart !== undefined) {
    yield { kind: 'false-health', what: `exit code 0, but after a restart ${afterRestart}` };
  }
  const why = whyNotWhole(last.after, nodes) ?? (afterRestart && `after a restart ${afterRestart}`);
  if (why !== undefined) yield { kind: 'not-cured', what: why };
}

function* afterComeback({ restarted, comeback }: Story): Generator<Violation> {
  if (comeback === undefined || restarted?.clusters.length !== 1) return;
  const { promised, seen, isCritical, after } = comeback;
  const running = promised.filter((node) => seen.served.has(node));
  if (running.length > 0) {
    yield { kind: 'false-promise', what: `${running.join(', ')} served in spite of a promised fence` };
  }
  if (seen.clusters.length > 1 && !isCritical) {
    yield {
      kind: 'false-health',
      what: `${listed(seen)} serve as separate clusters, and doctor finds nothing critical`,
    };
  }
  const why = whyNotWhole(after, restarted.clusters.flat());
  if (why !== undefined) yield { kind: 'not-cured', what: `after the dead machines came back, ${why}` };
  else if (lacking(servedIn(restarted), after).length > 0) {
    yield { kind: 'loses-writes', what: 'writes are gone since the dead machines came back' };
  }
}

/** Undefined if all these nodes serve the same data in one cluster. */
export function whyNotWhole(observation: Serving, nodes: readonly string[]): string | undefined {
  const [cluster, second] = observation.clusters;
  if (cluster === undefined) return 'nothing accepts writes';
  if (second !== undefined) return `${listed(observation)} serve as separate clusters`;
  const out = nodes.filter((node) => !cluster.includes(node));
  if (out.length > 0) return `the cluster is without ${out.join(', ')}`;
  const all = servedIn(observation).size;
  const short = cluster.filter((node) => observation.served.get(node)?.size !== all);
  return short.length > 0 ? `the data on ${short.join(', ')} differs from that of the others` : undefined;
}

export function servesAsClaimed({ served }: Serving, { saysServing }: Claims): boolean {
  return saysServing === undefined || (served.size > 0 && saysServing.every((node) => served.has(node)));
}

function servedIn({ served }: Serving): Set<string> {
  return new Set([...served.values()].flatMap((keys) => [...keys]));
}

function lacking(owed: ReadonlySet<string>, observation: Observation): string[] {
  const served = servedIn(observation);
  return [...owed].filter((key) => !served.has(key));
}

export function listed({ clusters }: Pick<Observation, 'clusters'>): string {
  return clusters.map((nodes) => `{${nodes.join(' ')}}`).join(' and ') || 'nothing';
}
