/** A table of which findings can cause which other findings. `causes.ts` applies it. Pure. */
import { stepRunsAnyCommand, toAdviceStep } from '../../core/errors/advice.ts';
import { reachableNodes } from '../cluster/cluster.ts';
import {
  blockersOfEtcd,
  cannotReviewAccess,
  componentOf,
  componentsPreventQuorum,
  failsOnCertificates,
  failsOnEtcdDisk,
  failsOnFullDataDisk,
  failsOnTlsWithEtcd,
  filesOf,
  hasFault,
  hasLostRoles,
  hasOwnCause,
  isAboutCertificate,
  isAboutRuntime,
  isCertain,
  isDataDiskFull,
  isDownFor,
  isLockedOutOfEtcd,
  lacksOnlyPki,
  lostLeaseToWebhook,
  onlyLostLease,
  startedWithoutDataMount,
  putsCertificatesBack,
  sharesFullDataDisk,
  waitsForDisks,
  type CausePair,
} from './cause-conditions.ts';
import { describeSlowDisk, diskTroubleInMessage } from './disk-trouble.ts';
import { componentDownRules, etcdDownRules, noQuorumRules, type RuleName } from './parts.ts';
import { canRegainQuorum } from './quorum-evidence.ts';
import { hasNoReadyApiServer } from './rules/control-plane/broken-components.ts';
import { clientsRejecting } from './rules/kubernetes/server-names.ts';
import { expelledNodes } from './rules/manifests.ts';
import { doNamesPreventQuorum } from './rules/quorum-in-doubt.ts';

export interface Explanation {
  /**
   * The rules whose findings can be the cause. The table must have no cycles, in which a rule indirectly causes itself.
   */
  readonly causes: readonly RuleName[];
  /**
   * The rules whose findings the cause explains. Defaults to the symptom rules of every part that depends on the
   * cause's part (see `parts.ts`).
   */
  readonly effects?: readonly RuleName[];
  /**
   * Whether the cause explains the effect in this case. Must return false if the effect would remain after the user
   * follows the cause's steps.
   */
  readonly applies: (pair: CausePair) => boolean;
  /** Set if a cause on one node explains the effect on all nodes. */
  readonly isClusterWide?: true;
  /**
   * Set if the effect would mislead the user. `advice` replaces its steps with the cause's, `repair` also drops its
   * remedies, and `finding` drops the whole effect.
   */
  readonly misleading?: 'advice' | 'repair' | 'finding';
  /** Set if the repair of the cause needs the effect's evidence and steps. Requires `isClusterWide`. */
  readonly sharesSteps?: true;
}

const apparentDataLossRules: RuleName[] = [
  'cluster-newer-than-nodes',
  'cluster-started-empty',
  'cluster-of-its-own',
  'member-set-back',
  'data-set-aside',
  'initial-cluster-alone',
  'restore-refused',
  'agent-warning',
];
const addressChangeRules: RuleName[] = ['address-wrong', 'address-lost', 'member-list-outdated'];
const badCertificateRules = (['authority', 'certificate'] as const).flatMap((kind) =>
  (['expired', 'not-yet-valid', 'missing', 'unreadable', 'key', 'authority', 'names'] as const).map(
    (problem) => `${kind}-${problem}` as const,
  ),
);

const missingObjectRules: RuleName[] = [
  'kubeconfig-unusable',
  'role-binding-missing',
  'kubeadm-object',
  'node-unregistered',
  'api-server-outdated',
];
const emptyClusterRules: RuleName[] = ['data-elsewhere', 'cluster-started-empty'];
const wrongDataRules: RuleName[] = [...emptyClusterRules, 'cluster-unclear', 'cluster-of-its-own'];

/** The first matching entry wins, so the general cases come last. */
export const explanations: readonly Explanation[] = [
  {
    causes: ['node-reset'],
    effects: ['node-without-member', 'restore-refused'],
    applies: () => true,
    misleading: 'finding',
  },
  // `member rejoin` needs an etcd configuration, which a reinstalled machine gets only from `member replace`.
  {
    causes: ['node-reset'],
    effects: ['fenced'],
    applies: ({ cause }) => cause.commands.some((step) => stepRunsAnyCommand(toAdviceStep(step), 'member replace')),
    misleading: 'finding',
  },
  { causes: ['node-reset'], effects: [...etcdDownRules, 'kubelet-silent'], applies: () => true, misleading: 'advice' },
  {
    causes: ['rebuild-unfinished'],
    effects: [...etcdDownRules, ...componentDownRules, ...badCertificateRules, 'restore-refused'],
    applies: isCertain,
    misleading: 'finding',
  },
  {
    causes: ['node-without-member'],
    effects: ['restore-refused'],
    applies: ({ effect }) => effect.refusedFor === 'etcd-not-found',
  },
  // No member can be added until --force-new-cluster is removed.
  {
    causes: ['force-new-cluster-left'],
    effects: ['node-without-member'],
    applies: ({ effect, node, cluster }) =>
      node.details.member !== undefined && effect.where.every((name) => expelledNodes(cluster).includes(name)),
    isClusterWide: true,
  },
  { causes: ['authority-not-yet-valid'], effects: ['certificate-not-yet-valid'], applies: isCertain },
  // With a wrong mount, folder or prefix, the cluster only appears to have lost its data. Hide the data-loss findings,
  // because no restore or rejoin is needed.
  {
    causes: componentDownRules,
    // `writes-dropped` is included because it compares the running etcd with files that this etcd doesn't use.
    effects: [...apparentDataLossRules, 'writes-dropped'],
    applies: startedWithoutDataMount,
    misleading: 'finding',
  },
  // Hide these effects, because their rules check the configured folder, which the running etcd doesn't use.
  {
    causes: ['data-detached'],
    effects: ['member-set-back', 'initial-cluster-alone'],
    applies: () => true,
    misleading: 'finding',
  },
  { causes: ['restore-unfinished'], effects: ['member-down', 'cluster-of-its-own'], applies: isCertain },
  // Each edit of etcd's manifest during the restore restarts etcd, which can cost other components their leases.
  { causes: ['restore-unfinished'], effects: componentDownRules, applies: onlyLostLease },
  // Here etcd's missing manifest isn't a separate problem. Putting it back would start a member that the cluster
  // doesn't accept.
  {
    causes: ['restore-unfinished', 'node-without-member'],
    effects: ['component-down'],
    applies: (pair) =>
      pair.cluster.quorum === 'kept' &&
      (pair.cause.rule === 'node-without-member' || isCertain(pair)) &&
      componentOf(pair)?.role === 'etcd' &&
      hasFault(pair.effect, pair, 'manifest-missing'),
  },
  { causes: ['data-elsewhere'], effects: apparentDataLossRules, applies: () => true, misleading: 'finding' },
  // The API server replaces a deleted kube-system namespace, which makes the cluster look new.
  { causes: ['keys-deleted'], effects: ['cluster-newer-than-nodes'], applies: () => true, misleading: 'finding' },
  { causes: ['data-stale'], effects: ['member-set-back'], applies: () => true, misleading: 'finding' },
  // Without its roles, the API server forbids even the kubelet's probes.
  {
    causes: ['keys-deleted'],
    effects: componentDownRules,
    applies: (pair) =>
      hasLostRoles(pair) && componentOf(pair)?.failingProbes?.some(({ status }) => status === 403) === true,
    misleading: 'repair',
  },
  {
    causes: ['keys-deleted'],
    effects: [...missingObjectRules, 'kubernetes-service', 'kubernetes-writes-fail'],
    applies: hasLostRoles,
    isClusterWide: true,
    misleading: 'repair',
  },
  { causes: ['keys-deleted'], applies: (pair) => hasLostRoles(pair) && !hasOwnCause(pair) },
  // A cluster that started empty has none of the objects that kubeadm created.
  {
    causes: [...emptyClusterRules, 'component-down'],
    effects: missingObjectRules,
    applies: (pair) => emptyClusterRules.includes(pair.cause.rule) || startedWithoutDataMount(pair),
    isClusterWide: true,
    misleading: 'advice',
  },
  // The API server's cache may be the last trace of the correct data, so don't offer to restart the API server yet.
  {
    causes: [
      ...wrongDataRules,
      'cluster-newer-than-nodes',
      'member-ahead',
      'data-stale',
      'data-detached',
      'restore-unfinished',
    ],
    effects: ['api-server-not-ready'],
    applies: ({ cause, effect, cluster }) =>
      (cause.severity === 'critical' || cause.rule === 'cluster-newer-than-nodes') &&
      reachableNodes(cluster).some(
        (node) => effect.where.includes(node.name) && hasFault(effect, { node }, 'cache-ahead'),
      ),
    isClusterWide: true,
    misleading: 'repair',
  },
  {
    causes: ['salvageable'],
    effects: ['backups-found'],
    applies: ({ effect }) => effect.severity !== 'info',
    isClusterWide: true,
    sharesSteps: true,
  },
  {
    causes: ['salvageable', 'backups-found'],
    effects: ['quorum-lost'],
    applies: (pair) =>
      isCertain(pair) && pair.effect.commands.some((step) => toAdviceStep(step).intent === 'see-other-finding'),
    isClusterWide: true,
    sharesSteps: true,
  },
  { causes: ['fenced'], effects: ['member-down'], applies: (pair) => isDownFor(pair, 'fenced') },
  { causes: ['operation-open'], effects: ['member-down'], applies: (pair) => isDownFor(pair, 'operation') },
  { causes: ['etcd-wants-user'], effects: etcdDownRules, applies: (pair) => isDownFor(pair, 'wants-user') },
  { causes: ['address-wrong', 'address-lost'], effects: ['member-cut-off'], applies: isCertain },
  {
    causes: ['learner', 'node-without-member', 'node-reset', 'fenced'],
    effects: ['even-number'],
    applies: ({ node, cluster }) => cluster.members.every((member) => member.node !== node.name || member.learner),
    isClusterWide: true,
  },
  {
    causes: componentDownRules,
    effects: ['cluster-started-empty'],
    applies: (pair) => hasFault(pair.cause, pair, 'empty-prefix'),
    misleading: 'finding',
  },
  // Unreadable objects can keep an API server from becoming ready, because it must first list the Secrets.
  {
    causes: ['objects-unreadable'],
    effects: componentDownRules,
    applies: (pair) =>
      componentOf(pair)?.faults.length === 0 && componentOf(pair)?.error?.includes('informer-sync') === true,
  },
  {
    causes: componentDownRules,
    effects: ['quorum-unknown'],
    applies: (pair) => blockersOfEtcd(pair).length > 0 && hasNoReadyApiServer(pair.cluster),
    misleading: 'finding',
  },
  // With two different manifests, the agent can't tell how to reach etcd.
  { causes: ['manifest-copy'], effects: ['quorum-unknown', 'member-down'], applies: isCertain, misleading: 'advice' },
  {
    causes: addressChangeRules,
    effects: [...noQuorumRules, 'peers-unreachable'],
    // If the other members could form a quorum, its loss has another cause.
    applies: (pair) =>
      isCertain(pair) && (pair.effect.rule === 'peers-unreachable' || !canRegainQuorum(pair.cluster, pair.cause.where)),
    isClusterWide: true,
    misleading: 'advice',
  },
  { causes: addressChangeRules, effects: ['member-down'], applies: isCertain, misleading: 'advice' },
  {
    causes: componentDownRules,
    effects: etcdDownRules,
    applies: (pair) => blockersOfEtcd(pair).length > 0 && isDownFor(pair, 'stopped', 'no-manifest', 'unread'),
  },
  { causes: componentDownRules, effects: ['quorum-lost'], applies: componentsPreventQuorum, isClusterWide: true },
  { causes: componentDownRules, effects: ['peers-unreachable'], applies: startedWithoutDataMount },
  {
    causes: ['disk-unwritable'],
    effects: etcdDownRules,
    applies: (pair) => isDownFor(pair, 'disk-full', 'disk-faulty'),
  },
  { causes: ['disk-unwritable'], effects: componentDownRules, applies: failsOnEtcdDisk },
  // Replace the advice to free space with the cause's steps, because space can't be freed on a disk that rejects
  // writes.
  { causes: ['disk-unwritable'], effects: ['disk-nearly-full'], applies: isDataDiskFull, misleading: 'advice' },
  { causes: ['disk-unwritable'], effects: ['pod-disk-full'], applies: sharesFullDataDisk, misleading: 'advice' },
  {
    causes: ['disk-nearly-full'],
    effects: ['restore-refused'],
    applies: (pair) => sharesFullDataDisk(pair) && pair.effect.refusedFor === 'no-room',
  },
  // On a full disk, etcd can start and then exit at its next write, so it isn't always found down.
  { causes: ['disk-nearly-full'], effects: componentDownRules, applies: failsOnFullDataDisk },
  {
    causes: ['pod-disk-full'],
    effects: componentDownRules,
    applies: (pair) => diskTroubleInMessage(componentOf(pair)?.error ?? '')?.cause === 'full',
  },
  {
    causes: ['slow-disk'],
    effects: [
      'no-leader',
      'quorum-unknown',
      'reads-unconfirmed',
      'writes-unconfirmed',
      'kubernetes-unchecked',
      'kubernetes-writes-fail',
      'lease-expired',
      ...componentDownRules,
    ],
    applies: waitsForDisks,
    isClusterWide: true,
    misleading: 'advice',
  },
  {
    causes: ['slow-disk'],
    effects: ['member-down', 'member-stays-behind', 'reads-unconfirmed', 'writes-unconfirmed'],
    applies: ({ node }) => describeSlowDisk(node) !== undefined && node.details.process?.state === 'running',
    misleading: 'advice',
  },
  {
    causes: ['peers-unreachable'],
    effects: ['no-leader', 'quorum-unseen'],
    applies: ({ cluster }) => doNamesPreventQuorum(cluster),
    isClusterWide: true,
    misleading: 'advice',
  },
  {
    causes: ['mount-missing', 'data-elsewhere'],
    effects: etcdDownRules,
    applies: (pair) => isDownFor(pair, 'unmounted'),
  },
  { causes: ['component-down'], effects: ['restore-refused'], applies: isAboutRuntime, misleading: 'advice' },
  { causes: ['component-down'], effects: ['certificate-unreadable'], applies: putsCertificatesBack },
  // No certificate can be issued until the CAs are back.
  {
    causes: ['shared-keys-lost'],
    effects: ['authority-missing', 'certificate-missing'],
    applies: isCertain,
    misleading: 'advice',
  },
  {
    causes: ['shared-keys-lost'],
    effects: componentDownRules,
    applies: (pair) => isCertain(pair) && lacksOnlyPki(pair),
  },
  {
    causes: ['shared-keys-lost', ...badCertificateRules],
    effects: etcdDownRules,
    applies: (pair) => isCertain(pair) && isDownFor(pair, 'certificates'),
  },
  {
    causes: badCertificateRules,
    effects: ['api-server-not-ready'],
    applies: (pair) =>
      componentOf(pair) === undefined && isAboutCertificate(pair, 'apiserver', 'apiserver-etcd-client'),
  },
  { causes: badCertificateRules, effects: ['api-server-not-ready'], applies: failsOnCertificates },
  { causes: ['certificate-missing', 'certificate-key'], effects: ['component-down'], applies: failsOnCertificates },
  {
    causes: badCertificateRules,
    effects: etcdDownRules,
    applies: (pair) =>
      isDownFor(pair, 'stopped') && failsOnCertificates({ ...pair, effect: { ...pair.effect, component: 'etcd' } }),
  },
  { causes: ['api-server-distrusts'], effects: componentDownRules, applies: failsOnTlsWithEtcd },
  { causes: ['certificate-names'], effects: componentDownRules, applies: isLockedOutOfEtcd },
  // A file that holds the wrong certificate fails several checks at once, so treat the key mismatch as the cause of the
  // rest.
  {
    causes: ['certificate-key'],
    effects: ['certificate-authority', 'certificate-names', 'certificate-usage'],
    applies: (pair) => filesOf(pair.effect, pair).every((file) => filesOf(pair.cause, pair).includes(file)),
  },
  {
    causes: badCertificateRules,
    effects: ['lease-expired'],
    applies: (pair) =>
      isAboutCertificate(pair, 'apiserver', `${pair.effect.component?.replace('kube-', '') ?? ''}.conf`),
  },
  {
    causes: badCertificateRules,
    effects: ['kubelet-silent'],
    applies: (pair) => isAboutCertificate(pair, 'apiserver', 'kubelet-client'),
  },
  {
    causes: ['api-server-not-ready'],
    effects: ['api-server-outdated'],
    applies: (pair) => componentOf(pair)?.faults.some(({ kind }) => kind === 'cache-ahead') === true,
    misleading: 'finding',
  },
  {
    causes: ['api-server-names'],
    effects: ['login-fails'],
    applies: ({ effect, node, cluster }) =>
      clientsRejecting(node, cluster).some(
        ({ on, component }) => effect.where.includes(on) && component === effect.component,
      ),
    isClusterWide: true,
    misleading: 'advice',
  },
  {
    causes: ['api-server-names'],
    effects: ['kubernetes-service'],
    applies: ({ node }) =>
      (node.kubernetes?.checks ?? [])
        .flatMap(({ problems }) => problems)
        .every((problem) => problem.kind !== 'service' || problem.uncovered !== undefined),
    misleading: 'advice',
  },
  {
    causes: ['role-binding-missing'],
    effects: ['kubelet-unreachable'],
    // Recognize a missing permission by the kubelet's error, which then names the forbidden user.
    applies: ({ cause, effect }) =>
      cause.component === 'kube-apiserver' && effect.evidence.some((line) => line.includes('Forbidden (user=')),
    misleading: 'finding',
  },
  { causes: ['webhook-down'], effects: ['kubelet-unreachable'], applies: cannotReviewAccess, misleading: 'advice' },
  {
    causes: ['login-fails', 'role-binding-missing'],
    effects: ['kubeconfig-unusable'],
    // Only a cause that concerns admin.conf counts. For each of the two rules, this value of `component` identifies
    // such a finding.
    applies: ({ cause }) => cause.component === (cause.rule === 'login-fails' ? 'kube-apiserver' : undefined),
    isClusterWide: true,
    misleading: 'advice',
  },
  {
    causes: ['login-fails', 'role-binding-missing', 'flag-wrong'],
    effects: ['lease-expired', 'component-stalled', 'kubelet-silent', 'node-unregistered'],
    applies: ({ cause, effect }) => cause.component === (effect.component ?? 'kubelet'),
  },
  {
    causes: ['webhook-down', 'webhook-slow'],
    effects: componentDownRules,
    applies: lostLeaseToWebhook,
    misleading: 'finding',
  },
  // After these outages, nothing that depends on the broken part can be expected to work.
  {
    causes: [...addressChangeRules, ...wrongDataRules, 'node-reset', 'quorum-lost'],
    applies: (pair) => isCertain(pair) && !hasOwnCause(pair),
  },
  {
    causes: componentDownRules,
    applies: (pair) => startedWithoutDataMount(pair) && isCertain(pair) && !hasOwnCause(pair),
  },
];
