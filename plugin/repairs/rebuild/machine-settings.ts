/** The settings that belong to a machine, and their values on a new one. Every file of a rebuild passes through here. Pure. */
import { isIP } from 'node:net';
import { editSettings, type Setting } from '../../../core/files/settings.ts';
import { isMachineLabel } from '../../../core/kubernetes/node.ts';
import { belongsToCluster, moveHosts, type HostMove } from '../../../core/operation/address-moves.ts';
import { formatInitialClusterFlag } from '../../../core/operation/identity.ts';
import { hostOf, isLoopback } from '../../../core/url.ts';
import { bracketIfIpv6 } from './old-node.ts';
import {
  counterpartOf,
  criSocketOf,
  hostMovesOf,
  interfaceFor,
  listLostNodes,
  lostNodesSeenFrom,
} from './successors.ts';
import type { MachineAddress, RebuildTarget } from './target.ts';

/** What happens to one value of a lost machine. */
export interface SettingChange {
  readonly action: 'moved' | 'set' | 'dropped' | 'kept';
  /** A host or a setting. Never an unknown setting's whole value, which may hold a password. */
  readonly what: string;
  readonly to?: string;
  /** A file or an object. */
  readonly where: string;
}

export const systemdResolvConf = '/run/systemd/resolve/resolv.conf';

/** Only the owner knows whether these fit the new hardware and system. */
const dependsOnMachine = /^reserved(?:system)?cpus$|reservedcgroup$/;

/** Adapts the backed-up node's files to one machine, and records each decision for the plan. */
export class MachineSettings {
  readonly changes: SettingChange[] = [];
  readonly machine: MachineAddress;
  readonly target: RebuildTarget;
  readonly #own: Hosts;
  /** For a load balancer's backends, which are the same on all machines. */
  readonly #shared: Hosts;

  constructor(machine: MachineAddress, target: RebuildTarget) {
    this.machine = machine;
    this.target = target;
    this.#own = hostsOf(lostNodesSeenFrom(machine, target), target);
    this.#shared = hostsOf(listLostNodes(target), target);
  }

  /** @param component the program that the file configures, if known. */
  adapt(where: string, text: string, component?: string): string {
    // The URLs and audiences in this file must match those in the users' tokens.
    const isOfCluster = /kind\W+AuthenticationConfiguration/.test(text);
    return editSettings(text, (setting) => {
      if (isOfCluster) return this.#kept(setting, where);
      const { name, value } = setting;
      if (dependsOnMachine.test(setting.key)) this.changes.push({ action: 'kept', what: `${name} ${value}`, where });
      // A value that comes from a variable is adapted where the variable is set.
      const own = /[$%]/.test(value) ? undefined : this.#valueOf(setting, component);
      if (own === undefined) return this.#withNewHosts(setting, where, component);
      if (own === null) this.changes.push({ action: 'dropped', what: `${name} ${value}`, where });
      else if (own !== value && !/cluster(?:state)?$/.test(setting.key))
        this.changes.push({ action: 'moved', what: value, to: own, where });
      return own;
    });
  }

  /** The replacement for a name or address in a certificate. Undefined if its node has no successor. */
  hostFor(host: string): string | undefined {
    const { moves, orphans } = this.#own;
    // Every API server's certificate needs this name, even if a node had it too.
    if (host === 'kubernetes') return host;
    return moves.find(({ from }) => from === host)?.to ?? (orphans.includes(host) ? undefined : host);
  }

  /** The kubelet's addresses: one for each family that both the old Node and this machine have. */
  nodeAddresses(before: readonly string[]): string[] {
    const after = before.map((each) => counterpartOf(each, this.machine, this.target));
    return after.filter((each, at) => after.findIndex((other) => isIP(other) === isIP(each)) === at);
  }

  /** The value of a setting that describes the machine, or null to drop it. Undefined for all other settings. */
  #valueOf(setting: Setting, component: string | undefined): string | null | undefined {
    const { key, value } = setting;
    const { machine, target } = this;
    const socket = machine.runtimes?.[0];
    if (key.endsWith('etcdservers')) return etcdServersFor(value, target);
    if (component === 'etcd') return this.#etcdValueOf(setting);
    switch (key) {
      case 'hostnameoverride':
        return isIP(value) === 0 ? machine.name : undefined;
      case 'nodeip':
        return /^(?:::|0\.0\.0\.0)$/.test(value) ? value : this.nodeAddresses(value.split(',')).join();
      case 'providerid':
        return null;
      case 'nodelabels': {
        const kept = value.split(',').filter((label) => !isMachineLabel(label.replace(/=.*/, '')));
        return kept.length === 0 ? null : moveHosts({ ...setting, value: kept.join() }, this.#own.moves);
      }
      case 'resolvconf':
        return [systemdResolvConf, '/etc/resolv.conf'].includes(value) ? machine.resolvConf : value;
      case 'containerruntimeendpoint':
      case 'crisocket':
        return socket === undefined || value.endsWith(socket) ? value : criSocketOf(machine);
      case 'tlscertfile':
      case 'tlsprivatekeyfile':
        // The old kubelet's own certificate isn't copied. Without these settings, the new one generates another.
        return target.old.units.length === 0 && value.startsWith('/var/lib/kubelet/pki/') ? null : value;
      case 'controlplaneendpoint':
        return target.endpoint === target.old.endpoint ? value : target.endpoint;
      case 'interface':
      case 'trackinterface':
      case 'dev':
      case 'vipinterface':
      case 'vipservicesinterface': {
        const held = key === 'vipservicesinterface' ? [] : target.old.virtualAddresses;
        return /^[a-z][\w.-]*\d\w*$/i.test(value) ? interfaceFor(value, machine, held) : undefined;
      }
      default:
        return undefined;
    }
  }

  #etcdValueOf(setting: Setting): string | undefined {
    const { key, form, value } = setting;
    const { name, address } = this.machine;
    const { old } = this.target;
    const { units, member } = old;
    const isUnit = units.some(({ component }) => component === 'etcd');
    // In a manifest, the fields called `name` are the pod's and the container's.
    if (key.endsWith('name') && value === member.name && (isUnit || form !== 'field')) return name;
    // The restore can't edit flags on a unit's command line, so they must be valid as they are, without the old members.
    if (key.endsWith('clusterstate') && isUnit) return 'new';
    // The other members may not be able to resolve a new name.
    const byAddress = isUnit || name === old.name ? [] : [{ from: old.name, to: address }];
    const urlsFor = (urls: string) =>
      moveHosts({ ...setting, key: 'urls', value: urls }, [...byAddress, ...this.#own.moves]);
    if (key.endsWith('urls') && value.includes(`//${old.name}:`)) return urlsFor(value);
    if (!key.endsWith('cluster') || !value.includes('=')) return undefined;
    return formatInitialClusterFlag([{ name, peerUrls: urlsFor(member.peerUrls).split(',') }]);
  }

  #kept(setting: Setting, where: string): string {
    const { moves, orphans } = this.#own;
    const changing = moves.filter(({ from, to }) => from !== to).map(({ from }) => from);
    for (const host of hostsIn(setting, [...changing, ...orphans]))
      this.changes.push({ action: 'kept', what: `${setting.name} ${host}`, where });
    return setting.value;
  }

  #withNewHosts(setting: Setting, where: string, component: string | undefined): string | null {
    const { name, key, form, value } = setting;
    const isBackend = form === 'directive' && key === 'server';
    const { moves, orphans } = isBackend ? this.#shared : this.#own;
    if (belongsToCluster(setting)) return this.#kept(setting, where);
    const gone = hostsIn(setting, orphans);
    const isListed = isBackend || /^unicastpeer$|sans$/.test(key);
    const isDropped = isListed && gone.length > 0 && !/,|^\[.*[^\d]$|\]$/.test(value);
    for (const host of gone)
      this.changes.push({ action: isDropped ? 'dropped' : 'kept', what: `${name} ${host}`.trim(), where });
    if (isDropped) return null;
    // The control plane may have advertised a virtual address as its own.
    const isOwn = component === 'kube-apiserver' || component === 'etcd';
    const fitting = moves.filter(({ from }) => isOwn || !this.target.old.virtualAddresses.includes(from));
    return moveHosts(setting, fitting, ({ from, to }) => {
      if (from !== to) this.changes.push({ action: 'moved', what: from, to, where });
    });
  }
}

interface Hosts {
  readonly moves: readonly HostMove[];
  /** The hosts of the nodes that have no successor. */
  readonly orphans: readonly string[];
}

function hostsOf(nodes: ReturnType<typeof listLostNodes>, target: RebuildTarget): Hosts {
  const { old, endpoint } = target;
  const moves = [{ from: `https://${old.endpoint}`, to: `https://${endpoint}` }, ...hostMovesOf(nodes, target)];
  const orphans = nodes.flatMap(({ hosts }) => hosts).filter((each) => !moves.some(({ from }) => from === each));
  return { moves, orphans };
}

/** Those of `hosts` that a setting refers to. */
export function hostsIn(setting: Setting, hosts: readonly string[]): string[] {
  const found: string[] = [];
  const unmoved = hosts.map((host) => ({ from: host, to: host }));
  moveHosts(setting, unmoved, ({ from }) => found.push(from));
  return found;
}

/** The API server's `--etcd-servers`: all new members, unless the old value named only the local member. */
export function etcdServersFor(before: string, target: Omit<RebuildTarget, 'files'>): string {
  const urls = before.split(',').filter((url) => URL.canParse(url) && !isLoopback(url));
  if (urls[0] === undefined) return before;
  const { protocol, port } = new URL(urls[0]);
  const { member, address } = target.old;
  const host = [...urls.map(hostOf), ...member.hosts].find((each) => isIP(each) !== 0 && member.hosts.includes(each));
  return target.machines
    .map((machine) => bracketIfIpv6(counterpartOf(host ?? address, machine, target)))
    .map((each) => `${protocol}//${each}:${port === '' ? '2379' : port}`)
    .join();
}
