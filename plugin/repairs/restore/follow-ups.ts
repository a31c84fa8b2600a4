/**
 * Follow-up tasks for the parts of the restored data that no longer match reality. They are computed before the
 * restore, and printed after it.
 */
import type { Message } from '../../../core/base/errors/advice.ts';
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import type { DataLossDocument, LiveComparison } from '../../../core/data/compare/compare-snapshot.ts';
import type { KeyCount, KeyDiffGroup, KeyDiffSummary } from '../../../core/data/compare/difference.ts';
import { minorOf, parseVersion } from '../../../core/base/versions/etcd-versions.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import type { PendingHelmRelease } from '../../../core/data/kubernetes/helm-releases.ts';
import { newestVersion } from '../../../core/data/kubernetes/release.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { isApiServer } from '../../../core/cluster/operation/workload.ts';
import { restartKubeletCommand } from '../../../core/base/text/shell.ts';
import { formatResourceCount, listRbacRevivedByRestore } from '../../compare/data-loss-lines.ts';
import { agentNamespace } from '../../connect/kubeconfig/cluster.ts';
import type { RestorableNode } from './restorable-node.ts';

type FollowUp = NonNullable<Plan['aftermath']>[number];

/** Lists the tasks, the most urgent first. */
export function restoreFollowUps(
  snapshot: Pick<SnapshotFacts, 'clusterUid' | 'hasAgents' | 'manifest' | 'webhooks' | 'pendingReleases'>,
  dataLoss: DataLossDocument,
  {
    bumped,
    losesNothing = false,
    controlPlane = [],
    installedAt = [],
    isDeclared = false,
    registered = [],
    hasNewCa = false,
    replacesOtherCluster = false,
  }: {
    readonly bumped: boolean;
    /** Set if the snapshot is known to have every write, although etcd can't be read for a comparison. */
    readonly losesNothing?: boolean;
    /** The control-plane node names. */
    readonly controlPlane?: readonly string[];
    /** When each agent's DaemonSet was installed. Agents that never had one aren't listed. */
    readonly installedAt?: readonly string[];
    /** Set if Helm or another tool has deployed the agents. */
    readonly isDeclared?: boolean;
    /** The nodes that the restore itself registers and labels. */
    readonly registered?: readonly string[];
    /**
     * Set if the control plane's CA differs from the snapshot's. The current data then belongs to another control
     * plane, so its differences aren't changes made since the snapshot.
     */
    readonly hasNewCa?: boolean;
    /** Set if etcd serves another cluster than the snapshot's, so a comparison shows nothing that was revoked. */
    readonly replacesOtherCluster?: boolean;
  },
): FollowUp[] {
  const followUps: FollowUp[] = [];
  const lostGroups = dataLoss.live === null ? [] : dataLoss.lost.groups;
  const hadDaemonSet =
    installedAt.length > 0 ||
    lostGroups.some(({ resource, namespace }) => resource === 'daemonsets' && namespace === agentNamespace);
  const { hasAgents, manifest, pendingReleases = [] } = snapshot;
  if (!losesNothing) followUps.push(...stuckReleaseFollowUps(pendingReleases));
  if (isDeclared) followUps.push(...(losesNothing ? [] : [reapplyValuesFollowUp(hasAgents)]));
  // A snapshot without kube-system isn't from Kubernetes.
  else if (hadDaemonSet && !hasAgents && snapshot.clusterUid !== undefined) {
    followUps.push({
      what: 'the snapshot was taken before the agents were installed, so it lacks their DaemonSet. The agents on the nodes keep running',
      next: advise`$ kubectl etcd install`,
    });
  } else if (
    hasAgents &&
    manifest !== undefined &&
    installedAt.some((timestamp) => Date.parse(timestamp) > Date.parse(manifest.time))
  ) {
    followUps.push({
      what: 'the agents were reinstalled after this snapshot, so the restored DaemonSet is out of date. The agents on the nodes are unchanged',
      next: advise`install again, with the flags you last used: $ kubectl etcd install`,
    });
  }
  if (dataLoss.live !== null) followUps.push(...lostNodeFollowUps(dataLoss.lost, registered, controlPlane));
  if (!bumped && !losesNothing) {
    followUps.push({
      what: 'the revision was not bumped: API server watches may show objects that no longer exist',
      next: 'restart the kubelets of all other nodes, and the pods of every controller and operator',
    });
  }
  if (snapshot.webhooks.length > 0) {
    followUps.push({
      what: `webhooks may refuse writes until their pods run again: ${formatExampleNames([{ keys: snapshot.webhooks.length, examples: snapshot.webhooks }])}`,
      next: advise`$ kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations`,
    });
  }
  if (hasNewCa) return followUps;
  // Salvaged data is the last state that its cluster had.
  const isLastState = losesNothing || (replacesOtherCluster && manifest?.salvaged !== undefined);
  if (!isLastState) followUps.push(...permissionFollowUps(snapshot, replacesOtherCluster ? { live: null } : dataLoss));
  if (dataLoss.live !== null) followUps.push(...lostCredentialFollowUps(dataLoss));
  const lostPodCount = lostGroups
    .filter(({ resource }) => resource === 'pods')
    .reduce((sum, { keys }) => sum + keys, 0);
  if (lostPodCount > 0) {
    followUps.push({
      what: `${lostPodCount} ${lostPodCount === 1 ? 'pod is' : 'pods are'} not in the restored data, so the kubelets will stop any that are running`,
      next: advise`$ kubectl get pods -A -w`,
    });
  }
  return followUps;
}

function reapplyValuesFollowUp(hasAgents: boolean): FollowUp {
  const stateDescription = hasAgents
    ? "the agents' DaemonSet and Secrets are as old as the snapshot"
    : "the snapshot lacks the agents' DaemonSet";
  return {
    what: `${stateDescription}. The agents keep their current stores and schedules`,
    next: 'apply your current values and Secrets again, with Helm or from Git',
  };
}

const maxNamedReleases = 5;

function stuckReleaseFollowUps(pendingReleases: readonly PendingHelmRelease[]): FollowUp[] {
  const followUps = pendingReleases
    .slice(0, maxNamedReleases)
    .map(({ namespace, name, secret, status }) => ({
      what: `the snapshot has the Helm release ${namespace}/${name} as ${status}, so Helm will refuse to upgrade it`,
      next: advise`delete the unfinished revision: $ kubectl -n ${namespace} delete secret ${secret}; then deploy the release again`,
    }));
  if (followUps.length === pendingReleases.length) return followUps;
  return [...followUps, { what: 'more Helm releases are pending', next: advise`$ helm list -A --pending` }];
}

/**
 * The maximum number of characters in a list of names, so that a follow-up task stays within the plan's length limit.
 */
const maxListLength = 1_500;

/**
 * Tasks for the Nodes that joined after the snapshot. Names every Node, in several tasks if necessary, because no other
 * record of them survives the restore.
 */
function lostNodeFollowUps(
  { groups, nodes }: KeyDiffSummary,
  registeredNodes: readonly string[],
  controlPlaneNodes: readonly string[],
): FollowUp[] {
  const { keys = 0, examples = [] } = groups.find(({ resource }) => resource === 'nodes') ?? {};
  const unnamedCount = keys - (nodes ?? examples).length;
  const names = (nodes ?? examples).filter((name) => !registeredNodes.includes(name));
  let totalLength = 0;
  const nameBatches = Map.groupBy(
    [...names, ...(unnamedCount > 0 ? [formatResourceCount(unnamedCount, 'other nodes')] : [])],
    (name) => Math.floor((totalLength += name.length + 2) / maxListLength),
  );
  return [
    ...[...nameBatches.values()].map((batch) => ({
      what: `${batch.join(', ')} joined after this snapshot, and will not register again without a restart`,
      next: advise`on each of them: $ ${restartKubeletCommand()}`,
    })),
    ...relabelFollowUps(
      names.filter((name) => controlPlaneNodes.includes(name)),
      unnamedCount === 0,
    ),
  ];
}

/**
 * Tasks for credentials created since the snapshot. Only tokens stop working: a certificate stays valid without its
 * signing request, and a password without its Secret.
 */
function lostCredentialFollowUps(comparison: LiveComparison): FollowUp[] {
  const { groups, secrets } = comparison.lost;
  const groupsOf = (resourceName: string) => groups.filter(({ resource }) => resource === resourceName);
  const followUpIfAny = (counts: readonly KeyCount[], what: string, next: Message): FollowUp[] =>
    counts.some(({ keys }) => keys > 0) ? [{ what: `${what}: ${formatExampleNames(counts)}`, next }] : [];
  return [
    ...followUpIfAny(
      groupsOf('serviceaccounts').filter((group) => !areControllerAccounts(group, comparison)),
      'service accounts created since the snapshot are gone, so their tokens are no longer valid',
      'recreate those that you need, and restart their pods',
    ),
    ...followUpIfAny(
      secrets === undefined ? [] : [secrets.bootstrapTokens],
      'bootstrap tokens created since the snapshot are no longer valid',
      advise`for a new one: $ kubeadm token create`,
    ),
    ...followUpIfAny(
      secrets === undefined ? groupsOf('secrets') : [secrets.others],
      'Secrets created since the snapshot are gone',
      'recreate those that you need',
    ),
    ...followUpIfAny(
      secrets === undefined ? [] : [secrets.helmRecords],
      'Helm installs and upgrades since the snapshot are undone',
      advise`see which ones to repeat: $ helm list -A`,
    ),
  ];
}

/** Whether these are the service accounts of controllers that an upgrade added. Kubernetes recreates them. */
function areControllerAccounts({ namespace, keys, examples }: KeyDiffGroup, dataLoss: LiveComparison): boolean {
  if (namespace !== 'kube-system') return false;
  const prefix = 'clusterrolebindings/system:controller:';
  const bindings = dataLoss.lost.permissions.filter((name) => name.startsWith(prefix));
  return keys <= bindings.length && examples.every((name) => bindings.includes(`${prefix}${name}`));
}

const maxNamedPermissions = 3;

/** Warns that permissions revoked since the snapshot are in force again. */
function permissionFollowUps(
  { clusterUid }: Pick<SnapshotFacts, 'clusterUid'>,
  dataLoss: LiveComparison | { readonly live: null },
): FollowUp[] {
  const next = advise`see who has access now: $ kubectl get clusterrolebindings,rolebindings -A -o wide; if you had deleted a binding on purpose, delete it again`;
  if (dataLoss.live === null) {
    return clusterUid === undefined
      ? []
      : [{ what: 'roles and bindings that were deleted or changed since the snapshot are in force again', next }];
  }
  const revivedPermissions = listRbacRevivedByRestore(dataLoss);
  if (revivedPermissions.length === 0) return [];
  const total = revivedPermissions.reduce((sum, { count }) => sum + count, 0);
  const listedNames = revivedPermissions
    .slice(0, maxNamedPermissions)
    .map(({ text }) => text.slice(0, maxListLength / maxNamedPermissions));
  const what =
    listedNames.length < revivedPermissions.length
      ? `${formatResourceCount(total, 'permissions')} are in force again, such as ${listedNames.join(', ')}`
      : `permissions in force again: ${listedNames.join(', ')}`;
  return [{ what, next }];
}

/**
 * Advice for nodes that need their control-plane label again. A kubelet isn't allowed to set that label, so kubeadm
 * adds it after registration. A node without the label gets no agent pod.
 */
function relabelFollowUps(knownNodes: readonly string[], areAllNamed: boolean): FollowUp[] {
  const nodes = [...knownNodes, ...(areAllNamed ? [] : ['NODE'])].join(' ');
  if (nodes === '') return [];
  return [
    {
      what: `${knownNodes.length === 0 ? 'any control-plane node that joined after the snapshot' : knownNodes.join(', ')} registers without the control-plane label and taint`,
      next: advise`once the node has registered, add them: $ ${`kubectl label node ${nodes} ${controlPlaneRoleLabel}= node.kubernetes.io/exclude-from-external-load-balancers=`}; $ ${`kubectl taint node ${nodes} ${controlPlaneRoleLabel}=:NoSchedule`}`,
    },
  ];
}

const controlPlaneRoleLabel = 'node-role.kubernetes.io/control-plane';

/** Lists the first few names, as in `worker-8, worker-9 and 3 more`. */
function formatExampleNames(groups: readonly Omit<KeyDiffGroup, 'resource'>[]): string {
  const exampleNames = groups.flatMap(({ examples, namespace }) =>
    examples.map((name) => (namespace === undefined ? name : `${namespace}/${name}`)),
  );
  const unlistedCount = groups.reduce((sum, { keys }) => sum + keys, 0) - Math.min(exampleNames.length, 5);
  return `${exampleNames.slice(0, 5).join(', ')}${unlistedCount > 0 ? ` and ${unlistedCount} more` : ''}`;
}

/**
 * Warns about nodes without a known API server. An API server may still be running there without its manifest
 * (k8s#112814), and would serve the old state from its cache.
 */
export function missingApiServerWarnings(
  nodes: readonly RestorableNode[],
  { clusterUid }: Pick<SnapshotFacts, 'clusterUid'>,
) {
  const names = nodes
    .filter(
      ({ nodeState }) =>
        nodeState.workloads.some(({ by }) => by === 'static-pod') && !nodeState.workloads.some(isApiServer),
    )
    .map(({ name }) => name);
  if (clusterUid === undefined || names.length === 0) return [];
  return [
    {
      what: `no API server found on ${names.join(', ')} (no manifest in the kubelet's folder, no unit), so none is stopped or started there`,
      next: advise`check that none is running there (crictl ps); if its manifest was moved away, put it back after the restore`,
    },
  ];
}

interface VersionGap {
  readonly isOtherMinor: boolean;
  readonly isSnapshotNewer: boolean;
  /** The warning that is shown in the plan. */
  readonly warning: Message;
  readonly followUp: { readonly what: string; readonly next: Message };
}

/**
 * Compares the snapshot's Kubernetes version with the control plane's. Undefined if either is unknown, if they are
 * equal, or if the snapshot only has a newer patch release.
 */
export function kubernetesVersionGap(
  {
    kubernetesVersion: snapshotVersion = '',
    hasKubeadmConfig,
  }: Pick<SnapshotFacts, 'kubernetesVersion' | 'hasKubeadmConfig'>,
  nodeStates: readonly Pick<NodeState, 'node' | 'kubernetesVersion'>[],
): VersionGap | undefined {
  const runningVersion = newestVersion(nodeStates.map(({ kubernetesVersion }) => kubernetesVersion)) ?? '';
  const [parsedSnapshot, parsedRunning] = [parseVersion(snapshotVersion), parseVersion(runningVersion)];
  if (parsedSnapshot === undefined || parsedRunning === undefined) return undefined;
  const minorsBehind = parsedRunning.minor - parsedSnapshot.minor;
  if (minorsBehind === 0 && parsedSnapshot.patch >= parsedRunning.patch) return undefined;
  const buildVersionGap = (effect: string, planAdvice: Message, next: Message): VersionGap => {
    const what = `the snapshot is from ${minorsBehind < 0 ? 'a newer' : 'an older'} Kubernetes, v${snapshotVersion}, and the control plane stays at v${runningVersion}`;
    return {
      isOtherMinor: minorsBehind !== 0,
      isSnapshotNewer: minorsBehind < 0,
      warning: advise`${what}. ${effect}; ${planAdvice}`,
      followUp: { what, next },
    };
  };
  if (minorsBehind < 0) {
    return buildVersionGap(
      'Its API server may fail to read newer objects, and drops the fields that it does not know',
      `if you can, upgrade the control plane to v${snapshotVersion} first, or use a snapshot from Kubernetes ${minorOf(runningVersion)}`,
      `upgrade the control plane to v${snapshotVersion} now`,
    );
  }
  if (minorsBehind > 1) {
    return buildVersionGap(
      'Kubernetes does not support skipping a minor version, and may fail to read old objects',
      `if you can, use a newer snapshot, or restore to a control plane of v${snapshotVersion} and upgrade that`,
      `look for objects that cannot be decoded in the API server's log; update the add-ons${hasKubeadmConfig === true ? ' and kubeadm-config' : ''} for v${runningVersion}`,
    );
  }
  const node = nodeStates.find(({ kubernetesVersion }) => kubernetesVersion === runningVersion)?.node ?? '';
  // Advise --etcd-upgrade=false: etcd is already upgraded, and kubeadm would restart it without the settings that the
  // restore has made.
  const upgradeAdvice =
    hasKubeadmConfig === true
      ? advise`redo any later edits of kubeadm-config; repeat the upgrade with your installer, or on ${node}: $ kubeadm upgrade apply v${runningVersion} --etcd-upgrade=false`
      : `repeat the upgrade to v${runningVersion} with your installer`;
  return buildVersionGap(
    'It can read the data, but cluster settings and add-ons such as kube-proxy go back to before the upgrade',
    advise`after the restore, ${upgradeAdvice}`,
    upgradeAdvice,
  );
}

/**
 * Separates built-in roles, which differ between any two minor versions of Kubernetes, from permissions that someone
 * has withdrawn. The only bindings that count as built-in are those of Kubernetes' controllers.
 */
export function separateBuiltInRoles(
  document: DataLossDocument,
  gap: Pick<VersionGap, 'isOtherMinor' | 'isSnapshotNewer'> | undefined,
): { readonly rest: DataLossDocument; readonly builtInRoles: readonly string[] } {
  if (document.live === null || gap?.isOtherMinor !== true) return { rest: document, builtInRoles: [] };
  const { broughtBack, setBack } = document;
  // Upgrades never delete roles. So if a role exists only in an older snapshot, somebody has deleted it, even if its
  // name looks built-in.
  const addedPermissions = gap.isSnapshotNewer ? broughtBack.permissions : [];
  const builtInRoles = [
    ...addedPermissions.filter((name) => /^clusterrole(?:binding)?s\/system:controller:/.test(name)),
    ...(setBack?.permissions ?? []).filter((name) => /^clusterroles\/(?:system:.*|admin|edit|view)$/.test(name)),
  ];
  const withoutBuiltInRoles = (summary: KeyDiffSummary): KeyDiffSummary => ({
    ...summary,
    permissions: summary.permissions.filter((name) => !builtInRoles.includes(name)),
  });
  return {
    rest: {
      ...document,
      broughtBack: withoutBuiltInRoles(broughtBack),
      setBack: setBack && withoutBuiltInRoles(setBack),
    },
    builtInRoles,
  };
}
