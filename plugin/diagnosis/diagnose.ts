import type { ExitCode } from '../../core/base/errors/failure.ts';
import type { Cluster } from '../cluster/cluster.ts';
import { adaptAdviceToCluster } from './adapt-advice.ts';
import { sortFindings, traceCauses, waitForSupervisors } from './causes.ts';
import { doesControlPlaneWork, listChecks, type Check } from './checks.ts';
import { copiesFrom } from './copies.ts';
import { findCutShortChecks } from './cut-short.ts';
import { withDifferences } from './differences.ts';
import { withEvidence } from './evidence.ts';
import { exitCodeOf, type Finding, type Rule, type ReportedFinding } from './finding.ts';
import { withoutInvalid } from './invalid-findings.ts';
import { findDataOfNewCluster, unrelatedBackupRule } from './older-cluster.ts';
import {
  addressesUnrecordedRule,
  addressLostRule,
  addressWrongRule,
  memberListOutdatedRule,
} from './rules/addresses.ts';
import { agentVersionMismatchRule, backupsUnsearchedRule, notInstalledRule } from './rules/agent-builds.ts';
import { backupProblemsRule, noRecentSnapshotRule, pkiNotSavedRule } from './rules/backups.ts';
import { keysDeletedRule, staleFolderRule } from './rules/better-copy.ts';
import {
  apiServerEtcdCaRule,
  caKeyAtRiskRule,
  memberCaMismatchRule,
  certificateTroublesRule,
  sharedKeysLostRule,
} from './rules/certificates.ts';
import {
  apiEndpointDownRule,
  kubeconfigMisdirectedRule,
  kubeconfigExpiredRule,
} from './rules/control-plane/address.ts';
import {
  apiServerNotReadyRule,
  componentBrokenRule,
  podDiskFullRule,
} from './rules/control-plane/broken-components.ts';
import { areAllNodesReset, nodeRenamedRule, nodeResetRule, rebuildUnfinishedRule } from './rules/control-plane/node.ts';
import {
  alarmsRule,
  defragLeftoversRule,
  diskNearlyFullRule,
  quotaNearlyFullRule,
  inodesLowRule,
  diskUnwritableRule,
} from './rules/data.ts';
import { forceNewClusterLeftSetRule } from './rules/force-new-cluster.ts';
import { formerMemberRule, strangerRule } from './rules/former-members.ts';
import { backupsFoundRule, hasNoUsableData } from './rules/found-backups.ts';
import { leasesRule } from './rules/kubernetes/leases.ts';
import { kubernetesProblemsRule } from './rules/kubernetes/problems.ts';
import { kubernetesUncheckedRule, kubernetesWritesRule, webhookBlocksExecRule } from './rules/kubernetes/writes.ts';
import { configurationLostRule } from './rules/lost-configuration.ts';
import { strayManifestCopyRule, unreadableManifestRule, wouldStartNewClusterRule } from './rules/manifests.ts';
import {
  evenVoterCountRule,
  memberDownRule,
  neverStartedRule,
  stillLearnerRule,
  authRequiredRule,
} from './rules/members.ts';
import {
  peerUrlMismatchRule,
  initialClusterStaleRule,
  memberListsDifferRule,
  nodeWithoutMemberRule,
  memberWithoutNodeRule,
  staleEtcdServersRule,
} from './rules/membership.ts';
import {
  clusterStartedEmptyRule,
  movedMemberDirectoryRule,
  memberAheadOfClusterRule,
  clusterOlderThanBackupRule,
  mountMissingRule,
  dataNotInspectedRule,
  memberDataRegressedRule,
  dataElsewhereRule,
} from './rules/missing-data.ts';
import { kubeadmDataDirRule, kubeadmSettingsRule } from './rules/kubeadm-settings.ts';
import { clusterNewerThanNodesRule } from './rules/newer-than-nodes.ts';
import { dataDetachedRule, dataVolatileRule, disabledAtBootRule } from './rules/next-start.ts';
import { objectsUnreadableRule } from './rules/objects.ts';
import {
  memberIsolatedRule,
  linearizableReadsFailRule,
  memberLaggingRule,
  writesDroppedRule,
  writesUnconfirmedRule,
  peersUnreachableRule,
  advertisedUrlsStaleRule,
} from './rules/replication.ts';
import { noLeaderRule, quorumUnknownRule, noReachableQuorumRule } from './rules/quorum-in-doubt.ts';
import { quorumLostRule } from './rules/quorum-lost.ts';
import { salvageableRule } from './rules/salvage.ts';
import { memberDamagedRule, corruptValuesRule, dataHashMismatchRule, revisionsDifferRule } from './rules/same-data.ts';
import { insecureListenersRule, looseFilePermissionsRule, trustsKubernetesCaRule } from './rules/security.ts';
import { ambiguousClusterRule, accidentalNewClusterRule } from './rules/several-clusters.ts';
import { clocksDifferRule, slowDiskRule } from './rules/speed.ts';
import { restoreUnfinishedRule } from './rules/unfinished-restore.ts';
import {
  restoreWouldBeRefusedRule,
  kubeadmRunningRule,
  directAccessRule,
  agentLinksRule,
  agentUnavailableRule,
  agentWarningsRule,
  noAgentRunningRule,
  fencedRule,
  unfinishedOperationRule,
} from './rules/upkeep.ts';
import {
  etcd37PrerequisiteRule,
  learnerRestartBugRule,
  unsafeUpgradeRule,
  upgradeUnfinishedRule,
} from './rules/versions.ts';
import { formerControlPlaneRule, workersDisconnectedRule } from './rules/workers.ts';
import { withUnprovenAnswer } from './unproven.ts';

/** What `kubectl etcd doctor -o json` prints. Fields are only ever added. */
export interface Diagnosis {
  readonly cluster: { readonly name: string; readonly uid: string | null; readonly etcdClusterId: string | null };
  readonly quorum: {
    readonly state: string;
    readonly voters: number;
    readonly needed: number;
    readonly voting: number;
  };
  /** Set if every component that `kubectl` depends on was checked and is running. */
  readonly controlPlaneWorks?: true;
  readonly critical: number;
  readonly warnings: number;
  readonly infos: number;
  readonly findings: readonly ReportedFinding[];
  readonly checks: readonly Check[];
}

/** The order here doesn't matter: `sortFindings` decides the order of the report. */
const rules: readonly Rule[] = [
  formerMemberRule,
  strangerRule,
  kubeadmRunningRule,
  rebuildUnfinishedRule,
  webhookBlocksExecRule,
  noAgentRunningRule,
  mountMissingRule,
  dataDetachedRule,
  dataVolatileRule,
  podDiskFullRule,
  dataElsewhereRule,
  keysDeletedRule,
  staleFolderRule,
  clusterStartedEmptyRule,
  forceNewClusterLeftSetRule,
  componentBrokenRule,
  sharedKeysLostRule,
  nodeRenamedRule,
  nodeResetRule,
  configurationLostRule,
  clusterNewerThanNodesRule,
  restoreUnfinishedRule,
  memberAheadOfClusterRule,
  writesDroppedRule,
  corruptValuesRule,
  addressWrongRule,
  addressLostRule,
  memberListOutdatedRule,
  addressesUnrecordedRule,
  peersUnreachableRule,
  quorumLostRule,
  diskUnwritableRule,
  salvageableRule,
  backupsFoundRule,
  backupsUnsearchedRule,
  noLeaderRule,
  noReachableQuorumRule,
  quorumUnknownRule,
  ambiguousClusterRule,
  accidentalNewClusterRule,
  memberDataRegressedRule,
  authRequiredRule,
  alarmsRule,
  memberDamagedRule,
  dataHashMismatchRule,
  revisionsDifferRule,
  memberDownRule,
  unfinishedOperationRule,
  backupProblemsRule,
  certificateTroublesRule,
  memberCaMismatchRule,
  apiServerEtcdCaRule,
  diskNearlyFullRule,
  inodesLowRule,
  quotaNearlyFullRule,
  defragLeftoversRule,
  fencedRule,
  neverStartedRule,
  stillLearnerRule,
  memberListsDifferRule,
  nodeWithoutMemberRule,
  memberWithoutNodeRule,
  peerUrlMismatchRule,
  advertisedUrlsStaleRule,
  movedMemberDirectoryRule,
  clusterOlderThanBackupRule,
  writesUnconfirmedRule,
  dataNotInspectedRule,
  memberLaggingRule,
  linearizableReadsFailRule,
  memberIsolatedRule,
  apiServerNotReadyRule,
  apiEndpointDownRule,
  kubeconfigMisdirectedRule,
  kubeconfigExpiredRule,
  formerControlPlaneRule,
  workersDisconnectedRule,
  kubernetesWritesRule,
  kubernetesProblemsRule,
  leasesRule,
  kubernetesUncheckedRule,
  objectsUnreadableRule,
  insecureListenersRule,
  trustsKubernetesCaRule,
  looseFilePermissionsRule,
  caKeyAtRiskRule,
  staleEtcdServersRule,
  strayManifestCopyRule,
  unreadableManifestRule,
  disabledAtBootRule,
  kubeadmDataDirRule,
  kubeadmSettingsRule,
  upgradeUnfinishedRule,
  restoreWouldBeRefusedRule,
  clocksDifferRule,
  slowDiskRule,
  evenVoterCountRule,
  agentUnavailableRule,
  agentVersionMismatchRule,
  agentWarningsRule,
  directAccessRule,
  agentLinksRule,
  wouldStartNewClusterRule,
  initialClusterStaleRule,
  learnerRestartBugRule,
  unsafeUpgradeRule,
  etcd37PrerequisiteRule,
  noRecentSnapshotRule,
  pkiNotSavedRule,
  unrelatedBackupRule,
];

/** Applies all rules to an inspection. Pure. */
export function diagnose(cluster: Cluster): { readonly diagnosis: Diagnosis; readonly exit: ExitCode } {
  const rawFindings = applyRules(cluster);
  const checks = listChecks(cluster, rawFindings);
  const findings = explainFindings(rawFindings, cluster);
  const diagnosis: Diagnosis = {
    ...summarizeCluster(cluster),
    ...(doesControlPlaneWork(checks) && !isInspectionIncomplete(rawFindings) && { controlPlaneWorks: true }),
    ...countBySeverity(findings),
    findings,
    checks,
  };
  return { diagnosis, exit: exitCodeOf(findings) };
}

function applyRules(cluster: Cluster): Finding[] {
  // If no agents are installed, report only that. The other rules would mistake the missing agents for machines that
  // are down.
  const applicableRules = cluster.apiServerView === undefined ? rules : [notInstalledRule];
  const candidates = applicableRules.flatMap((rule) => rule(cluster));
  const findings = withoutInvalid(candidates, cluster);
  return [...findings, ...findCutShortChecks(cluster, findings)];
}

/** Adds root causes, evidence from the nodes and configuration changes, then fits the advice to the cluster. */
function explainFindings(rawFindings: readonly Finding[], cluster: Cluster): ReportedFinding[] {
  let findings = traceCauses(rawFindings, cluster);
  findings = findings.map((finding) => withEvidence(finding, cluster));
  findings = withDifferences(sortFindings(findings), cluster);
  findings = waitForSupervisors(findings, cluster);
  // A difference may have turned out to be a proof, so sort again.
  findings = withUnprovenAnswer(sortFindings(findings), cluster);
  return adaptAdviceToCluster(findings, cluster);
}

function summarizeCluster(cluster: Cluster): Pick<Diagnosis, 'cluster' | 'quorum'> {
  const { identity, main, quorum, voters, quorumSize, activeVoters } = cluster;
  return {
    cluster: { name: identity.name, uid: identity.uid ?? null, etcdClusterId: main?.clusterId ?? null },
    quorum: { state: quorum, voters, needed: quorumSize, voting: activeVoters },
  };
}

function isInspectionIncomplete(findings: readonly Finding[]): boolean {
  return findings.some(({ rule }) => rule === 'kubeadm-running' || rule === 'check-incomplete');
}

function countBySeverity(findings: readonly Finding[]): Pick<Diagnosis, 'critical' | 'warnings' | 'infos'> {
  const count = (severity: Finding['severity']) => findings.filter((finding) => finding.severity === severity).length;
  return { critical: count('critical'), warnings: count('warning'), infos: count('info') };
}

/**
 * Whether the nodes are worth searching for backups: no member has usable data, or the cluster may have started empty.
 * The search also tells who can write to an abandoned data directory, and what etcd's history lacks after a deletion.
 */
export function needsBackupSearch(cluster: Cluster): boolean {
  return (
    hasNoUsableData(cluster) ||
    areAllNodesReset(cluster) ||
    findDataOfNewCluster(cluster) !== undefined ||
    copiesFrom('folder', cluster).length > 0 ||
    copiesFrom('history', cluster).some(({ deletion }) => deletion.unseen !== undefined)
  );
}
