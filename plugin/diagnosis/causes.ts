/** Folds each consequence into its cause, and decides the order of the findings. Pure. */
import { stepRunsAnyCommand, toAdviceStep } from '../../core/base/errors/advice.ts';
import { reachableNode, reachableNodes, type Cluster } from '../cluster/cluster.ts';
import type { Repair, RepairStep } from '../repairs/repair.ts';
import { type Consequences, consequences } from './consequences.ts';
import { type Finding, isCause, severityOrder, standingOf } from './finding.ts';
import { type CausePair, isUnexplained, namesCause } from './own-evidence.ts';
import { claimOf, dependsOn, noQuorumRules, partOfFinding, positionOf } from './parts.ts';
import { canRegainQuorum } from './quorum-evidence.ts';
import { diagnoseDownMember } from './why-down.ts';

interface Link extends CausePair, Pick<Consequences, 'isClusterWide' | 'sharesSteps'> {
  readonly kind: 'disproves' | 'explains' | 'stops' | 'is-named';
}

/**
 * Sets `causedBy` on each finding that follows from another, and drops those that another disproves. A consequence of a
 * proven cause gets that cause's steps, unless its own evidence has already led it to the same fault. Symptoms of one
 * unproven cause are folded too, but keep their steps.
 */
export function traceCauses(findings: readonly Finding[], cluster: Cluster): Finding[] {
  const links = new Map<Finding, Link>();
  const rootOf = (finding: Finding): Finding => {
    const link = links.get(finding);
    return link === undefined ? finding : rootOf(link.cause);
  };
  const candidates = findings.toSorted((a, b) => positionOf(a) - positionOf(b));
  for (const effect of findings) {
    // Two findings that explained each other would both disappear from the report.
    const causes = candidates.filter((cause) => rootOf(cause) !== effect);
    const link = findLink(effect, causes, cluster);
    if (link !== undefined) links.set(effect, link);
  }
  return findings.flatMap((finding) => {
    const { kind, sharesSteps, cause } = links.get(finding) ?? {};
    if (kind === undefined) return finding;
    if (kind === 'disproves') return [];
    const root = rootOf(finding);
    const causedBy = { rule: root.rule, what: root.what };
    if (sharesSteps) return { ...finding, causedBy, sharesSteps };
    // A consequence gets no repair while its cause stands. `explains` is the same fault, which either repair may cure.
    // A disk's fault may be known only from an old error, and `nodesWithBlockingDisk` tells whether it stands.
    // A lost quorum may have a cause on each node. Its remedies then start only the members that are ready for it.
    const hasOtherCauses = finding.rule === 'quorum-lost' && finding.where.some((node) => !cause?.where.includes(node));
    const mustWait = kind !== 'explains' && cause?.rule !== 'disk-unwritable' && !hasOtherCauses;
    const effect = { ...finding, causedBy, ...(mustWait && { remedies: [] }) };
    if (kind === 'is-named' || !isCause(root)) return effect;
    const snapshotSteps = finding.commands.map(toAdviceStep).filter(isSafetySnapshot);
    // Restart nothing while the cluster may be on the wrong data.
    const isOnWrongData = partOfFinding(root) === 'data' || root.rule === 'cluster-of-its-own';
    return { ...effect, commands: [...snapshotSteps, ...root.commands], ...(isOnWrongData && { remedies: [] }) };
  });
}

/** The repairs that end by starting pods, and can't cure a kubelet or a runtime. */
const restartingRepairs: readonly Repair['kind'][] = ['renew', 'rejoin', 'start', 'config-set'];

/**
 * Holds back a finding's repairs while the kubelet or the runtime is down on each of its nodes, for a proven reason of
 * its own. They would fail, and the finding may be no more than a sign of the same damage. The component's finding
 * takes over the severity, so that it comes first.
 */
export function waitForSupervisors(findings: readonly Finding[], cluster: Cluster): Finding[] {
  const blockers = findings.filter(
    (finding) =>
      finding.rule === 'component-down' &&
      (finding.part === 'runtime' || finding.part === 'kubelet') &&
      finding.causedBy === undefined &&
      isCause(finding) &&
      finding.where.every((node) => reachableNode(cluster, node)?.details.etcd?.host !== 'systemd'),
  );
  const restarts = ({ kind }: Pick<Repair, 'kind'>) => restartingRepairs.includes(kind);
  const isHeldStep = ({ repair }: RepairStep) => repair !== undefined && restarts(repair);
  const blockersOf = ({ where, causedBy, commands }: Finding) => {
    const perNode = where.map((node) => blockers.find((blocker) => blocker.where.includes(node)));
    const isHeld =
      causedBy === undefined && commands.map(toAdviceStep).some(isHeldStep) && !perNode.includes(undefined);
    return isHeld ? perNode.flatMap((blocker) => blocker ?? []) : [];
  };
  return findings.map((finding) => {
    if (blockers.includes(finding)) {
      const isCritical = findings.some((held) => held.severity === 'critical' && blockersOf(held).includes(finding));
      return isCritical ? { ...finding, severity: 'critical' } : finding;
    }
    const [blocker] = blockersOf(finding);
    if (blocker === undefined) return finding;
    const when = `once ${blocker.component ?? ''} works on ${finding.where.join(', ')}`;
    return {
      ...finding,
      remedies: (finding.remedies ?? []).filter((remedy) => !restarts(remedy)),
      commands: finding.commands
        .map(toAdviceStep)
        .map((step) => (isHeldStep(step) ? { when, args: ['doctor', '--fix'] } : step)),
    };
  });
}

/** Whether the step saves a snapshot as a precaution, rather than for a later step to restore. */
export function isSafetySnapshot(step: RepairStep): boolean {
  return stepRunsAnyCommand(step, 'snapshot save') && step.repair === undefined;
}

/**
 * A finding about several nodes counts as explained only if there is a cause on each of them, or we could hide a second
 * fault. A finding about the whole cluster, or about workers, needs an outage on every control-plane node.
 */
function findLink(effect: Finding, causes: readonly Finding[], cluster: Cluster): Link | undefined {
  const nodes = reachableNodes(cluster);
  const links = causes.flatMap((cause) =>
    nodes.filter(({ name }) => cause.where.includes(name)).flatMap((node) => linksOf({ cause, effect, node, cluster })),
  );
  const covering = (names: readonly string[], candidates: readonly Link[]) => {
    const matches = names.map((name) => candidates.find(({ node }) => node.name === name));
    return matches.includes(undefined) ? undefined : matches[0];
  };
  const ofKind = (wanted: Link['kind']) => links.filter(({ kind }) => kind === wanted);
  const explanations = links.filter(({ kind }) => kind !== 'disproves');
  const link = covering(effect.where, ofKind('disproves')) ?? explanations.find(({ isClusterWide }) => isClusterWide);
  if (link !== undefined) return link;
  // If starting the members wouldn't bring the quorum back, repairing what keeps them from starting isn't enough.
  if (effect.rule === 'quorum-lost' && !canRegainQuorum(cluster)) return covering(effect.where, ofKind('explains'));
  // Without a quorum, a member that only waits for the others needs no cause of its own.
  const isWaiting = (name: string) =>
    noQuorumRules.includes(effect.rule) &&
    nodes.some((node) => node.name === name && diagnoseDownMember(node, cluster)?.cause === 'waiting');
  return (
    covering(effect.where, explanations) ??
    covering(
      effect.where.filter((name) => !isWaiting(name)),
      explanations,
    ) ??
    covering(
      cluster.nodes.map(({ name }) => name),
      ofKind('stops'),
    )
  );
}

function linksOf(pair: CausePair): Link[] {
  const { cause, effect, node, cluster } = pair;
  if (standingOf(cause) === 'observation') return [];
  const part = partOfFinding(effect);
  const links = consequences.flatMap(({ of: rules, when, stops, explains, disproves, ...scope }): Link[] => {
    if (!rules.includes(cause.rule) || when?.(pair) === false) return [];
    if (isCause(cause)) {
      if (disproves?.includes(effect.rule)) return [{ ...pair, kind: 'disproves' }];
      if (explains?.includes(effect.rule)) return [{ ...pair, ...scope, kind: 'explains' }];
    }
    if (stops === undefined || !(part === stops || dependsOn(part, stops))) return [];
    const effectNodes = scope.isClusterWide
      ? reachableNodes(cluster).filter(({ name }) => effect.where.includes(name))
      : [];
    const isFolded = [node, ...effectNodes].every((effectNode) => isUnexplained({ ...pair, node: effectNode }));
    return isFolded ? [{ ...pair, ...scope, kind: 'stops' }] : [];
  });
  return isCause(cause) && namesCause(pair) ? [{ ...pair, kind: 'is-named' }, ...links] : links;
}

export interface CauseGroup<Item extends Finding> {
  readonly cause: Item;
  readonly effects: readonly Item[];
  /** The highest severity among the cause and its effects. */
  readonly severity: Finding['severity'];
}

const tiers = ['cause', 'symptom', 'risk', 'observation'];

/**
 * The one order of the report and of the repairs. Within each severity: what is proven to be broken, what fails for an
 * unproven reason, what may break later, and what was only observed. Each of these is in start-up order.
 */
function compare(first: CauseGroup<Finding>, second: CauseGroup<Finding>): number {
  const rank = ({ cause, effects, severity }: CauseGroup<Finding>) => {
    const isRisk = claimOf(cause.rule) === 'risk' && effects.every(({ rule }) => claimOf(rule) === 'risk');
    return severityOrder.indexOf(severity) * tiers.length + tiers.indexOf(isRisk ? 'risk' : standingOf(cause));
  };
  return rank(first) - rank(second) || positionOf(first.cause) - positionOf(second.cause);
}

export function sortFindings(findings: readonly Finding[]): Finding[] {
  const alone = (cause: Finding) => ({
    cause,
    effects: findings.filter((effect) => follows(effect, cause)),
    severity: cause.severity,
  });
  return findings
    .map(alone)
    .toSorted(compare)
    .map(({ cause }) => cause);
}

function follows({ causedBy }: Finding, { rule, what }: Finding): boolean {
  return causedBy?.rule === rule && causedBy.what === what;
}

/** @param findings sorted by `sortFindings`. */
export function groupByCause<Item extends Finding>(findings: readonly Item[]): CauseGroup<Item>[] {
  const rootOf = (effect: Item) => findings.find((cause) => follows(effect, cause)) ?? effect;
  return [...Map.groupBy(findings, rootOf)]
    .map(([cause, group]) => ({
      cause,
      effects: group.filter((finding) => finding !== cause),
      severity: (group[0] ?? cause).severity,
    }))
    .toSorted(compare);
}
