/** Describes what is wrong with a component, and what has changed. Pure. */
import type { CgroupMismatch } from '../../../core/base/protocol/component-history.ts';
import type {
  RevertBlocker,
  Component,
  LastWorkingConfig,
  ComponentFault,
  FileChange,
} from '../../../core/base/protocol/control-plane.ts';
import { formatTime } from '../../report/units.ts';
import { describeHistory } from './explain-history.ts';

export function faultText(fault: ComponentFault): string {
  switch (fault.kind) {
    case 'manifest-missing':
      return `${fault.file} is missing`;
    case 'manifests-not-read':
      if (fault.isUnset === true) return `${fault.file} has no staticPodPath, so it ignores ${fault.folder}`;
      return `its staticPodPath is ${fault.folder}, which has none of the control plane's manifests`;
    case 'file-invalid':
      return `${fault.file} is invalid: ${fault.why}`;
    case 'file-missing':
      return `${fault.file} (--${fault.flag}) does not exist on the node`;
    case 'not-mounted':
      return `${fault.file} exists on the node, but the pod does not mount it`;
    case 'data-not-mounted':
      if (!fault.folder.startsWith('/')) {
        return '--data-dir does not name the mounted folder, so etcd starts empty inside its container';
      }
      return `--data-dir is ${fault.folder}, but the pod does not mount that folder, so etcd starts empty inside its container`;
    case 'image-missing':
      return `${fault.sandboxOf === undefined ? 'the' : `${fault.sandboxOf}'s sandbox`} image ${fault.image} is not on the node`;
    case 'port-taken':
      return `${fault.program} (process ${fault.pid}${fault.unit === undefined ? '' : ` of ${fault.unit}`}) listens on port ${fault.port}`;
    case 'etcd-elsewhere':
      return `--etcd-servers is ${fault.servers}, but etcd listens at ${fault.listensAt}`;
    case 'port-blocked':
      return `it listens on port ${fault.port}, but ${fault.why} even on the node: a firewall blocks the port`;
    case 'cache-ahead':
      if (fault.differs !== undefined) {
        return `its list of ${fault.differs.resource} differs from etcd in ${fault.differs.names.join(', ')}, as happens if etcd's data is replaced while it keeps running`;
      }
      return `its cache is at revision ${fault.cached}, but etcd is at ${fault.revision}: etcd's data was replaced while it kept running, so lists are outdated and controllers see no changes`;
    case 'empty-prefix':
      return `--etcd-prefix is ${fault.prefix}, which has no workloads; etcd has this node's cluster under /registry`;
    case 'second-manifest':
      return `${fault.file} defines the same pod differently, and the kubelet may run that one`;
    case 'swap-on':
      return 'swap is on, and the kubelet is not configured to allow that';
    case 'masked':
      return `${fault.unit} is masked`;
  }
}

/** Describes why a component fails: first the faults that the agent found, then the component's own error. */
export function describeFailureCauses(component: Component): string[] {
  const { state, error, faults, restartLoop, outdatedKubeconfig, cgroupMismatch } = component;
  if (outdatedKubeconfig !== undefined) return [`it has not been restarted since ${outdatedKubeconfig} changed`];
  const errorLines =
    error === undefined || restartLoop !== undefined
      ? []
      : [state === 'exiting' ? `it exits with: ${error}` : `last error: ${error}`];
  const checkedLines = [
    ...faults.map(faultText),
    ...(cgroupMismatch === undefined ? [] : [mismatchText(cgroupMismatch)]),
  ];
  return [...checkedLines, ...errorLines, ...describeHistory(component)];
}

function mismatchText({ kubelet, runtime, runtimeName }: CgroupMismatch): string {
  return `the kubelet uses the ${kubelet} cgroup driver, but ${runtimeName} uses ${runtime}, so no pod on this node can rely on its sandbox`;
}

/** Why a component doesn't work yet, if it has reported no error. */
export function describeDelay({ state, startedAt, runsAs }: Component): string {
  if (state === 'unknown') return 'its state cannot be read';
  if (startedAt !== undefined) return `it started at ${formatTime(new Date(startedAt))}, and has reported no error`;
  return `${runsAs.by === 'static-pod' ? 'the kubelet' : 'systemd'} has not started it yet`;
}

export function describeConfigChanges({ workedAt, movedTo, changes }: LastWorkingConfig): string[] {
  const formatTimestamp = (time: string) => formatTime(new Date(time));
  const heading = ({ path, now, before }: FileChange) => {
    if (now === undefined) return movedTo === undefined ? `${path} was removed` : `there is a manifest at ${movedTo}`;
    if (before?.copy !== undefined) return `${path} differs from the copy ${before.copy}`;
    return `${path} ${before === undefined ? 'was added' : 'changed'} at ${formatTimestamp(now.changedAt)}`;
  };
  return [
    ...changes.flatMap((change) => [`${heading(change)}${change.lines.length > 0 ? ':' : ''}`, ...change.lines]),
    ...(workedAt === undefined ? [] : [`it was last seen working at ${formatTimestamp(workedAt)}`]),
  ];
}

export const revertBlockerTexts: Readonly<Record<RevertBlocker, string>> = {
  version: 'the version has changed, and the older one may not read what the newer one wrote',
  encryption: 'the encryption configuration has changed, and Secrets written since could become unreadable',
  credentials: 'a key, certificate, CA or token was changed or removed, and the old one may no longer be trusted',
  members: "the settings for etcd's members have changed, and the old ones could split the cluster",
  'data-directory': 'the place of the data has changed, and the old place may hold outdated data',
  unproven: 'nothing shows that the copy is the version that ran last',
};
