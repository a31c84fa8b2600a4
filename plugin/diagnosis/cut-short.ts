/**
 * Finds the checks that timed out or failed. They haven't passed, because the fault may be just what we couldn't see. A
 * check that doesn't apply, or that the caller's role may not run, isn't one of them. Pure.
 */
import { type FactName, factNames, facts } from '../../core/api/facts.ts';
import { listFirstNames } from '../../core/base/text/first-names.ts';
import { isCheckFailure } from '../cluster/ask-agent.ts';
import { type Cluster, type InspectedNode, reachableNodes } from '../cluster/cluster.ts';
import type { Finding } from './finding.ts';

interface CutShortCheck {
  readonly node: string;
  /** Completes "doctor could not check ...". */
  readonly subject: string;
  readonly why: string;
  readonly component?: string;
}

const subjectOfFact: Partial<Record<FactName, string>> = {
  report: "etcd's process",
  memberList: 'the member list',
  access: "the agent's enrollment",
  backups: 'the backups',
  stores: 'the stores',
};

/** `data` has a rule of its own, and `earlierData` only adds to another finding. */
const exemptFacts: readonly FactName[] = ['data', 'earlierData'];

export function cutShortChecks(cluster: Cluster): CutShortCheck[] {
  return reachableNodes(cluster).flatMap((node) => {
    const { name, unread, unreadableObjects, hashFailure } = node;
    const failedFacts = factNames.flatMap((fact) => {
      const failure = exemptFacts.includes(fact) ? undefined : unread[fact];
      if (failure === undefined || !isCheckFailure(failure)) return [];
      return { subject: facts[fact].checks ?? subjectOfFact[fact] ?? fact, why: failure.what };
    });
    return [
      ...failedFacts,
      ...unfinishedParts(node),
      ...(hashFailure === undefined
        ? []
        : [{ subject: 'whether the members have the same data', why: hashFailure.what }]),
      ...(cluster.publicationFailure?.node === name
        ? [{ subject: 'whether the workers know this control plane', why: cluster.publicationFailure.what }]
        : []),
      ...(unreadableObjects?.isComplete === false
        ? [{ subject: 'whether all objects are readable', why: 'the scan ended before it had read all objects' }]
        : []),
    ].map((check) => ({ node: name, ...check }));
  });
}

/** The checks that an agent gave up on, in reports that it did send. */
function unfinishedParts({ controlPlane, kubernetes }: InspectedNode): Omit<CutShortCheck, 'node'>[] {
  const kubernetesChecks = [
    { ...kubernetes, subject: "Kubernetes' webhooks and leases" },
    ...(kubernetes?.checks ?? []).map((check) => ({ ...check, subject: `Kubernetes (${check.name})` })),
  ];
  return [
    ...(controlPlane?.components ?? []).flatMap(({ name, cutShort }) =>
      cutShort === undefined ? [] : { subject: name, component: name, why: cutShort },
    ),
    ...kubernetesChecks.flatMap(({ subject, isCutShort, unchecked = '' }) =>
      isCutShort === true ? { subject, why: unchecked } : [],
    ),
  ];
}

/** The nodes whose agents may finish their checks at a second attempt, since their timeouts are short. */
export function nodesToAskAgain({ nodes }: Cluster): string[] {
  return nodes.filter((node) => unfinishedParts(node).length > 0).map(({ name }) => name);
}

const maxListedSubjects = 3;

/**
 * One finding for each node. It is a warning if the cluster would otherwise pass as healthy. Beside a real problem it is
 * a note, and a node whose etcd is out of service gets none, because that is why its checks fail.
 */
export function findCutShortChecks(cluster: Cluster, findings: readonly Finding[]): Finding[] {
  const problems = findings.filter(({ severity }) => severity !== 'info');
  const isExplained = (node: string) =>
    problems.length > 0 &&
    (cluster.quorum !== 'kept' || !cluster.respondingNodes.some(({ name }) => name === node)) &&
    problems.some(({ where }) => where.length === 0 || where.includes(node));
  return [...Map.groupBy(cutShortChecks(cluster), ({ node }) => node)]
    .filter(([node]) => !isExplained(node))
    .map(([node, checks]) => ({
      severity: problems.length === 0 ? 'warning' : 'info',
      rule: 'check-incomplete',
      what: `doctor could not check ${listFirstNames(
        checks.map(({ subject }) => subject),
        maxListedSubjects,
      )} on ${node}`,
      where: [node],
      evidence: checks.map(({ subject, why }) => `${subject}: ${why}`),
      commands: [{ on: node, note: 'see whether the node is overloaded', run: 'uptime; free -m' }],
    }));
}
