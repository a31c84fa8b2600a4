/**
 * The checks that a healthy cluster must pass, and their results. The lack of a finding doesn't count as a pass. Pure.
 */
import { factNames, facts, type FactName } from '../../core/api/facts.ts';
import type { KubernetesHealth, NodeCheckName } from '../../core/base/protocol/kubernetes-health.ts';
import { listFirstNames } from '../../core/base/text/first-names.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { abandonedClusterFailure } from '../cluster/missed-fences.ts';
import { cutShortChecks, nodesToAskAgain } from './cut-short.ts';
import { sortBySeverity, type Finding } from './finding.ts';
import { isRule, partOf, type RuleName, rulesAbout } from './parts.ts';
import { isControlPlaneHealthy } from './rules/control-plane/broken-components.ts';
import { hasUnprovenLeader, offlineWorkersIn } from './rules/kubernetes/leases.ts';
import { findKubernetesProblems, hasExcusedProblem } from './rules/kubernetes/problems.ts';
import { healthReports } from '../cluster/kubernetes-reports.ts';

export interface Check {
  /** A stable identifier. */
  readonly name: string;
  /** What is checked, as a phrase that completes the sentence "doctor checks ...". */
  readonly subject: string;
  readonly state: 'passed' | 'failed' | 'not-checked';
  /** Why the check failed or wasn't run. Absent if it passed. */
  readonly why?: string;
  /** Set if the check wasn't run for lack of a working API server. */
  readonly lacksApiServer?: true;
}

type RuleFilter = (rule: RuleName) => boolean;

function anyOf(...names: readonly RuleName[]): RuleFilter {
  return (rule) => names.includes(rule);
}

interface CheckDefinition extends Pick<Check, 'name' | 'subject'> {
  /** Matches the rules whose findings make this check fail. Undefined for a check that the nodes run themselves. */
  readonly rules: RuleFilter | undefined;
  /** Why the check couldn't be completed. Undefined if it was. */
  readonly whyUnchecked: (cluster: Cluster) => string | undefined;
  /** The fact that the check reads. */
  readonly fact?: FactName;
}

function factCheck(fact: FactName, name: string, subject: string, rules: RuleFilter): CheckDefinition {
  const whyUnchecked = (cluster: Cluster) =>
    whyUnread(fact, cluster) ??
    (cluster.nodes.some((node) => node[fact] !== undefined) ? undefined : 'no node was asked');
  return { name, subject, rules, whyUnchecked, fact };
}

function whyUnread(fact: FactName, { nodes }: Cluster): string | undefined {
  return nodes.flatMap(({ name, unread }) =>
    [unread[fact] ?? unread.details ?? []].flat().map(({ what }) => `${name}: ${what}`),
  )[0];
}

function kubernetesCheck(
  name: string,
  subject: string,
  rules: CheckDefinition['rules'],
  whyUncheckedIn: (report: KubernetesHealth) => string | undefined,
): CheckDefinition {
  const whyUnchecked = (cluster: Cluster) => {
    const reports = healthReports(cluster);
    const [firstReason] = reports.flatMap((report) =>
      [whyUncheckedIn(report) ?? []].flat().map((why) => `${report.node}: ${why}`),
    );
    return reports.length === 0
      ? 'no working API server was queried'
      : (whyUnread('kubernetes', cluster) ?? firstReason);
  };
  return { name, subject, rules, whyUnchecked, fact: 'kubernetes' };
}

function nodeCheck(name: NodeCheckName, subject: string): CheckDefinition {
  return kubernetesCheck(name, subject, undefined, ({ checks, unchecked }) => {
    if (checks === undefined) return unchecked ?? 'the agent did not run this check';
    const check = checks.find((candidate) => candidate.name === name);
    if (check === undefined) return "this check does not apply to the cluster's installer";
    return check.problems.length > 0 ? 'a component has just started, or has another problem' : check.unchecked;
  });
}

const readableObjectsCheck = factCheck(
  'unreadableObjects',
  'objects',
  'whether all objects are readable',
  anyOf('objects-unreadable'),
);

const checkDefinitions: readonly CheckDefinition[] = [
  factCheck(
    'details',
    'members',
    "etcd's members",
    anyOf(
      'quorum-lost',
      'no-leader',
      'quorum-unseen',
      'quorum-unknown',
      'member-down',
      'member-never-started',
      'member-stays-behind',
      'member-cut-off',
      'writes-unconfirmed',
      'writes-dropped',
      'member-lists-differ',
      'member-on-no-node',
      'member-list-outdated',
      'member-ahead',
      'member-set-back',
      'member-damaged',
      'alarm-corrupt',
      'alarm-nospace',
      'former-member',
    ),
  ),
  {
    name: 'same-data',
    subject: 'whether the members have the same data',
    rules: anyOf('values-corrupt', 'hashes-differ', 'revisions-differ'),
    whyUnchecked: ({ respondingNodes, members }) =>
      respondingNodes.length === Math.max(1, members.length) &&
      (members.length === 1 || respondingNodes.every(({ hash }) => hash !== undefined))
        ? undefined
        : 'a member sent no hash; large databases are not hashed',
  },
  factCheck('details', 'certificates', 'certificates', anyOf(...rulesAbout('certificates'))),
  {
    ...readableObjectsCheck,
    whyUnchecked: (cluster) =>
      cluster.nodes.some(({ unreadableObjects }) => unreadableObjects?.isComplete === false)
        ? 'the scan ended before it had read all objects'
        : readableObjectsCheck.whyUnchecked(cluster),
  },
  factCheck(
    'backups',
    'backups',
    'backups',
    (rule) =>
      rule === 'behind-backup' ||
      (partOf(rule) === 'backups' &&
        !isRule(
          rule,
          'backup-of-another-cluster',
          'backup-not-encrypted',
          'pki-not-saved',
          'drill-failed',
          'work-held-back',
        )),
  ),
  {
    name: 'components',
    subject: "the control plane's components",
    rules: anyOf('component-down', 'component-starting', 'component-unstable', 'api-server-not-ready', 'endpoint-down'),
    whyUnchecked: (cluster) =>
      whyUnread('controlPlane', cluster) ??
      cutShortChecks(cluster).flatMap(({ node, component, why }) =>
        component === undefined ? [] : `${node}: ${component}: ${why}`,
      )[0] ??
      (isControlPlaneHealthy(cluster) ? undefined : 'not every component was seen running'),
    fact: 'controlPlane',
  },
  kubernetesCheck('writes', 'writes', anyOf('webhook-down', 'kubernetes-writes-fail'), ({ writes, unchecked }) =>
    writes.some(({ result }) => result === 'passed')
      ? unchecked
      : (writes[0]?.why ?? unchecked ?? 'no test write was sent'),
  ),
  kubernetesCheck('leaders', "the controllers' leases", anyOf('lease-expired'), ({ leaders, unchecked }) =>
    leaders.length > 0 && leaders.every(({ state }) => state !== 'expired')
      ? undefined
      : (unchecked ?? 'no renewal was seen'),
  ),
  kubernetesCheck(
    'kubelets',
    "the kubelets' leases",
    anyOf('kubelet-silent', 'worker-cut-off', 'worker-certificate', 'worker-address'),
    (report) =>
      report.silentKubelets?.length === offlineWorkersIn(report).length
        ? undefined
        : (report.unchecked ?? 'no renewal was seen'),
  ),
  {
    name: 'kubeconfig',
    subject: 'your kubeconfig',
    rules: anyOf('kubeconfig-missing', 'kubeconfig-expired', 'kubeconfig-unusable', 'kubeconfig-server-down'),
    whyUnchecked: ({ ownKubeconfig: kubeconfig }) => {
      if (kubeconfig?.trouble !== 'none') return 'the kubeconfig was not tested against this cluster';
      return kubeconfig.isRestricted ? 'the login works, but lacks permission for a test write' : undefined;
    },
  },
  nodeCheck('logins', "the nodes' kubeconfigs"),
  nodeCheck('permissions', 'permissions'),
  nodeCheck('cache', "a sample of the API server's cache"),
  nodeCheck('node', 'Nodes'),
  nodeCheck('controllers', "the controllers' work"),
  nodeCheck('versions', 'version skew'),
  nodeCheck('service', 'the kubernetes Service'),
  nodeCheck('discovery', 'API discovery'),
  nodeCheck('kubeadm', "kubeadm's objects"),
];

export function listChecks(cluster: Cluster, findings: readonly Finding[]): Check[] {
  const checks = checkDefinitions.map(({ name, subject, rules, whyUnchecked, fact }): Check => {
    const failingFinding =
      rules === undefined
        ? sortBySeverity(findKubernetesProblems(cluster, name))[0]
        : findings.find(({ rule }) => rules(rule));
    // An info-level finding makes a vital check "not checked" instead of failed. For example, a login that was removed
    // on purpose can't be tested, but the control plane works without it.
    const isWaived = failingFinding?.severity === 'info' && vitalChecks.has(name);
    if (failingFinding !== undefined) {
      return { name, subject, state: isWaived ? 'not-checked' : 'failed', why: failingFinding.what };
    }
    const uncheckedReason = abandonedClusterFailure(cluster)?.what ?? whyUnchecked(cluster);
    const lacksApiServer = fact === 'kubernetes' && healthReports(cluster).length === 0;
    return uncheckedReason === undefined
      ? { name, subject, state: 'passed' }
      : { name, subject, state: 'not-checked', why: uncheckedReason, ...(lacksApiServer && { lacksApiServer }) };
  });
  const unreadFactChecks = factNames
    .filter((name) => checkDefinitions.every(({ fact }) => fact !== name))
    .flatMap((name): Check[] => {
      const [subject, uncheckedReason] = [facts[name].checks, whyUnread(name, cluster)];
      return subject === undefined || uncheckedReason === undefined
        ? []
        : [{ name, subject, state: 'not-checked', why: uncheckedReason }];
    });
  return [...silentMachineChecks(cluster), ...checks, ...unreadFactChecks];
}

function silentMachineChecks({ unidentifiedMachines = [] }: Cluster): Check[] {
  if (unidentifiedMachines.length === 0) return [];
  return [
    { name: 'machines', subject: unidentifiedMachines.join(', '), state: 'not-checked', why: 'no answer by SSH' },
  ];
}

/**
 * The checks that must not fail for the control plane to count as working. They can fail even while every component is
 * running.
 */
const vitalChecks = new Set(['writes', 'leaders', 'logins', 'permissions', 'cache', 'controllers']);

export function doesControlPlaneWork(checks: readonly Check[]): boolean {
  return checks.every(({ name, state }) =>
    name === 'components' ? state === 'passed' : !vitalChecks.has(name) || state !== 'failed',
  );
}

/** Whether the cluster may look healthy only because its components started too recently to have failed yet. */
export function isTooEarlyToTell(cluster: Cluster, findings: readonly Finding[], waitedSeconds = 0): boolean {
  return (
    findings.every(({ severity, rule }) => severity === 'info' || rule === 'check-incomplete') &&
    (nodesToAskAgain(cluster).length > 0 ||
      findings.some(({ rule }) => rule === 'kubernetes-starting') ||
      hasUnprovenLeader(cluster) ||
      hasExcusedProblem(cluster, waitedSeconds))
  );
}

const maxListedSubjects = 3;

/** Returns one sentence that lists what wasn't checked, for a report that found no problems. */
export function describeUnchecked(checks: readonly Check[]): string {
  const skippedChecks = checks.filter(({ state }) => state === 'not-checked');
  if (skippedChecks.length === 0) return 'Pod networks, DNS and workloads were not checked.';
  const subjects = [
    ...new Set(skippedChecks.map(({ subject, lacksApiServer }) => (lacksApiServer ? 'Kubernetes' : subject))),
  ];
  return `Not checked: pod networks, DNS, workloads, ${listFirstNames(subjects, maxListedSubjects)} (-o yaml says why).`;
}
