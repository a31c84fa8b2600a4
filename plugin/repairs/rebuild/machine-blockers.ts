/** Finds every reason why machines can't become the control plane. Pure. */
import { isIP } from 'node:net';
import { joinAdvice, type Message } from '../../../core/base/errors/advice.ts';
import { isNewerMinor } from '../../../core/base/versions/etcd-versions.ts';
import { advise, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { whyNoSpace } from '../../../core/base/files/free-space.ts';
import { findFlags } from '../../../core/base/files/settings.ts';
import { dataOverheadBytes } from '../../../core/cluster/operation/needs-of.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { diskAdvice, emptyMachineStep } from '../../../core/base/errors/system-advice.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import { requiredPods, type NeededFile } from './derive-files.ts';
import { listBundledStaticPods } from './machine-files.ts';
import { hasKubeadm, findMissingPkiInput } from './issue-files.ts';
import { MachineSettings } from './machine-settings.ts';
import type { Machine } from './machine.ts';
import { bracketIfIpv6 } from './old-node.ts';
import { hadNoPodNetwork } from './pod-network.ts';
import { findCertMissingCaKey } from './reissue-files.ts';
import type { RebuildTarget } from './target.ts';

export interface MachineRequirements extends Pick<RebuildTarget, 'cluster' | 'oldNode' | 'files' | 'endpoint'> {
  /** The snapshot's size. */
  readonly sizeBytes: number;
  /** Files that the backup lacks, so the machines must have them. */
  readonly missing?: readonly NeededFile[];
  readonly workers?: readonly Machine[];
}

interface Blocker {
  readonly what: string;
  readonly why?: string;
  readonly next: Message;
}

/** Space needed in addition to the snapshot and the data built from it, such as for the agent's program. */
const extraSpaceBytes = 1024 ** 3;
const maxClockSkewMs = 60_000;

/** Returns all blockers; empty if every machine is ready. */
export function machineBlockers(machines: readonly Machine[], requirements: MachineRequirements): Failure[] {
  const rebuiltMachine = machines.find(({ isRebuilt }) => isRebuilt);
  if (rebuiltMachine !== undefined) {
    const destinations = [...machines, ...(requirements.workers ?? [])].map(({ destination }) => destination).join();
    const next = advise`to finish whatever is left: $ kubectl etcd doctor --fix --ssh ${destinations}; for other data, use restore`;
    return [
      blockerRefusal(rebuiltMachine.destination, {
        what: 'this machine already has files of a control plane, which a rebuild has set up',
        next,
      }),
    ];
  }
  const duplicateNameMachines = machines.filter(({ name, address }) =>
    machines.some((other) => other.name === name && other.address !== address),
  );
  return [
    ...duplicateNameMachines.map(({ destination, name }) =>
      blockerRefusal(destination, {
        what: `another machine is also called ${name}`,
        next: advise`give each machine its own name: $ hostnamectl set-hostname NAME`,
      }),
    ),
    ...machines
      .filter(({ name, address }) => machines.some((other) => other.name !== name && other.address === address))
      .map(({ destination, address }) =>
        blockerRefusal(destination, {
          what: `another machine also has the address ${address}, so the members could not reach each other there`,
          next: 'in --ssh, name each machine by its address on the network that they share',
        }),
      ),
    ...machines.flatMap((machine) =>
      blockersOf(machine, requirements).map((blocker) => blockerRefusal(machine.destination, blocker)),
    ),
    ...endpointRefusals(machines, requirements),
    ...machines.flatMap((machine) => addressRefusals(machine, { ...requirements, machines })),
    ...missingFileRefusals(machines, requirements),
    ...workerRefusals(machines, requirements),
  ];
}

/**
 * Refuses listen addresses that the machine doesn't have, because a component exits if it can't bind one of its
 * addresses.
 */
function addressRefusals(machine: Machine, target: RebuildTarget): Failure[] {
  const pods = listBundledStaticPods(target.files).filter(({ name }) => requiredPods.includes(name));
  return pods.flatMap(({ path, name, text }) =>
    [...findFlags(new MachineSettings(machine, target).adapt(path, text, name))]
      .filter(([flag]) => /^listen-.*urls$|^bind-address$/.test(flag))
      .flatMap(([flag, value]) =>
        value
          .split(',')
          .map((urlOrHost) => ({
            flag,
            host: urlOrHost.includes('://') && URL.canParse(urlOrHost) ? hostOf(urlOrHost) : urlOrHost,
          })),
      )
      .filter(
        ({ host }) =>
          isIP(host) !== 0 && !/^127\.|^(?:::1?|0\.0\.0\.0)$/.test(host) && !machine.addresses.includes(host),
      )
      .map(({ flag, host }) =>
        blockerRefusal(machine.destination, {
          what: `${name} would listen on ${host} (--${flag}), which this machine does not have`,
          next: advise`give it that address, or supply a corrected manifest: ${quotedCommand`--supply ${`${path}=FILE`}`}`,
        }),
      ),
  );
}

function missingFileRefusals(
  machines: readonly Machine[],
  { missing: neededFiles = [] }: MachineRequirements,
): Failure[] {
  return neededFiles
    .filter(({ path }) => machines.some(({ absentFiles }) => absentFiles?.includes(path)))
    .map((file) => refusalFailure({ reason: 'backup-incomplete', ...describeNeededFile(file) }));
}

export function describeNeededFile({ path, pod }: NeededFile): Blocker {
  const skipHint = [...requiredPods, 'kubelet'].includes(pod)
    ? ''
    : quotedCommand`; or rebuild without that pod: --skip-pods ${pod}`;
  return {
    what: `${pod} needs ${path}, which no snapshot holds`,
    next: `put it on the new machines, or supply it: ${quotedCommand`--supply ${`${path}=FILE`}`}${skipHint}`,
  };
}

function workerRefusals(machines: readonly Machine[], { workers = [] }: MachineRequirements): Failure[] {
  return workers.flatMap(({ destination, joined }) => {
    const refuse = (what: string, next: Message) => [blockerRefusal(destination, { what, next })];
    if (joined?.isForeign === true) {
      return refuse(
        "this is a node of another cluster: it doesn't trust the snapshot's CA",
        advise`remove it from --ssh; if an earlier rebuild gave it new credentials, put back the oldest ones from its /etc/kubernetes/.kubectl-etcd; ${{ when: 'to use it as a new machine', ...emptyMachineStep(destination) }}`,
      );
    }
    if (joined?.isServed === true) {
      return refuse(
        "this worker's API server still answers, so the control plane is not lost",
        advise`check that control plane: $ kubectl etcd doctor; to replace it, switch it off first`,
      );
    }
    return machines.length > 0
      ? []
      : refuse(
          'this machine is a worker, and stays one',
          advise`add a machine for the control plane to --ssh; ${{ when: 'to use this one under another host name', ...emptyMachineStep(destination) }}`,
        );
  });
}

function blockerRefusal(node: string, { what, why, next }: Blocker): Failure {
  return refusalFailure({ reason: 'machine-not-ready', node, what, why, next });
}

function blockersOf(machine: Machine, requirements: MachineRequirements): Blocker[] {
  const { oldNode, sizeBytes } = requirements;
  const { ports, swap, leftoverFiles, setupMarker, aheadMs } = machine;
  const blockers =
    oldNode.units.length === 0 ? kubeadmBlockers(machine, requirements) : unitBlockers(machine, requirements);
  if (oldNode.images.length > 0) blockers.push(...runtimeBlockers(machine, requirements));
  if (setupMarker === undefined && leftoverFiles.length > 0) {
    blockers.push({
      what: 'this machine already has files of a control plane',
      why: `${leftoverFiles[0] ?? ''}${leftoverFiles.length === 1 ? '' : ` and ${leftoverFiles.length - 1} more`}`,
      next: advise`to see what runs there: $ kubectl etcd doctor --ssh ${machine.destination}; if it is one of the cluster's own machines, add --in-place; after a fresh kubeadm init, use restore instead; ${{ when: 'to use it as a new machine', ...emptyMachineStep(machine.destination) }}`,
    });
  }
  const busyPorts = [oldNode.port, 2379, 2380, 2381, 10257, 10259].filter((port) => ports.has(port));
  // Report busy ports only on a clean machine. Elsewhere, processes started by an earlier run may be using them.
  if (setupMarker === undefined && leftoverFiles.length === 0 && busyPorts.length > 0) {
    blockers.push({
      what: `something listens on port ${busyPorts.join(', ')}`,
      next: advise`find the process: $ ss -ltnp; then stop it`,
    });
  }
  const allowsSwap = kubeletSetting(requirements, { flag: 'fail-swap-on', field: 'failSwapOn' }) === 'false';
  if (swap.length > 0 && oldNode.kubeletConf !== undefined && !allowsSwap) {
    blockers.push({
      what: `swap is on (${swap.join(', ')})`,
      next: advise`remove swap from /etc/fstab, and turn it off: $ swapoff -a`,
    });
  }
  blockers.push(...kernelBlockers(machine, requirements), ...diskBlockers(machine, sizeBytes));
  const protectsKernel = kubeletSetting(requirements, {
    flag: 'protect-kernel-defaults',
    field: 'protectKernelDefaults',
  });
  if (protectsKernel === 'true' && machine.unsetSysctls.length > 0) {
    blockers.push({
      what: 'the kubelet has protectKernelDefaults, and would not start with these kernel settings',
      next: advise`correct them: $ sysctl -w ${machine.unsetSysctls} >> /etc/sysctl.d/kubernetes.conf`,
    });
  }
  if (machine.uncreatableMounts.length > 0) {
    blockers.push({
      what: `static pods mount ${machine.uncreatableMounts.join(', ')}, which the kubelet cannot create on a read-only file system`,
      next: 'create the missing paths, or supply manifests without those volumes: --supply PATH=FILE',
    });
  }
  if (Math.abs(aheadMs) > maxClockSkewMs) {
    blockers.push({
      what: `its clock is ${Math.round(Math.abs(aheadMs) / 1000)} s ${aheadMs > 0 ? 'ahead' : 'behind'}`,
      next: 'set the clock, since certificates and elections depend on it',
    });
  }
  return blockers;
}

function runtimeBlockers(machine: Machine, requirements: MachineRequirements): Blocker[] {
  const { runtimes, runtime, kubelet = '' } = machine;
  if (runtimes.length === 0) {
    return [{ what: 'no container runtime is running on this machine', next: 'install and start containerd or CRI-O' }];
  }
  if (runtime instanceof Failure && runtime.reason === 'runtime-unavailable') {
    return [
      {
        what: `the container runtime on ${runtimes[0] ?? ''} does not serve CRI, so the kubelet cannot use it`,
        why: runtime.why ?? runtime.what,
        next:
          runtimes[0]?.includes('containerd') === true
            ? advise`remove "cri" from disabled_plugins in /etc/containerd/config.toml, if it is there; then: $ systemctl restart containerd`
            : 'start the runtime, and check its log',
      },
    ];
  }
  if (runtime === undefined || runtime instanceof Failure) return [];
  const {
    name,
    criVersion,
    cgroupDriver,
    announcesDriver,
    hasCgroupV2,
    configFile = '/etc/containerd/config.toml',
  } = runtime;
  const isKubeletNewerThan = (minor: string) => isNewerMinor(kubelet.slice(1), `${minor}.0`);
  if (criVersion !== 'v1' && isKubeletNewerThan('1.25')) {
    return [
      { what: `${name} serves only CRI ${criVersion}, which kubelet ${kubelet} cannot use`, next: `upgrade ${name}` },
    ];
  }
  const failCgroupV1 =
    kubeletSetting(requirements, { flag: 'fail-cgroupv1', field: 'failCgroupV1' }) ??
    String(isKubeletNewerThan('1.34'));
  if (!hasCgroupV2 && failCgroupV1 === 'true') {
    return [
      {
        what: `this machine has cgroup v1, on which kubelet ${kubelet} does not start (failCgroupV1)`,
        next: 'boot it with systemd.unified_cgroup_hierarchy=1',
      },
    ];
  }
  // The kubelet's default cgroup driver is cgroupfs, but since 1.22 kubeadm changes it to systemd.
  const defaultDriver =
    requirements.oldNode.units.length === 0 && hasKubeadm(machine, requirements.cluster) && isKubeletNewerThan('1.21')
      ? 'systemd'
      : 'cgroupfs';
  const expectedDriver =
    kubeletSetting(requirements, { flag: 'cgroup-driver', field: 'cgroupDriver' }) ?? defaultDriver;
  if (cgroupDriver === undefined || expectedDriver === cgroupDriver) return [];
  // A mismatch is harmless in two cases: the runtime announces its driver, which kubelets since 1.31 adopt, or the
  // runtime uses cgroupfs on cgroup v1.
  if ((announcesDriver && isKubeletNewerThan('1.30')) || (!hasCgroupV2 && cgroupDriver === 'cgroupfs')) return [];
  return [
    {
      what: `${name} uses the cgroup driver ${cgroupDriver}, but the cluster's kubelets use ${expectedDriver}`,
      why: "the control plane's pods would not stay up",
      next:
        name === 'containerd'
          ? advise`in ${configFile}, set SystemdCgroup = ${String(expectedDriver === 'systemd')} in the table that ends in runtimes.runc.options ("containerd config default" prints a whole file); then: $ systemctl restart containerd`
          : `set ${name}'s cgroup manager to ${expectedDriver}, and restart it`,
    },
  ];
}

/**
 * Checks IP forwarding and br_netfilter. The control plane would start without them, but the pod network would not
 * work.
 */
function kernelBlockers(
  { forwardingOff, hasBridgeFilter }: Machine,
  { cluster: { network }, oldNode }: MachineRequirements,
): Blocker[] {
  if (oldNode.kubeletConf === undefined || network === undefined || hadNoPodNetwork(network)) return [];
  const enableSysctlCommand = (name: string) => `sysctl -w ${name}=1 >> /etc/sysctl.d/kubernetes.conf`;
  const blockers: Blocker[] = [];
  if (forwardingOff !== undefined) {
    blockers.push({
      what: `IP forwarding is off (${forwardingOff})`,
      next: advise`turn it on: $ ${enableSysctlCommand(forwardingOff)}`,
    });
  }
  if (!hasBridgeFilter && network.needsBridgeFilter !== undefined) {
    blockers.push({
      what: `${network.needsBridgeFilter} needs the kernel module br_netfilter, which is not active`,
      next: advise`load it: $ modprobe br_netfilter && echo br_netfilter >> /etc/modules-load.d/kubernetes.conf; then: $ ${enableSysctlCommand('net.bridge.bridge-nf-call-iptables')}`,
    });
  }
  return blockers;
}

/**
 * Looks up a setting of the old kubelet. Its flags and configuration file take precedence over kubeadm's ConfigMap,
 * because a kubelet that was set up by hand has its settings only there.
 */
export function kubeletSetting(
  { cluster, oldNode, files }: MachineRequirements,
  { flag, field }: { readonly flag: string; readonly field: string },
): string | undefined {
  const flags = oldNode.units.find(({ component }) => component === 'kubelet')?.flags;
  const configuration =
    files.get(flags?.['config'] ?? '/var/lib/kubelet/config.yaml')?.toString('utf8') ?? cluster.kubelet ?? '';
  const envFileTexts = ['/etc/default/kubelet', '/etc/sysconfig/kubelet', '/var/lib/kubelet/kubeadm-flags.env'].map(
    (path) => files.get(path)?.toString('utf8'),
  );
  return (
    flags?.[flag] ??
    new RegExp(`^[^#\\n]*--${flag}=(\\w+)`, 'm').exec(envFileTexts.join('\n'))?.[1] ??
    new RegExp(`^${field}: ["']?(\\w+)`, 'm').exec(configuration)?.[1]
  );
}

function kubeadmBlockers(machine: Machine, { cluster, oldNode, files }: MachineRequirements): Blocker[] {
  const { kubelet, kubeadm } = machine;
  const version = cluster.kubeadm?.kubernetesVersion ?? '';
  const blockers: Blocker[] = [];
  if (kubelet === undefined) blockers.push({ what: 'this machine has no kubelet', next: `install kubelet ${version}` });
  else if (isNewerMinor(kubelet.slice(1), version.slice(1))) {
    blockers.push({
      what: `its kubelet ${kubelet} is newer than the control plane ${version}`,
      next: `install kubelet ${version}`,
    });
  }
  const missingInput = hasKubeadm(machine, cluster) ? undefined : findMissingPkiInput(files, oldNode);
  if (missingInput !== undefined) {
    blockers.push({
      what:
        kubeadm === undefined
          ? 'this machine has no kubeadm'
          : `its kubeadm is ${kubeadm}, but the control plane is ${version}`,
      why: `the backup lacks ${missingInput}, so kubeadm has to write it`,
      next: `install kubeadm ${version}`,
    });
  }
  return blockers;
}

function unitBlockers(machine: Machine, requirements: MachineRequirements): Blocker[] {
  const blockers: Blocker[] = (machine.absentPrograms ?? []).map((program) => ({
    what: `this machine has no ${program}`,
    why: "the old machines' systemd units run this program, and the recovery bundle contains no programs",
    next: 'install the version that the old machines had',
  }));
  const path = findCertMissingCaKey(machine, { ...requirements, machines: [machine] });
  if (path === undefined) return blockers;
  const why = 'the recovery bundle lacks the key of its CA';
  const next = 'use a backup taken while the key was beside the CA, or machines with the old names and addresses';
  return [...blockers, { what: `this machine needs a new ${path}`, why, next }];
}

function diskBlockers({ freeBytes, freeInodes, dataFreeBytes, readOnly = [] }: Machine, sizeBytes: number): Blocker[] {
  const noSpaceBlockers = (folder: string, why: string | undefined): Blocker[] =>
    why === undefined
      ? []
      : [
          {
            what: `not enough space in ${folder}`,
            why,
            next: advise`free up space: $ df -h ${folder}; $ df -i ${folder}`,
          },
        ];
  const varLibBlockers = noSpaceBlockers(
    '/var/lib',
    whyNoSpace({ freeBytes, freeInodes }, { bytes: 3 * sizeBytes + extraSpaceBytes, inodes: 1000 }),
  );
  const dataDirBlockers = noSpaceBlockers(
    '/var/lib/etcd',
    whyNoSpace({ freeBytes: dataFreeBytes }, { bytes: sizeBytes + dataOverheadBytes }),
  );
  return [
    ...(varLibBlockers.length > 0 ? varLibBlockers : dataDirBlockers),
    ...readOnly.map((folder) => ({
      what: `${folder} is read-only`,
      next: joinAdvice(diskAdvice('read-only', folder)),
    })),
  ];
}

/** Checks that the API servers' address resolves, and not to a lost machine. */
function endpointRefusals(
  machines: readonly Machine[],
  { cluster, oldNode, endpoint }: MachineRequirements,
): Failure[] {
  const newAddresses = new Set(machines.flatMap(({ addresses }) => addresses));
  const oldAddresses = new Set(
    cluster.nodes.flatMap(({ isControlPlane, addresses }) => (isControlPlane ? addresses : [])).concat(oldNode.address),
  );
  const endpointsByDestination = new Map(machines.map((machine) => [machine.destination, machine.endpoint]));
  const keepEndpointAdvice =
    isIP(hostOf(`https://${endpoint}`)) === 0
      ? 'point it to these machines (DNS, load balancer, /etc/hosts)'
      : 'give that address to a new machine';
  const alternativeEndpoint = `${bracketIfIpv6(machines[0]?.address ?? 'HOST')}:${oldNode.port}`;
  const next = `${keepEndpointAdvice}, or choose another: ${quotedCommand`--endpoint ${alternativeEndpoint}`}`;
  return [...endpointsByDestination].flatMap(([destination, addresses]) => {
    if (addresses.length === 0) {
      return [
        blockerRefusal(destination, {
          what: `this machine cannot resolve ${endpoint}, the API servers' address`,
          next,
        }),
      ];
    }
    const lostAddresses = addresses.filter(
      (address) =>
        oldAddresses.has(address) && !newAddresses.has(address) && !oldNode.virtualAddresses.includes(address),
    );
    if (lostAddresses.length === 0) return [];
    const why = `${lostAddresses.join(', ')} belonged to the old control plane`;
    return [
      blockerRefusal(destination, {
        what: `${endpoint}, the API servers' address, points to a lost machine`,
        why,
        next,
      }),
    ];
  });
}
