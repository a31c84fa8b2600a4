/**
 * Derives another node's etcd configuration from this node's, by replacing the name, addresses and initial cluster.
 * Pure.
 */
import { isIP } from 'node:net';
import { posix } from 'node:path';
import { copyForMachine, isOfOneMachine, type HostMove } from '../../core/operation/address-moves.ts';
import { formatInitialClusterFlag } from '../../core/operation/identity.ts';
import type { MemberTemplateRequest } from '../../core/operation/member-host.ts';
import { decodeJson } from '../../core/protocol/decode.ts';
import { hostOf } from '../../core/url.ts';
import { setEtcdFlags } from '../config-files/edit-manifest.ts';
import { parseFlagsToMap, type EtcdOptions } from '../config-files/flags.ts';
import { readManifestCommand } from '../config-files/manifest-command.ts';
import { editManifest, notEditableRefusal, parseEtcdManifest } from '../config-files/manifest-text.ts';
import { etcdProcessSpecSchema, withFlags } from '../setups/process.ts';

export type TargetMember = Pick<MemberTemplateRequest, 'member' | 'others' | 'peerUrls' | 'clientUrls' | 'address'>;

/**
 * Adapts a manifest for another node: its flags, and its address wherever else it appears (kubeadm's annotation,
 * probes).
 * @throws {Failure} `manifest-not-editable`.
 */
export function adaptManifestForMember(text: string, wanted: TargetMember, file: string): string {
  const before = parseEtcdManifest(text, file);
  const { options } = readManifestCommand(before);
  const flags = flagsForTargetMember(options, wanted, file);
  const copied = copyForMachine(text, hostReplacements(options, flags));
  const moved = editManifest(
    before,
    [{ start: 0, end: text.length, text: copied }],
    ['metadata', before.containerPath],
  ).text;
  return setEtcdFlags(moved, flags, file);
}

/** Adapts local mode's etcd.json. Paths inside `folder` become relative, since the other node has its own directory. */
export function adaptProcessSpecForMember(text: string, wanted: TargetMember, folder: string): string {
  const { command, env, workingDirectory, logFile } = decodeJson(etcdProcessSpecSchema, text, { what: 'etcd.json' });
  const [program = '', ...words] = command;
  const flags = flagsForTargetMember(parseFlagsToMap(words), wanted, 'etcd.json');
  const own = (path: string) => path.replaceAll(`${folder}/`, '');
  return JSON.stringify({
    command: [program, ...withFlags(words.map(own), flags)],
    env,
    logFile: posix.basename(logFile),
    ...(workingDirectory === undefined ? {} : { workingDirectory: own(workingDirectory) }),
  });
}

/** The other node's flag values. @throws {Failure} if this node's flags don't give its addresses. */
export function flagsForTargetMember(
  options: EtcdOptions,
  wanted: TargetMember,
  file: string,
): Map<string, string | undefined> {
  const client = exchange(urlsOf(options, 'advertise-client-urls', file), wanted.clientUrls, wanted);
  const peer = exchange(urlsOf(options, 'initial-advertise-peer-urls', file), wanted.peerUrls, wanted);
  const listening = (flag: string, how: Exchange): [string, string][] =>
    options.has(flag)
      ? [[flag, [...new Set(urlsOf(options, flag, file).map((url) => how.exchanged(url)))].join()]]
      : [];
  return new Map<string, string | undefined>([
    ['name', wanted.member],
    ...listening('listen-client-urls', client),
    ...listening('listen-client-http-urls', client),
    ...listening('listen-metrics-urls', client),
    ...listening('listen-peer-urls', peer),
    ['advertise-client-urls', client.all.join()],
    ['initial-advertise-peer-urls', peer.all.join()],
    ['initial-cluster', formatInitialClusterFlag([...wanted.others, { name: wanted.member, peerUrls: peer.all }])],
    ['initial-cluster-state', 'existing'],
    ['force-new-cluster', undefined],
  ]);
}

interface Exchange {
  /** The other node's URLs. */
  readonly all: readonly string[];
  /**
   * Maps one of this node's listen URLs to the other node's. Loopback and wildcard hosts stay, but the port may change.
   */
  readonly exchanged: (url: string) => string;
}

function exchange(own: readonly string[], given: readonly string[] | undefined, { address }: TargetMember): Exchange {
  const from = own.map((url) => new URL(url));
  const to = (given ?? own.map((url) => withHost(url, address))).map((url) => new URL(url));
  return {
    all: [...new Set(to.map(withPort))],
    exchanged: (url) => {
      const listened = new URL(url);
      const at = Math.max(
        0,
        from.findIndex(({ hostname }) => hostname === listened.hostname),
      );
      const [before, after] = [from[at], to[at] ?? to[0]];
      if (before === undefined || after === undefined) return url;
      if (listened.hostname === before.hostname) listened.hostname = after.hostname;
      // This node's address on another network, or behind the name that it advertises. etcd listens only on addresses.
      else if (isOfOneMachine(hostOf(url)))
        listened.hostname = isIP(hostOf(after.href)) === 0 ? new URL(withHost(url, address)).hostname : after.hostname;
      if (portOf(listened) === portOf(before)) listened.port = portOf(after);
      return withPort(listened);
    },
  };
}

function withHost(url: string, address: string | undefined): string {
  if (address === undefined) return url;
  const changed = new URL(url);
  changed.hostname = address.includes(':') ? `[${address}]` : address;
  return changed.href;
}

/** etcd requires a port in every URL, and no path. */
function withPort(url: URL): string {
  return `${url.protocol}//${url.hostname}:${portOf(url)}`;
}

function portOf({ port, protocol }: URL): string {
  return port === '' ? (protocol === 'https:' ? '443' : '80') : port;
}

function urlsOf(options: EtcdOptions, flag: string, file: string): string[] {
  const urls = (options.get(flag) ?? '').split(',').map((url) => url.trim());
  if (urls.every((url) => URL.canParse(url))) return urls;
  throw notEditableRefusal(file, `--${flag} does not give this member's address`);
}

/** Maps this node's hosts to the other node's, for occurrences outside etcd's flags. */
export function hostReplacements(options: EtcdOptions, flags: ReadonlyMap<string, string | undefined>): HostMove[] {
  const hosts = new Map<string, string>();
  // If peers and clients share a host, the client mapping wins, because occurrences outside the flags are client
  // addresses.
  for (const flag of ['initial-advertise-peer-urls', 'advertise-client-urls']) {
    const [before, after] = [options.get(flag), flags.get(flag)].map(
      (urls) => new URL((urls ?? '').split(',')[0] ?? ''),
    );
    if (before !== undefined && after !== undefined && before.hostname !== after.hostname)
      hosts.set(hostOf(before.href), hostOf(after.href));
  }
  return [...hosts].map(([from, to]) => ({ from, to }));
}
