/**
 * Adds evidence from the nodes to every finding about a component, regardless of which rule produced the finding. Pure.
 */
import { type Component, isComponentHealthy, isMisconfigured } from '../../core/base/protocol/control-plane.ts';
import { type Cluster, type ReachableNode, reachableNodes } from '../cluster/cluster.ts';
import { componentDisplayName } from '../cluster/control-plane.ts';
import { describeFailureCauses } from '../repairs/config-repair/explain.ts';
import { type Clue, failedDependencies, listRuledOut, podNotStarted, repeatedErrors, type Suspect } from './clues.ts';
import { describeSlowDisk } from './disk-trouble.ts';
import { type Finding, isCause as isProven } from './finding.ts';
import { componentDownRules, type RuleName } from './parts.ts';
import { describeComponentState } from './rules/control-plane/broken-components.ts';
import { startTheRestStep, trialSteps } from './rules/control-plane/steps.ts';

/** The functions that collect clues, in the order in which their clues are shown. */
const clueSources: readonly ((suspect: Suspect) => readonly Clue[])[] = [
  failedDependencies,
  podNotStarted,
  repeatedErrors,
];

/** The component that each of these rules is about. Their findings don't set `component`. */
const impliedRoles: Partial<Record<RuleName, Component['role']>> = {
  'quorum-lost': 'etcd',
  'quorum-unseen': 'etcd',
  'quorum-unknown': 'etcd',
  'no-leader': 'etcd',
  'member-down': 'etcd',
  'api-server-not-ready': 'kube-apiserver',
  'kubelet-silent': 'kubelet',
};

/** Lists the finding's component on each affected node, or on every node if the finding is about the whole cluster. */
export function suspectsOf({ severity, rule, component: name, where }: Finding, cluster: Cluster): Suspect[] {
  if (severity === 'info') return [];
  return reachableNodes(cluster)
    .filter((node) => where.length === 0 || where.includes(node.name))
    .flatMap((node) =>
      (node.controlPlane?.components ?? [])
        .filter((component) => (name === undefined ? component.role === impliedRoles[rule] : component.name === name))
        .map((component) => ({ component, node, cluster })),
    );
}

export function withEvidence(finding: Finding, cluster: Cluster): Finding {
  const suspects = finding.causedBy === undefined ? suspectsOf(finding, cluster) : [];
  if (suspects.length === 0) return finding;
  const nodeClues = suspects.flatMap((suspect) =>
    cluesAbout(suspect).map((clue) => ({ ...clue, node: suspect.node.name })),
  );
  // Merge identical clues from different nodes, so that each is shown once.
  const clues = [...Map.groupBy(nodeClues, ({ evidence }) => evidence.join()).values()].map((group): Clue => ({
    isCause: group.some(isCause),
    steps: group.flatMap(({ steps = [] }) => steps),
    evidence: (group[0]?.evidence ?? []).map((line, index) =>
      index === 0 && (suspects.length > 1 || finding.where.length !== 1)
        ? `${[...new Set(group.map(({ node }) => node))].join(', ')}: ${line}`
        : line,
    ),
  }));
  const [causeClues, otherClues] = [clues.filter(isCause), clues.filter((clue) => !isCause(clue))];
  const linesOf = (sources: readonly Pick<Clue, 'evidence'>[]) => sources.flatMap(({ evidence }) => evidence);
  const causeSteps = causeClues.flatMap(({ steps = [] }) => steps);
  // A short report keeps only the first line, so a cause that a check has proven comes before the clues.
  const causes = finding.proof?.by === 'check' ? [finding, ...causeClues] : [...causeClues, finding];
  const withClues = {
    ...finding,
    files: [...(finding.files ?? []), ...nodeClues.flatMap(({ file }) => file ?? [])],
    evidence: linesOf([...causes, ...otherClues]),
  };
  const isComponentDown = componentDownRules.includes(finding.rule);
  const hasRemedy = (finding.remedies?.length ?? 0) > 0;
  if (isProven(finding)) return { ...withClues, commands: [...finding.commands, ...(hasRemedy ? [] : causeSteps)] };
  if (causeSteps.length > 0) {
    const proven = { ...withClues, proof: { by: 'check', seen: linesOf(causeClues) } as const };
    // The steps for a component without a known cause are only a restart, or a look at its log.
    if (isComponentDown) return { ...proven, remedies: [], commands: [...causeSteps, startTheRestStep] };
    return hasRemedy ? proven : { ...proven, commands: [...causeSteps, ...finding.commands] };
  }
  const ownErrors = isComponentDown ? suspects.flatMap(({ component }) => describeFailureCauses(component)) : [];
  const lastError = [...ownErrors, ...linesOf(otherClues)];
  return {
    ...withClues,
    evidence: withClues.evidence.filter((line) => !lastError.includes(line)),
    lastError: [...(finding.lastError ?? []), ...lastError],
    ruledOut: [...(finding.ruledOut ?? []), ...suspects.slice(0, 1).flatMap(listRuledOut)],
    commands: [...finding.commands, ...suspects.flatMap(({ node, component }) => trialSteps(node.name, component))],
  };
}

function isCause(clue: Clue): boolean {
  return clue.isCause === true;
}

function cluesAbout(suspect: Suspect): Clue[] {
  return clueSources.flatMap((source) => source(suspect));
}

/**
 * Describes a problem that would make this node's etcd fail whatever data it had. Undefined means only that we know of
 * no such problem, not that the data is to blame.
 */
export function causeOutsideData(node: ReachableNode, cluster: Cluster): string | undefined {
  const slowDisk = describeSlowDisk(node);
  if (slowDisk !== undefined) return slowDisk;
  const requiredRoles = node.details.etcd?.host === 'systemd' ? ['etcd'] : ['runtime', 'kubelet', 'etcd'];
  return (node.controlPlane?.components ?? [])
    .filter(({ role }) => requiredRoles.includes(role))
    .flatMap((component) => {
      if (component.faults.length > 0 || isMisconfigured(component)) {
        return `${componentDisplayName(component)} ${describeComponentState(component)}`;
      }
      if (component.role !== 'etcd' && isComponentHealthy(component)) return [];
      return cluesAbout({ component, node, cluster }).find(isCause)?.evidence ?? [];
    })[0];
}
