/** What to say about a snapshot from another Kubernetes version. A restore changes the data, but no program. Pure. */
import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import type { DataLossDocument } from '../../../core/compare/compare-snapshot.ts';
import type { KeyDiffSummary } from '../../../core/compare/difference.ts';
import { minorOf, parseVersion } from '../../../core/etcd-versions.ts';
import { newestVersion } from '../../../core/kubernetes/release.ts';
import type { NodeState } from '../../../core/operation/messages.ts';

export interface VersionGap {
  readonly isOtherMinor: boolean;
  readonly isSnapshotNewer: boolean;
  /** For the plan. */
  readonly warning: string;
  readonly followUp: { readonly what: string; readonly next: string };
}

/** Undefined if either version is unknown, or if they are equal or the snapshot is only a few patches ahead. */
export function kubernetesVersionGap(
  { kubernetesVersion: then = '', hasKubeadmConfig }: Pick<SnapshotFacts, 'kubernetesVersion' | 'hasKubeadmConfig'>,
  nodeStates: readonly Pick<NodeState, 'node' | 'kubernetesVersion'>[],
): VersionGap | undefined {
  const now = newestVersion(nodeStates.map(({ kubernetesVersion }) => kubernetesVersion)) ?? '';
  const [saved, running] = [parseVersion(then), parseVersion(now)];
  if (saved === undefined || running === undefined) return undefined;
  const minorsBehind = running.minor - saved.minor;
  if (minorsBehind === 0 && saved.patch >= running.patch) return undefined;
  const gap = (effect: string, before: string, next: string): VersionGap => {
    const what = `the snapshot is from ${minorsBehind < 0 ? 'a newer' : 'an older'} Kubernetes, v${then}, and the control plane stays at v${now}`;
    return {
      isOtherMinor: minorsBehind !== 0,
      isSnapshotNewer: minorsBehind < 0,
      warning: `${what}. ${effect}; ${before}`,
      followUp: { what, next },
    };
  };
  if (minorsBehind < 0)
    return gap(
      'Its API server may fail to read newer objects, and drops the fields that it does not know',
      `if you can, upgrade the control plane to v${then} first, or use a snapshot from Kubernetes ${minorOf(now)}`,
      `upgrade the control plane to v${then} now`,
    );
  if (minorsBehind > 1)
    return gap(
      'Kubernetes does not support skipping a minor version, and may fail to read old objects',
      `if you can, use a newer snapshot, or restore to a control plane of v${then} and upgrade that`,
      `look for objects that cannot be decoded in the API server's log; update the add-ons${hasKubeadmConfig === true ? ' and kubeadm-config' : ''} for v${now}`,
    );
  const node = nodeStates.find(({ kubernetesVersion }) => kubernetesVersion === now)?.node ?? '';
  // etcd is already upgraded, and kubeadm would restart it without the settings that the restore has made.
  const repeat =
    hasKubeadmConfig === true
      ? `redo any later edits of kubeadm-config; repeat the upgrade with your installer, or on ${node}: kubeadm upgrade apply v${now} --etcd-upgrade=false`
      : `repeat the upgrade to v${now} with your installer`;
  return gap(
    'It can read the data, but cluster settings and add-ons such as kube-proxy go back to before the upgrade',
    `after the restore, ${repeat}`,
    repeat,
  );
}

/**
 * Separates the roles that differ between any two minor versions from the permissions that someone has withdrawn. The
 * only bindings among them are those of Kubernetes' controllers.
 */
export function separateBuiltInRoles(
  document: DataLossDocument,
  gap: Pick<VersionGap, 'isOtherMinor' | 'isSnapshotNewer'> | undefined,
): { readonly rest: DataLossDocument; readonly builtInRoles: readonly string[] } {
  if (document.live === null || gap?.isOtherMinor !== true) return { rest: document, builtInRoles: [] };
  const { broughtBack, setBack } = document;
  // An upgrade deletes no role. So if only an older snapshot has one, somebody has withdrawn it, whatever its name.
  const added = gap.isSnapshotNewer ? broughtBack.permissions : [];
  const builtInRoles = [
    ...added.filter((name) => /^clusterrole(?:binding)?s\/system:controller:/.test(name)),
    ...(setBack?.permissions ?? []).filter((name) => /^clusterroles\/(?:system:.*|admin|edit|view)$/.test(name)),
  ];
  const without = (summary: KeyDiffSummary): KeyDiffSummary => ({
    ...summary,
    permissions: summary.permissions.filter((name) => !builtInRoles.includes(name)),
  });
  return {
    rest: { ...document, broughtBack: without(broughtBack), setBack: setBack && without(setBack) },
    builtInRoles,
  };
}
