/**
 * Identifies machine-specific settings, and chooses their values for a new machine. Every file of a rebuild passes
 * through here. Pure.
 */
import { isIP } from 'node:net';
import { editSettings, type Setting } from '../../../core/base/files/settings.ts';
import { belongsToCluster, moveHosts, type HostMove } from '../../../core/cluster/operation/address-moves.ts';
import { formatInitialClusterFlag } from '../../../core/cluster/operation/identity.ts';
import { portableKubeletValue } from '../../../core/cluster/operation/node-registration.ts';
import { hostOf, isLoopback } from '../../../core/base/network/url.ts';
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

/** What the rebuild does with one value in a lost machine's settings. */
export interface SettingChange {
  readonly action: 'moved' | 'set' | 'dropped' | 'kept';
  /** A host or a setting. Never an unknown setting's whole value, which may hold a password. */
  readonly what: string;
  readonly to?: string;
  /** The file or Kubernetes object that contains the value. */
  readonly where: string;
}

export const systemdResolvConf = '/run/systemd/resolve/resolv.conf';

/**
 * Settings that we keep but list in the plan, because only the owner knows whether they suit the new hardware and
 * operating system.
 */
const machineSpecificPattern = /^reserved(?:system)?cpus$|reservedcgroup$/;

/** Adapts the backed-up node's files to one machine, and records each decision for the plan. */
export class MachineSettings {
  readonly changes: SettingChange[] = [];
  readonly machine: MachineAddress;
  readonly target: RebuildTarget;
  readonly #machineHosts: HostReplacements;
  /** The host replacements for a load balancer's backends, which are the same on all machines. */
  readonly #sharedHosts: HostReplacements;

  constructor(machine: MachineAddress, target: RebuildTarget) {
    this.machine = machine;
    this.target = target;
    this.#machineHosts = buildHostReplacements(lostNodesSeenFrom(machine, target), target);
    this.#sharedHosts = buildHostReplacements(listLostNodes(target), target);
  }

  /** @param component the program that the file configures, if known. */
  adapt(location: string, text: string, component?: string): string {
    // Leave an AuthenticationConfiguration unchanged: its URLs and audiences must match those in the users' tokens.
    const isClusterWide = /kind\W+AuthenticationConfiguration/.test(text);
    return editSettings(text, (setting) => {
      if (isClusterWide) return this.#keepValue(setting, location);
      const { name, value } = setting;
      if (machineSpecificPattern.test(setting.key)) {
        this.changes.push({ action: 'kept', what: `${name} ${value}`, where: location });
      }
      // A value that comes from a variable is adapted where the variable is set.
      const newValue = /[$%]/.test(value) ? undefined : this.#newValueFor(setting, component);
      if (newValue === undefined) return this.#withNewHosts(setting, location, component);
      if (newValue === null) this.changes.push({ action: 'dropped', what: `${name} ${value}`, where: location });
      else if (newValue !== value && !/cluster(?:state)?$/.test(setting.key)) {
        this.changes.push({ action: 'moved', what: value, to: newValue, where: location });
      }
      return newValue;
    });
  }

  /** The replacement for a name or address in a certificate. Undefined if its node has no successor. */
  hostFor(host: string): string | undefined {
    const { moves, orphans } = this.#machineHosts;
    // Every API server's certificate needs this name, even if a node had it too.
    if (host === 'kubernetes') return host;
    return moves.find(({ from }) => from === host)?.to ?? (orphans.includes(host) ? undefined : host);
  }

  /** The kubelet's addresses: one for each family that both the old Node and this machine have. */
  nodeAddresses(oldAddresses: readonly string[]): string[] {
    const newAddresses = oldAddresses.map((address) => counterpartOf(address, this.machine, this.target));
    return newAddresses.filter(
      (address, index) => newAddresses.findIndex((other) => isIP(other) === isIP(address)) === index,
    );
  }

  /** The value of a setting that describes the machine, or null to drop it. Undefined for all other settings. */
  #newValueFor(setting: Setting, component: string | undefined): string | null | undefined {
    const { key, value } = setting;
    const { machine, target } = this;
    const socket = machine.runtimes?.[0];
    if (key.endsWith('etcdservers')) return etcdServersFor(value, target);
    if (component === 'etcd') return this.#newEtcdValueFor(setting);
    switch (key) {
      case 'hostnameoverride':
        return isIP(value) === 0 ? machine.name : undefined;
      case 'nodeip':
        return /^(?:::|0\.0\.0\.0)$/.test(value) ? value : this.nodeAddresses(value.split(',')).join();
      case 'providerid':
      case 'nodelabels': {
        const portableValue = portableKubeletValue(setting);
        return portableValue && moveHosts({ ...setting, value: portableValue }, this.#machineHosts.moves);
      }
      case 'resolvconf':
        return [systemdResolvConf, '/etc/resolv.conf'].includes(value) ? machine.resolvConf : value;
      case 'containerruntimeendpoint':
      case 'crisocket':
        return socket === undefined || value.endsWith(socket) ? value : criSocketOf(machine);
      case 'tlscertfile':
      case 'tlsprivatekeyfile':
        return target.oldNode.units.length === 0 ? portableKubeletValue(setting) : value;
      case 'controlplaneendpoint':
        return target.endpoint === target.oldNode.endpoint ? value : target.endpoint;
      case 'interface':
      case 'trackinterface':
      case 'dev':
      case 'vipinterface':
      case 'vipservicesinterface': {
        const virtualAddresses = key === 'vipservicesinterface' ? [] : target.oldNode.virtualAddresses;
        return /^[a-z][\w.-]*\d\w*$/i.test(value) ? interfaceFor(value, machine, virtualAddresses) : undefined;
      }
      default:
        return undefined;
    }
  }

  #newEtcdValueFor(setting: Setting): string | undefined {
    const { key, form, value } = setting;
    const { name, address } = this.machine;
    const { oldNode } = this.target;
    const { units, member } = oldNode;
    const isUnit = units.some(({ component }) => component === 'etcd');
    // Replace the member's name, but skip a manifest's `name` fields, which name the pod and the container.
    if (key.endsWith('name') && value === member.name && (isUnit || form !== 'field')) return name;
    // The restore can't edit flags on a unit's command line. Use the state `new`, so that the flags are valid without
    // the old members.
    if (key.endsWith('clusterstate') && isUnit) return 'new';
    // If the node's name changes, use its address in URLs, because the other members may not be able to resolve the new
    // name.
    const nameToAddressMoves = isUnit || name === oldNode.name ? [] : [{ from: oldNode.name, to: address }];
    const urlsFor = (urls: string) =>
      moveHosts({ ...setting, key: 'urls', value: urls }, [...nameToAddressMoves, ...this.#machineHosts.moves]);
    if (key.endsWith('urls') && value.includes(`//${oldNode.name}:`)) return urlsFor(value);
    if (!key.endsWith('cluster') || !value.includes('=')) return undefined;
    return formatInitialClusterFlag([{ name, peerUrls: urlsFor(member.peerUrls).split(',') }]);
  }

  #keepValue(setting: Setting, location: string): string {
    const { moves, orphans } = this.#machineHosts;
    const changingHosts = moves.filter(({ from, to }) => from !== to).map(({ from }) => from);
    for (const host of hostsIn(setting, [...changingHosts, ...orphans])) {
      this.changes.push({ action: 'kept', what: `${setting.name} ${host}`, where: location });
    }
    return setting.value;
  }

  #withNewHosts(setting: Setting, location: string, component: string | undefined): string | null {
    const { name, key, form, value } = setting;
    const isBackend = form === 'directive' && key === 'server';
    const { moves, orphans } = isBackend ? this.#sharedHosts : this.#machineHosts;
    if (belongsToCluster(setting)) return this.#keepValue(setting, location);
    const orphanedHosts = hostsIn(setting, orphans);
    const isHostListEntry = isBackend || /^unicastpeer$|sans$/.test(key);
    const isDropped = isHostListEntry && orphanedHosts.length > 0 && !/,|^\[.*[^\d]$|\]$/.test(value);
    for (const host of orphanedHosts) {
      this.changes.push({ action: isDropped ? 'dropped' : 'kept', what: `${name} ${host}`.trim(), where: location });
    }
    if (isDropped) return null;
    // Replace virtual addresses only for etcd and the API server, which may have advertised one as their own address.
    const isControlPlaneComponent = component === 'kube-apiserver' || component === 'etcd';
    const applicableMoves = moves.filter(
      ({ from }) => isControlPlaneComponent || !this.target.oldNode.virtualAddresses.includes(from),
    );
    return moveHosts(setting, applicableMoves, ({ from, to }) => {
      if (from !== to) this.changes.push({ action: 'moved', what: from, to, where: location });
    });
  }
}

interface HostReplacements {
  readonly moves: readonly HostMove[];
  /** The hosts of the nodes that have no successor. */
  readonly orphans: readonly string[];
}

function buildHostReplacements(nodes: ReturnType<typeof listLostNodes>, target: RebuildTarget): HostReplacements {
  const { oldNode, endpoint } = target;
  const moves = [{ from: `https://${oldNode.endpoint}`, to: `https://${endpoint}` }, ...hostMovesOf(nodes, target)];
  const orphans = nodes.flatMap(({ hosts }) => hosts).filter((host) => !moves.some(({ from }) => from === host));
  return { moves, orphans };
}

/** The subset of `hosts` that a setting refers to. */
export function hostsIn(setting: Setting, hosts: readonly string[]): string[] {
  const referencedHosts: string[] = [];
  const identityMoves = hosts.map((host) => ({ from: host, to: host }));
  moveHosts(setting, identityMoves, ({ from }) => referencedHosts.push(from));
  return referencedHosts;
}

/** The API server's `--etcd-servers`: all new members, unless the old value named only the local member. */
export function etcdServersFor(oldValue: string, target: Omit<RebuildTarget, 'files'>): string {
  const urls = oldValue.split(',').filter((url) => URL.canParse(url) && !isLoopback(url));
  if (urls[0] === undefined) return oldValue;
  const { protocol, port } = new URL(urls[0]);
  const { member, address } = target.oldNode;
  const host = [...urls.map(hostOf), ...member.hosts].find(
    (candidate) => isIP(candidate) !== 0 && member.hosts.includes(candidate),
  );
  return target.machines
    .map((machine) => bracketIfIpv6(counterpartOf(host ?? address, machine, target)))
    .map((newHost) => `${protocol}//${newHost}:${port === '' ? '2379' : port}`)
    .join();
}
