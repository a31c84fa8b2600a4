/** Finds every reason why machines can't become the control plane. Pure. */
import { isIP } from 'node:net';
import { joinAdvice, type Message } from '../../../core/advice.ts';
import { usesKms } from '../../../core/bundle/lacks.ts';
import { isNewerMinor } from '../../../core/etcd-versions.ts';
import { advise, Failure, formatFailureSummary, refusalFailure } from '../../../core/failure.ts';
import { whyNoSpace } from '../../../core/files/room.ts';
import { findFlags } from '../../../core/files/settings.ts';
import { dataOverheadBytes } from '../../../core/operation/needs-of.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { diskAdvice } from '../../../core/system-advice.ts';
import { hostOf } from '../../../core/url.ts';
import { unmountedDiskWarning } from '../../safety/new-data-guards.ts';
import { requiredPods, type NeededFile } from './derive-files.ts';
import { listBundledStaticPods } from './files-for.ts';
import { hasKubeadm, findMissingPkiInput } from './issue-files.ts';
import { MachineSettings } from './machine-settings.ts';
import { missingImagesOf, type Machine } from './machine.ts';
import { bracketIfIpv6 } from './old-node.ts';
import { hadNoPodNetwork } from './pod-network.ts';
import { findCertMissingCaKey } from './reissue-files.ts';
import type { RebuildTarget } from './target.ts';

export interface MachineRequirements extends Pick<RebuildTarget, 'cluster' | 'old' | 'files' | 'endpoint'> {
  /** The snapshot's size. */
  readonly sizeBytes: number;
  /** Files that the backup lacks, so the machines must have them. */
  readonly missing?: readonly NeededFile[];
  readonly workers?: readonly Machine[];
}

interface Lack {
  readonly what: string;
  readonly why?: string;
  readonly next: Message;
}

/** Space needed in addition to the snapshot and the data built from it, such as for the agent's program. */
const besideBytes = 1024 ** 3;
const mostAheadMs = 60_000;

/** Returns all blockers; empty if every machine is ready. */
export function machineBlockers(machines: readonly Machine[], wanted: MachineRequirements): Failure[] {
  const rebuilt = machines.find(({ isRebuilt }) => isRebuilt);
  if (rebuilt !== undefined) {
    const all = [...machines, ...(wanted.workers ?? [])].map(({ destination }) => destination).join();
    const next = advise`to finish whatever is left: $ kubectl etcd doctor --fix --ssh ${all}; for other data, use restore`;
    return [
      lackOf(rebuilt.destination, {
        what: 'this machine already has files of a control plane, which a rebuild has set up',
        next,
      }),
    ];
  }
  const shared = machines.filter(({ name, address }) =>
    machines.some((other) => other.name === name && other.address !== address),
  );
  return [
    ...shared.map(({ destination, name }) =>
      lackOf(destination, {
        what: `another machine is also called ${name}`,
        next: advise`give each machine its own name: $ hostnamectl set-hostname NAME`,
      }),
    ),
    ...machines.flatMap((machine) => lacksOf(machine, wanted).map((lack) => lackOf(machine.destination, lack))),
    ...endpointLacks(machines, wanted),
    ...machines.flatMap((machine) => addressLacks(machine, { ...wanted, machines })),
    ...fileLacks(machines, wanted),
    ...workerLacks(machines, wanted),
  ];
}

/** A component exits if it can't bind one of its addresses. */
function addressLacks(machine: Machine, target: RebuildTarget): Failure[] {
  const pods = listBundledStaticPods(target.files).filter(({ name }) => requiredPods.includes(name));
  return pods.flatMap(({ path, name, text }) =>
    [...findFlags(new MachineSettings(machine, target).adapt(path, text, name))]
      .filter(([flag]) => /^listen-.*urls$|^bind-address$/.test(flag))
      .flatMap(([flag, value]) =>
        value
          .split(',')
          .map((each) => ({ flag, host: each.includes('://') && URL.canParse(each) ? hostOf(each) : each })),
      )
      .filter(
        ({ host }) =>
          isIP(host) !== 0 && !/^127\.|^(?:::1?|0\.0\.0\.0)$/.test(host) && !machine.addresses.includes(host),
      )
      .map(({ flag, host }) =>
        lackOf(machine.destination, {
          what: `${name} would listen on ${host} (--${flag}), which this machine does not have`,
          next: advise`give it that address, or supply a corrected manifest: ${quotedCommand`--supply ${`${path}=FILE`}`}`,
        }),
      ),
  );
}

function fileLacks(machines: readonly Machine[], { missing = [] }: MachineRequirements): Failure[] {
  return missing
    .filter(({ path }) => machines.some(({ absentFiles }) => absentFiles?.includes(path)))
    .map((file) => refusalFailure({ reason: 'backup-incomplete', ...describeNeededFile(file) }));
}

export function describeNeededFile({ path, pod }: NeededFile): Lack {
  const skip = [...requiredPods, 'kubelet'].includes(pod)
    ? ''
    : quotedCommand`; or rebuild without that pod: --skip-pods ${pod}`;
  return {
    what: `${pod} needs ${path}, which no snapshot holds`,
    next: `put it on the new machines, or supply it: ${quotedCommand`--supply ${`${path}=FILE`}`}${skip}`,
  };
}

function workerLacks(machines: readonly Machine[], { workers = [] }: MachineRequirements): Failure[] {
  return workers.flatMap(({ destination, joined }) => {
    const lack = (what: string, next: Message) => [lackOf(destination, { what, next })];
    if (joined?.isForeign === true)
      return lack(
        "this is a node of another cluster: it doesn't trust the snapshot's CA",
        advise`remove it from --ssh; if an earlier rebuild gave it new credentials, put back the oldest ones from its /etc/kubernetes/.kubectl-etcd; to use it as a new machine, first run on it: $ kubeadm reset`,
      );
    if (joined?.isServed === true)
      return lack(
        "this worker's API server still answers, so the control plane is not lost",
        advise`check that control plane: $ kubectl etcd doctor; to replace it, switch it off first`,
      );
    return machines.length > 0
      ? []
      : lack(
          'this machine is a worker, and stays one',
          'add a machine for the control plane to --ssh; to use this one, reset it with kubeadm and give it another host name',
        );
  });
}

function lackOf(node: string, { what, why, next }: Lack): Failure {
  return refusalFailure({ reason: 'machine-not-ready', node, what, why, next });
}

function lacksOf(machine: Machine, wanted: MachineRequirements): Lack[] {
  const { old, sizeBytes } = wanted;
  const { ports, swap, left, begun, aheadMs } = machine;
  const lacks = old.units.length === 0 ? kubeadmLacks(machine, wanted) : unitLacks(machine, wanted);
  if (old.images.length > 0) lacks.push(...runtimeLacks(machine, wanted));
  if (begun === undefined && left.length > 0)
    lacks.push({
      what: 'this machine already has files of a control plane',
      why: `${left[0] ?? ''}${left.length === 1 ? '' : ` and ${left.length - 1} more`}`,
      next: advise`to see what runs there: $ kubectl etcd doctor --ssh ${machine.destination}; after a fresh kubeadm init, use restore instead; if the files are not needed: $ kubeadm reset`,
    });
  const taken = [old.port, 2379, 2380, 2381, 10257, 10259].filter((port) => ports.has(port));
  // Processes started by an earlier run may be using these ports.
  if (begun === undefined && left.length === 0 && taken.length > 0)
    lacks.push({
      what: `something listens on port ${taken.join(', ')}`,
      next: advise`find the process: $ ss -ltnp; then stop it`,
    });
  const allowsSwap = kubeletSetting(wanted, { flag: 'fail-swap-on', field: 'failSwapOn' }) === 'false';
  if (swap.length > 0 && old.kubeletConf !== undefined && !allowsSwap)
    lacks.push({
      what: `swap is on (${swap.join(', ')})`,
      next: advise`remove swap from /etc/fstab, and turn it off: $ swapoff -a`,
    });
  lacks.push(...kernelLacks(machine, wanted), ...diskLacks(machine, sizeBytes));
  const protectsKernel = kubeletSetting(wanted, { flag: 'protect-kernel-defaults', field: 'protectKernelDefaults' });
  if (protectsKernel === 'true' && machine.unsetSysctls.length > 0)
    lacks.push({
      what: 'the kubelet has protectKernelDefaults, and would not start with these kernel settings',
      next: advise`correct them: $ sysctl -w ${machine.unsetSysctls} >> /etc/sysctl.d/kubernetes.conf`,
    });
  if (machine.uncreatable.length > 0)
    lacks.push({
      what: `static pods mount ${machine.uncreatable.join(', ')}, which the kubelet cannot create on a read-only file system`,
      next: 'create the missing paths, or supply manifests without those volumes: --supply PATH=FILE',
    });
  if (Math.abs(aheadMs) > mostAheadMs)
    lacks.push({
      what: `its clock is ${Math.round(Math.abs(aheadMs) / 1000)} s ${aheadMs > 0 ? 'ahead' : 'behind'}`,
      next: 'set the clock, since certificates and elections depend on it',
    });
  return lacks;
}

function runtimeLacks(machine: Machine, wanted: MachineRequirements): Lack[] {
  const { runtimes, runtime, kubelet = '' } = machine;
  if (runtimes.length === 0)
    return [{ what: 'no container runtime is running on this machine', next: 'install and start containerd or CRI-O' }];
  if (runtime instanceof Failure && runtime.reason === 'runtime-unavailable')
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
  if (runtime === undefined || runtime instanceof Failure) return [];
  const {
    name,
    criVersion,
    cgroupDriver,
    announcesDriver,
    hasCgroupV2,
    configFile = '/etc/containerd/config.toml',
  } = runtime;
  const isAfter = (minor: string) => isNewerMinor(kubelet.slice(1), `${minor}.0`);
  if (criVersion !== 'v1' && isAfter('1.25'))
    return [
      { what: `${name} serves only CRI ${criVersion}, which kubelet ${kubelet} cannot use`, next: `upgrade ${name}` },
    ];
  const failsOnV1 = kubeletSetting(wanted, { flag: 'fail-cgroupv1', field: 'failCgroupV1' }) ?? String(isAfter('1.34'));
  if (!hasCgroupV2 && failsOnV1 === 'true')
    return [
      {
        what: `this machine has cgroup v1, on which kubelet ${kubelet} does not start (failCgroupV1)`,
        next: 'boot it with systemd.unified_cgroup_hierarchy=1',
      },
    ];
  // Since 1.22, kubeadm overrides the kubelet's default.
  const usual =
    wanted.old.units.length === 0 && hasKubeadm(machine, wanted.cluster) && isAfter('1.21') ? 'systemd' : 'cgroupfs';
  const expected = kubeletSetting(wanted, { flag: 'cgroup-driver', field: 'cgroupDriver' }) ?? usual;
  if (cgroupDriver === undefined || expected === cgroupDriver) return [];
  // Since 1.31, the kubelet follows a runtime that announces its driver. On cgroup v1, a runtime on cgroupfs does no harm.
  if ((announcesDriver && isAfter('1.30')) || (!hasCgroupV2 && cgroupDriver === 'cgroupfs')) return [];
  return [
    {
      what: `${name} uses the cgroup driver ${cgroupDriver}, but the cluster's kubelets use ${expected}`,
      why: "the control plane's pods would not stay up",
      next:
        name === 'containerd'
          ? advise`in ${configFile}, set SystemdCgroup = ${String(expected === 'systemd')} in the table that ends in runtimes.runc.options ("containerd config default" prints a whole file); then: $ systemctl restart containerd`
          : `set ${name}'s cgroup manager to ${expected}, and restart it`,
    },
  ];
}

/** The control plane would start without these settings, but the pod network would not work. */
function kernelLacks(
  { forwardingOff, hasBridgeFilter }: Machine,
  { cluster: { network }, old }: MachineRequirements,
): Lack[] {
  if (old.kubeletConf === undefined || network === undefined || hadNoPodNetwork(network)) return [];
  const turnOn = (name: string) => `sysctl -w ${name}=1 >> /etc/sysctl.d/kubernetes.conf`;
  const lacks: Lack[] = [];
  if (forwardingOff !== undefined)
    lacks.push({
      what: `IP forwarding is off (${forwardingOff})`,
      next: advise`turn it on: $ ${turnOn(forwardingOff)}`,
    });
  if (!hasBridgeFilter && network.needsBridgeFilter !== undefined)
    lacks.push({
      what: `${network.needsBridgeFilter} needs the kernel module br_netfilter, which is not active`,
      next: advise`load it: $ modprobe br_netfilter && echo br_netfilter >> /etc/modules-load.d/kubernetes.conf; then: $ ${turnOn('net.bridge.bridge-nf-call-iptables')}`,
    });
  return lacks;
}

/** A kubelet that was set up by hand has its settings in its unit and its own file, not in kubeadm's ConfigMap. */
export function kubeletSetting(
  { cluster, old, files }: MachineRequirements,
  { flag, field }: { readonly flag: string; readonly field: string },
): string | undefined {
  const flags = old.units.find(({ component }) => component === 'kubelet')?.flags;
  const configuration =
    files.get(flags?.['config'] ?? '/var/lib/kubelet/config.yaml')?.toString('utf8') ?? cluster.kubelet ?? '';
  const variables = ['/etc/default/kubelet', '/etc/sysconfig/kubelet', '/var/lib/kubelet/kubeadm-flags.env'].map(
    (path) => files.get(path)?.toString('utf8'),
  );
  return (
    flags?.[flag] ??
    new RegExp(`^[^#\\n]*--${flag}=(\\w+)`, 'm').exec(variables.join('\n'))?.[1] ??
    new RegExp(`^${field}: ["']?(\\w+)`, 'm').exec(configuration)?.[1]
  );
}

function kubeadmLacks(machine: Machine, { cluster, old, files }: MachineRequirements): Lack[] {
  const { kubelet, kubeadm } = machine;
  const version = cluster.kubeadm?.kubernetesVersion ?? '';
  const lacks: Lack[] = [];
  if (kubelet === undefined) lacks.push({ what: 'this machine has no kubelet', next: `install kubelet ${version}` });
  else if (isNewerMinor(kubelet.slice(1), version.slice(1)))
    lacks.push({
      what: `its kubelet ${kubelet} is newer than the control plane ${version}`,
      next: `install kubelet ${version}`,
    });
  const missing = hasKubeadm(machine, cluster) ? undefined : findMissingPkiInput(files, old);
  if (missing !== undefined)
    lacks.push({
      what:
        kubeadm === undefined
          ? 'this machine has no kubeadm'
          : `its kubeadm is ${kubeadm}, but the control plane is ${version}`,
      why: `the backup lacks ${missing}, so kubeadm has to write it`,
      next: `install kubeadm ${version}`,
    });
  return lacks;
}

function unitLacks(machine: Machine, wanted: MachineRequirements): Lack[] {
  const lacks: Lack[] = (machine.absent ?? []).map((program) => ({
    what: `this machine has no ${program}`,
    why: "the old machines' systemd units run this program, and the recovery bundle contains no programs",
    next: 'install the version that the old machines had',
  }));
  const path = findCertMissingCaKey(machine, { ...wanted, machines: [machine] });
  if (path === undefined) return lacks;
  const why = 'the recovery bundle lacks the key of its CA';
  const next = 'use a backup taken while the key was beside the CA, or machines with the old names and addresses';
  return [...lacks, { what: `this machine needs a new ${path}`, why, next }];
}

function diskLacks({ freeBytes, freeInodes, dataFreeBytes, readOnly = [] }: Machine, sizeBytes: number): Lack[] {
  const lack = (folder: string, why: string | undefined): Lack[] =>
    why === undefined
      ? []
      : [
          {
            what: `not enough space in ${folder}`,
            why,
            next: advise`free up space: $ df -h ${folder}; $ df -i ${folder}`,
          },
        ];
  const ofAll = lack(
    '/var/lib',
    whyNoSpace({ freeBytes, freeInodes }, { bytes: 3 * sizeBytes + besideBytes, inodes: 1000 }),
  );
  const ofData = lack(
    '/var/lib/etcd',
    whyNoSpace({ freeBytes: dataFreeBytes }, { bytes: sizeBytes + dataOverheadBytes }),
  );
  return [
    ...(ofAll.length > 0 ? ofAll : ofData),
    ...readOnly.map((folder) => ({
      what: `${folder} is read-only`,
      next: joinAdvice(diskAdvice('read-only', folder)),
    })),
  ];
}

/** Checks that the API servers' address resolves, and not to a lost machine. */
function endpointLacks(machines: readonly Machine[], { cluster, old, endpoint }: MachineRequirements): Failure[] {
  const own = new Set(machines.flatMap(({ addresses }) => addresses));
  const gone = new Set(
    cluster.nodes.flatMap(({ isControlPlane, addresses }) => (isControlPlane ? addresses : [])).concat(old.address),
  );
  const where = new Map(machines.map((machine) => [machine.destination, machine.endpoint]));
  const toKeep =
    isIP(hostOf(`https://${endpoint}`)) === 0
      ? 'point it to these machines (DNS, load balancer, /etc/hosts)'
      : 'give that address to a new machine';
  const other = `${bracketIfIpv6(machines[0]?.address ?? 'HOST')}:${old.port}`;
  const next = `${toKeep}, or choose another: ${quotedCommand`--endpoint ${other}`}`;
  return [...where].flatMap(([destination, addresses]) => {
    if (addresses.length === 0)
      return [lackOf(destination, { what: `this machine cannot resolve ${endpoint}, the API servers' address`, next })];
    const lost = addresses.filter(
      (address) => gone.has(address) && !own.has(address) && !old.virtualAddresses.includes(address),
    );
    if (lost.length === 0) return [];
    const why = `${lost.join(', ')} belonged to the old control plane`;
    return [
      lackOf(destination, { what: `${endpoint}, the API servers' address, points to a lost machine`, why, next }),
    ];
  });
}

/** Warnings that may be harmless, but that the user should see before confirming. */
export function machineWarnings(machines: readonly Machine[], { files, endpoint }: MachineRequirements): string[] {
  const own = new Set(machines.flatMap(({ addresses }) => addresses));
  const beyond = [...new Set(machines.flatMap((machine) => machine.endpoint))].filter((address) => !own.has(address));
  return [
    ...machines.flatMap(({ destination, missingMount }) =>
      missingMount === undefined ? [] : unmountedDiskWarning(destination, missingMount),
    ),
    ...machines.flatMap((machine) => {
      const { destination, runtime } = machine;
      if (runtime instanceof Failure)
        return `the container runtime on ${destination} was not checked: ${formatFailureSummary(runtime)}`;
      if (machine.runtimes[0]?.endsWith('dockershim.sock') === true)
        return `Docker's cgroup driver and images on ${destination} were not checked`;
      const missing = missingImagesOf(machine);
      return [
        ...(missing.length === 0 ? [] : [`${destination} has to pull ${missing.join(', ')}`]),
        ...(runtime?.isSandboxImageUnknown === true
          ? [
              `cannot tell which pause image ${runtime.name} on ${destination} uses: make sure that the machine has it or can pull it`,
            ]
          : []),
      ];
    }),
    ...(usesKms(files) ? ['the API servers need a KMS plugin: start it first, unless it runs as a static pod'] : []),
    ...(beyond.length === 0
      ? []
      : [
          `${endpoint} ${beyond.join() === hostOf(`https://${endpoint}`) ? 'is not on these machines yet' : `resolves to ${beyond.join(', ')}`}: make sure that this load balancer forwards to the new machines`,
        ]),
  ];
}
