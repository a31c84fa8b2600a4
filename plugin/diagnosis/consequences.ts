/** What follows from each fault, apart from the findings whose own evidence names it. `causes.ts` applies it. Pure. */
import { stepRunsAnyCommand, toAdviceStep } from '../../core/base/errors/advice.ts';
import { blamedEdit } from '../../core/base/protocol/blame.ts';
import { parseWebhookFailure } from '../../core/base/protocol/kubernetes-health.ts';
import { allCertificates, locksOutApiServer } from '../cluster/certificate-problems.ts';
import { reachableNodes } from '../cluster/cluster.ts';
import { clientsRejecting } from '../cluster/rejected-names.ts';
import { describeSlowDisk, findDiskTrouble, isFull } from './disk-trouble.ts';
import { type CausePair, componentOf, diskTroubleOf, hasFault, isUnexplained } from './own-evidence.ts';
import { componentDownRules, etcdDownRules, noQuorumRules, type Part, type RuleName, rulesAbout } from './parts.ts';
import { canRegainQuorum } from './quorum-evidence.ts';
import { findBrokenEtcdDependency, hasNoReadyApiServer } from './rules/control-plane/broken-components.ts';
import { loginComponent } from './rules/kubernetes/problem-findings.ts';
import { findExpulsion } from './rules/force-new-cluster.ts';
import { doLinksPreventQuorum } from './rules/quorum-in-doubt.ts';
import { doSlowDisksStallWrites } from './rules/speed.ts';

export interface Consequences {
  readonly of: readonly RuleName[];
  /** Must be false if the consequences would remain after the user has followed the cause's steps. */
  readonly when?: (pair: CausePair) => boolean;
  /** The first part that can't work. That explains every symptom there, and in the parts that depend on it. */
  readonly stops?: Part;
  /** Findings that are the same fault, seen by another rule. */
  readonly explains?: readonly RuleName[];
  /** Findings that only seem true because of this fault. They are dropped. */
  readonly disproves?: readonly RuleName[];
  /** Set if the consequences aren't limited to the cause's nodes. */
  readonly isClusterWide?: true;
  /** Set if the repair of the cause needs the evidence and the steps of the findings that it explains. */
  readonly sharesSteps?: true;
}

const addressRules: RuleName[] = ['address-wrong', 'address-lost', 'member-list-outdated', 'peer-urls-differ'];
const emptyClusterRules: RuleName[] = ['data-elsewhere', 'cluster-started-empty'];
const wrongDataRules: RuleName[] = [...emptyClusterRules, 'cluster-unclear', 'cluster-of-its-own'];
const dataLossRules: RuleName[] = [
  'cluster-newer-than-nodes',
  'cluster-started-empty',
  'cluster-of-its-own',
  'member-set-back',
  'writes-dropped',
  'data-set-aside',
  'initial-cluster-alone',
  'restore-refused',
  'agent-warning',
];
const missingObjectRules: RuleName[] = [
  'kubeconfig-unusable',
  'role-binding-missing',
  'kubeadm-object',
  'node-unregistered',
  'api-server-outdated',
];

const isCritical = ({ cause }: CausePair) => cause.severity === 'critical';
const hasMoved = (pair: CausePair) => isCritical(pair) || pair.cause.proof !== undefined;
const lacksDataMount = ({ cause, node }: CausePair) => hasFault(cause, node, 'data-not-mounted');
const blocksEtcd = ({ cause, node, cluster }: CausePair) =>
  cause.component !== undefined && findBrokenEtcdDependency(node, cluster)?.name === cause.component;
const hasLostRoles = ({ node }: CausePair) =>
  node.data?.deletion?.folders.some((folder) => folder.startsWith('clusterrole')) === true;
const willBeReplaced = ({ cause }: CausePair) =>
  cause.commands.some((step) => stepRunsAnyCommand(toAdviceStep(step), 'member replace'));

/** Whether the API server's address that the effect finds silent is this node's own. */
function hasSilentAddress({ effect, node, cluster }: CausePair): boolean {
  const { ownKubeconfig } = cluster;
  const urls =
    effect.rule === 'endpoint-down'
      ? cluster.nodes.flatMap(({ controlPlane }) => controlPlane?.endpoint?.url ?? [])
      : [ownKubeconfig !== undefined && 'server' in ownKubeconfig ? ownKubeconfig.server : ''];
  return urls.every((url) => [node.name, ...node.addresses].includes(URL.parse(url)?.hostname ?? ''));
}

/** In start-up order. The first row that fits wins. */
export const consequences: readonly Consequences[] = [
  {
    of: ['node-reset'],
    stops: 'member',
    explains: etcdDownRules,
    disproves: ['node-without-member', 'restore-refused'],
  },
  {
    of: ['node-reset'],
    when: (pair) => willBeReplaced(pair) && hasSilentAddress(pair),
    explains: ['endpoint-down', 'kubeconfig-server-down'],
    isClusterWide: true,
  },
  // A manifest that is written again would only point to the lost keys.
  { of: ['configuration-lost'], disproves: [...componentDownRules, 'node-without-member', 'restore-refused'] },
  { of: ['configuration-lost'], stops: 'member', explains: [...etcdDownRules, 'kubeconfig-server-down'] },
  {
    of: ['rebuild-unfinished'],
    disproves: [...etcdDownRules, ...componentDownRules, ...rulesAbout('certificates'), 'restore-refused'],
  },

  { of: ['disk-unwritable'], stops: 'member' },
  { of: ['disk-unwritable'], when: isAboutFullDataDisk, explains: ['disk-nearly-full', 'pod-disk-full'] },
  // On a full disk, etcd can start and then exit at its next write, so it isn't always found down.
  {
    of: ['disk-nearly-full'],
    when: ({ node }) =>
      node.controlPlane?.components.some((c) => c.role === 'etcd' && diskTroubleOf(c) === 'full') === true,
    stops: 'member',
  },
  {
    of: ['slow-disk'],
    when: ({ effect, node }) => effect.part === undefined && isSlow(node) && effect.where.includes(node.name),
    explains: ['member-stays-behind', 'reads-unconfirmed', 'writes-unconfirmed'],
  },
  {
    of: ['slow-disk'],
    when: ({ effect, node, cluster }) =>
      isSlow(node) && doSlowDisksStallWrites(cluster) && effect.rule !== 'member-down' && effect.rule !== 'quorum-lost',
    stops: 'member',
    isClusterWide: true,
  },

  // With two different manifests, the agent can't tell how to reach etcd.
  { of: ['manifest-copy'], when: isCritical, stops: 'member' },
  { of: componentDownRules, when: lacksDataMount, explains: ['peers-unreachable'], disproves: dataLossRules },
  { of: componentDownRules, when: lacksDataMount, explains: missingObjectRules, isClusterWide: true },
  {
    of: componentDownRules,
    when: (pair) => blocksEtcd(pair) && hasNoReadyApiServer(pair.cluster),
    disproves: ['quorum-unknown'],
  },
  { of: componentDownRules, when: blocksEtcd, stops: 'member' },
  { of: ['component-starting'], when: ({ cause }) => cause.part === 'member', stops: 'member' },

  {
    of: addressRules,
    when: hasMoved,
    stops: 'member',
    explains: ['member-down', 'peer-urls-differ', 'certificate-names', 'agent-silent', 'access', 'agents-cut-off'],
  },
  { of: addressRules, when: hasMoved, explains: ['peers-unreachable'], isClusterWide: true },
  // If the other members could form a quorum, its loss has another cause.
  {
    of: addressRules,
    when: (pair) => hasMoved(pair) && !canRegainQuorum(pair.cluster, pair.cause.where),
    explains: noQuorumRules,
    isClusterWide: true,
  },
  {
    of: ['peers-unreachable'],
    when: ({ cluster }) => doLinksPreventQuorum(cluster),
    explains: ['no-leader', 'quorum-unseen'],
    isClusterWide: true,
  },
  {
    of: ['peers-unreachable'],
    when: ({ node }) => node.details.member?.status.leader === '0',
    stops: 'api-server',
    explains: ['reads-unconfirmed', 'writes-unconfirmed'],
  },

  // No certificate can be issued until the CAs are back.
  { of: ['shared-keys-lost'], when: isCritical, explains: ['authority-missing', 'certificate-missing'] },
  { of: ['authority-not-yet-valid'], explains: ['certificate-not-yet-valid'] },
  // A file that holds the wrong certificate fails several checks at once.
  {
    of: ['certificate-key'],
    when: ({ cause, effect }) => effect.files?.every((file) => cause.files?.includes(file)) === true,
    explains: ['certificate-authority', 'certificate-names', 'certificate-usage'],
  },
  { of: ['component-down'], when: putsFilesBack, explains: ['certificate-unreadable'] },
  { of: rulesAbout('certificates'), when: keepsApiServerOut, stops: 'api-server' },
  {
    of: ['api-server-names'],
    when: ({ effect, node, cluster }) =>
      clientsRejecting(node, cluster).some(
        ({ on, login }) => effect.where.includes(on) && loginComponent(login?.holder ?? 'admin') === effect.component,
      ),
    explains: ['login-fails', 'kubernetes-service', 'kubelet-unreachable'],
    isClusterWide: true,
  },

  // Their rules look at the configured folder, which doesn't hold the data.
  { of: ['data-detached', 'data-stale'], disproves: ['member-set-back', 'initial-cluster-alone'] },
  { of: ['data-elsewhere'], disproves: dataLossRules },
  // These have the steps that take etcd off the folder.
  { of: emptyClusterRules, disproves: ['data-volatile', 'kubeadm-data-dir-differs'] },
  // Recording that folder in kubeadm's configuration would make the fault permanent.
  { of: ['data-volatile'], disproves: ['kubeadm-data-dir-differs'] },
  { of: wrongDataRules, stops: 'member' },
  { of: emptyClusterRules, explains: missingObjectRules, isClusterWide: true },
  { of: ['restore-unfinished'], when: isCritical, stops: 'member', explains: ['member-down', 'cluster-of-its-own'] },
  // The API server replaces a deleted kube-system namespace, which makes the cluster look new.
  { of: ['keys-deleted'], disproves: ['cluster-newer-than-nodes'] },
  { of: ['keys-deleted'], when: hasLostRoles, stops: 'api-server', explains: missingObjectRules, isClusterWide: true },
  // The API server's cache may be the last trace of the right data, so its restart has to wait.
  {
    of: [
      ...wrongDataRules,
      'cluster-newer-than-nodes',
      'member-ahead',
      'data-stale',
      'data-detached',
      'restore-unfinished',
    ],
    when: (pair) =>
      (isCritical(pair) || pair.cause.proof !== undefined) &&
      reachableNodes(pair.cluster).some(
        (node) => pair.effect.where.includes(node.name) && hasFault(pair.effect, node, 'cache-ahead'),
      ),
    explains: ['api-server-not-ready'],
    isClusterWide: true,
  },
  {
    of: ['force-new-cluster-left'],
    when: ({ effect, node, cluster }) => {
      const { expelled } = findExpulsion(cluster) ?? {};
      return effect.where.every((name) => expelled?.includes(name) === true || (expelled && name === node.name));
    },
    explains: ['cluster-unclear', 'node-without-member', 'initial-cluster-stale'],
    isClusterWide: true,
  },
  {
    of: ['salvageable', 'backups-found'],
    when: (pair) =>
      isCritical(pair) &&
      (pair.effect.rule === 'quorum-lost'
        ? pair.effect.commands.some((step) => toAdviceStep(step).intent === 'see-other-finding')
        : pair.effect.severity !== 'info'),
    explains: ['backups-found', 'quorum-lost'],
    isClusterWide: true,
    sharesSteps: true,
  },

  { of: ['quorum-lost'], stops: 'api-server', isClusterWide: true },
  {
    of: ['learner', 'node-without-member', 'node-reset', 'fenced'],
    when: ({ node, cluster }) => cluster.members.every((member) => member.node !== node.name || member.learner),
    explains: ['even-number'],
    isClusterWide: true,
  },

  // The manifests are only missing from the folder in which the kubelet wrongly looks.
  {
    of: componentDownRules,
    when: ({ cause, effect, node }) =>
      hasFault(cause, node, 'manifests-not-read') && hasFault(effect, node, 'manifest-missing'),
    explains: componentDownRules,
  },
  {
    of: componentDownRules,
    when: ({ cause, node }) => hasFault(cause, node, 'empty-prefix'),
    disproves: ['cluster-started-empty'],
  },
  {
    of: componentDownRules,
    when: ({ cause, node }) => hasFault(cause, node, 'cache-ahead'),
    disproves: ['api-server-outdated'],
  },
  { of: ['webhook-down', 'webhook-slow'], when: lostLeaseToWebhook, disproves: componentDownRules },
  { of: ['webhook-down'], when: cannotReviewAccess, explains: ['kubelet-unreachable'] },
  {
    of: ['role-binding-missing'],
    when: ({ cause, effect }) =>
      cause.component === 'kube-apiserver' && effect.evidence.some((line) => line.includes('Forbidden (user=')),
    disproves: ['kubelet-unreachable'],
  },
  // For each of the two rules, this value of `component` marks a finding about admin.conf.
  {
    of: ['login-fails', 'role-binding-missing'],
    when: ({ cause }) => cause.component === (cause.rule === 'login-fails' ? 'kube-apiserver' : undefined),
    explains: ['kubeconfig-unusable'],
    isClusterWide: true,
  },
  {
    of: ['login-fails', 'role-binding-missing', 'flag-wrong', ...rulesAbout('certificates')],
    when: isAboutSameClient,
    explains: ['lease-expired', 'component-stalled', 'kubelet-silent', 'node-unregistered'],
  },
];

function isSlow(node: CausePair['node']): boolean {
  return describeSlowDisk(node) !== undefined;
}

/** The agent reports one `no-room` obstacle for each full file system, so a second one means that the pods' is another. */
function isAboutFullDataDisk({ effect, node: { details, state } }: CausePair): boolean {
  return (
    (findDiskTrouble(details)?.cause === 'full' || isFull(details.disk)) &&
    (effect.rule === 'disk-nearly-full' || state?.obstacles.filter(({ reason }) => reason === 'no-room').length === 1)
  );
}

/** Whether going back to the component's last working files would replace all the files that the effect is about. */
function putsFilesBack({ cause, effect, node }: CausePair): boolean {
  const component = componentOf(cause, node);
  const earlier = component && blamedEdit(component);
  return (
    earlier?.barriers.length === 0 &&
    effect.files?.every((file) => earlier.changes.some(({ path }) => path === file)) === true
  );
}

/** The certificates on this node that the cause has found unusable. */
function unusableCertificates(pair: CausePair) {
  const { cause, node } = pair;
  return allCertificates(node.details).filter(({ file }) => isCritical(pair) && cause.files?.includes(file));
}

function keepsApiServerOut(pair: CausePair): boolean {
  return (
    pair.cause.rule === 'api-server-distrusts' ||
    unusableCertificates(pair).some(
      (report) =>
        ['apiserver', 'apiserver-etcd-client'].includes(report.role) || locksOutApiServer(report, pair.node.details),
    )
  );
}

function isAboutSameClient(pair: CausePair): boolean {
  const { component = 'kubelet' } = pair.effect;
  const role = component === 'kubelet' ? 'kubelet-client' : `${component.replace('kube-', '')}.conf`;
  return pair.cause.component === component || unusableCertificates(pair).some((report) => report.role === role);
}

/** A leader exits if a webhook keeps it from renewing its lease, so restarting it or restoring its files wouldn't help. */
function lostLeaseToWebhook(pair: CausePair): boolean {
  const { writes = [] } = pair.node.kubernetes ?? {};
  return (
    pair.effect.part === 'clients' &&
    isUnexplained(pair) &&
    writes.some(({ verb, resource, webhooks }) => verb === 'update' && resource === 'leases' && webhooks.length > 0)
  );
}

/** The kubelet asks the API server to review each request that it receives, and webhooks apply to those reviews too. */
function cannotReviewAccess({ effect, node }: CausePair): boolean {
  const { errors = [] } = node.evidence?.find(({ name }) => name === effect.component) ?? {};
  return errors.some(({ text }) => /authoriz|authenticat/i.test(text) && parseWebhookFailure(text) !== undefined);
}
