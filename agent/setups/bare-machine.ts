/** Tells a machine that has no etcd from one whose etcd we merely fail to find. */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { catchFailure, Failure, fallbackOn } from '../../core/base/errors/failure.ts';
import type { ControlPlaneReport } from '../../core/base/protocol/control-plane.ts';
import { type BareMachine, maxBareAddresses } from '../../core/base/protocol/messages.ts';
import { defaultDataDir } from '../../core/base/protocol/node-data.ts';
import { isFreshlyRestored } from '../data-dir/member-files.ts';
import { hasMemberFolder } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { listMachineAddresses } from '../host/own-addresses.ts';
import { listAllPids } from '../host/proc.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { findSystemdUnitFile } from '../runtime/service.ts';

interface Machine {
  readonly root: HostFilesystem;
  readonly etcd: { readonly find: () => Promise<unknown> };
}

/** Folders with files of a control plane or an installer. `kubeadm reset` leaves its folder empty. */
const installerFolders = ['/etc/kubernetes/pki', '/var/lib/rancher', '/var/lib/k0s'];
/** Anything in these folders that is named after etcd counts, such as /etc/etcd.env, /etc/ssl/etcd or /data/etcd. */
const parentFolders = ['/', '/etc', '/etc/ssl', '/etc/pki', '/var/lib', '/var/snap', '/data', '/mnt', '/opt', '/srv'];
const etcdNamePattern = /(?<!kubectl-)etcd/;

/**
 * Describes the machine if it is bare, as after a reinstall: it has no etcd process, configuration, certificates or
 * data. Undefined if there is a trace of etcd, or if we couldn't look.
 * @param whyNoEtcd why no etcd was detected.
 */
export async function findBareMachine(whyNoEtcd: Failure, root: HostFilesystem): Promise<BareMachine | undefined> {
  if (whyNoEtcd.reason !== 'etcd-not-found' || (await hasTraceOfEtcd(root).catch(() => true))) return undefined;
  return {
    addresses: listMachineAddresses()
      .slice(0, maxBareAddresses)
      .map(({ address }) => address),
  };
}

async function hasTraceOfEtcd(root: HostFilesystem): Promise<boolean> {
  const { pods = [], unreadable = [] } = (await readManifests(root)) ?? {};
  if (pods.length + unreadable.length > 0) return true;
  for (const folder of installerFolders) if (await hasContent(folder, root)) return true;
  for (const parent of parentFolders) {
    for (const name of (await root.namesIn(parent)) ?? []) {
      if (etcdNamePattern.test(name) && (await hasContent(posix.join(parent, name), root))) return true;
    }
  }
  const pids = await listAllPids(root);
  // Without init in the list, these aren't the machine's processes.
  if (!pids.includes(1)) return true;
  for (const pid of pids) {
    const command = await root.readTextIfExists(`/proc/${pid}/comm`).catch(() => undefined);
    if (command?.startsWith('etcd') === true) return true;
  }
  return false;
}

/** An empty folder doesn't count, and neither does the mount point of a new disk. */
async function hasContent(path: string, root: HostFilesystem): Promise<boolean> {
  const stats = await stat(await root.localPath(path)).catch(fallbackOn(['ENOENT'], undefined));
  if (stats?.isDirectory() !== true) return stats !== undefined;
  return ((await root.namesIn(path)) ?? []).some((name) => name !== 'lost+found');
}

/**
 * Detects a node that was reset or reinstalled. `kubeadm reset` leaves kubeadm's folders empty. On a reinstalled
 * machine, they may be missing, or hold files copied from a backup.
 */
export async function findReset({
  root,
  etcd,
}: Machine): Promise<Pick<ControlPlaneReport, 'wasReset' | 'putBack' | 'hasFailedJoin'> | undefined> {
  const manifests = await readManifests(root);
  const hasManifests = manifests !== undefined && manifests.pods.length + manifests.unreadable.length > 0;
  if (hasManifests && !(await hasUnconfiguredKubelet(root))) return undefined;
  const localEtcd = await catchFailure(etcd.find());
  if (!(localEtcd instanceof Failure) || localEtcd.reason !== 'etcd-not-found') return undefined;
  const hasCertificates = ((await root.namesIn('/etc/kubernetes/pki')) ?? []).length > 0;
  const hasData = await hasMemberFolder(await root.localPath(defaultDataDir));
  // Manifests and certificates without data indicate a failed `kubeadm join`. It writes those files before its etcd
  // health check, which fails while the old member is still listed.
  if (hasManifests) return hasCertificates && !hasData ? { wasReset: true, hasFailedJoin: true } : undefined;
  if (manifests !== undefined && !hasCertificates && !hasData) return { wasReset: true };
  if (!(await hasUnconfiguredKubelet(root))) return undefined;
  if (hasData && !(await isFreshlyRestored(await root.localPath(`${defaultDataDir}/member`)))) return undefined;
  return {
    wasReset: true,
    ...((hasCertificates || hasData) && { putBack: { certificates: hasCertificates, data: hasData } }),
  };
}

/**
 * Whether a kubelet is installed but has never run. A machine without a kubelet doesn't count, because it may run etcd
 * in a way that we don't recognize. We also look for the `pods` folder, because the kubelet on a dedicated etcd machine
 * runs without a kubeconfig.
 */
async function hasUnconfiguredKubelet(root: HostFilesystem): Promise<boolean> {
  const [kubernetesFiles = [], kubeletFiles = []] = await Promise.all([
    root.namesIn('/etc/kubernetes'),
    root.namesIn('/var/lib/kubelet'),
  ]);
  const hasRun = kubernetesFiles.includes('kubelet.conf') || kubeletFiles.includes('pods');
  return !hasRun && (await findSystemdUnitFile(root, 'kubelet.service')) !== undefined;
}

/**
 * Whether the machine has neither an etcd nor its data. A machine whose data disk isn't mounted, or whose manifests were
 * moved away, isn't empty: it still has a configuration or certificates.
 */
export async function isEmptyMachine(machine: Machine): Promise<boolean> {
  const whyNoEtcd = await catchFailure(machine.etcd.find());
  if (!(whyNoEtcd instanceof Failure)) return false;
  const reset = await findReset(machine);
  if (reset !== undefined) return reset.putBack?.data !== true && !(await hasDataElsewhere(machine.root));
  return (await findBareMachine(whyNoEtcd, machine.root)) !== undefined;
}

/** Looks for a member's data in the folders that are named after etcd, such as one on a disk that was kept. */
async function hasDataElsewhere(root: HostFilesystem): Promise<boolean> {
  for (const parent of parentFolders) {
    for (const name of (await root.namesIn(parent)) ?? []) {
      if (etcdNamePattern.test(name) && (await hasMemberFolder(await root.localPath(posix.join(parent, name))))) {
        return true;
      }
    }
  }
  return false;
}
