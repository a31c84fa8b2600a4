/** Picks the cluster's etcd among several on one node. Pure. */
import { posix } from 'node:path';
import { advise, Failure, wrongUsageFailure } from '../../core/failure.ts';
import { hostAndPort, isLoopback } from '../../core/url.ts';
import type { DetectedEtcdConfig, ConfiguredEtcd } from './host.ts';

export interface EtcdCandidate extends ConfiguredEtcd {
  /** The etcd's configuration, or the reason why it can't be read. */
  readonly found: DetectedEtcdConfig | Failure;
}

export interface EtcdChoice {
  readonly chosen: EtcdCandidate;
  /** Set if the choice is ambiguous: `two-etcd-manifests`. */
  readonly doubt?: Failure;
  /** Duplicate definitions of the same member. The kubelet may run any of them. */
  readonly copies: readonly EtcdCandidate[];
  /** Separate etcds, such as those for events or a network plugin. */
  readonly others: readonly EtcdCandidate[];
}

export interface ChooseEtcdOptions {
  readonly candidates: readonly EtcdCandidate[];
  /** `--etcd-servers` of the node's API server. Empty if there is none, or it is stopped. */
  readonly servers: readonly string[];
  /** The host path of the API server's `--etcd-cafile`. */
  readonly caFile?: string | undefined;
  /** The source files of etcds that an earlier check of `--etcd-servers` showed not to be the cluster's. */
  readonly knownOthers: readonly string[];
  /** The user's choice: an address, a unit or a manifest. */
  readonly wanted?: string | undefined;
  readonly node: string;
}

/** Names that suggest an etcd isn't the API server's main store. */
const otherPurposes = /event|calico|cilium|flannel|patroni|apisix/i;

/**
 * Picks the etcd that the API server uses, or else the one named `etcd`. Undefined if none fits, so that a different
 * etcd isn't mistaken for the cluster's while that one is stopped.
 * @throws {Failure} `unknown-etcd`.
 */
export function chooseEtcd(among: ChooseEtcdOptions): EtcdChoice | undefined {
  const { candidates, wanted, node } = among;
  const fitting = wanted === undefined ? clusterEtcds(among) : candidates.filter((each) => matchesName(each, wanted));
  const [chosen, ...rest] = fitting;
  if (chosen === undefined) {
    if (wanted !== undefined) throw unknownEtcd(wanted, candidates, node);
    return undefined;
  }
  const different = rest.find((each) => !isSameMember(chosen, each));
  if (different !== undefined) return { chosen, doubt: twoEtcds(chosen, different, node), copies: [], others: [] };
  const others = candidates.filter((each) => !fitting.includes(each) && !isSameMember(chosen, each));
  return { chosen, copies: rest, others: others.filter(({ isIdle }) => isIdle !== true) };
}

function clusterEtcds({ candidates, servers, caFile, knownOthers }: ChooseEtcdOptions): readonly EtcdCandidate[] {
  const asked = [servesAny, hasPortOf]
    .map((serves) => candidates.filter(({ found }) => !(found instanceof Failure) && serves(found, servers)))
    .find((each) => each.length > 0);
  if (asked !== undefined) return asked;
  // The API server uses a local etcd, but no port matched. Either that etcd can't be read, or one of the ports is a
  // mistake, and then only the usual name and the same CA show that the two belong together.
  const isHere = servers.length > 0 && servers.every(isLoopback);
  const isPossible = ({ name, found }: EtcdCandidate) =>
    !isHere ||
    found instanceof Failure ||
    (name === 'etcd' && caFile !== undefined && found.tls?.trustedCaFile === caFile);
  const left = candidates.filter((each) => !knownOthers.includes(each.source) && isPossible(each));
  const named = left.filter(({ name }) => name === 'etcd');
  const usual = left.filter(({ name }) => !otherPurposes.test(name));
  return [named, usual, left].find((each) => each.length > 0) ?? [];
}

function servesAny({ etcd }: DetectedEtcdConfig, servers: readonly string[]): boolean {
  const own = [etcd.clientUrl, ...etcd.advertisedClientUrls].map(hostAndPort);
  return servers.some((url) => own.includes(hostAndPort(url)));
}

/** Matches by port alone, in case the API server uses another name or address of the node. */
function hasPortOf({ etcd }: DetectedEtcdConfig, servers: readonly string[]): boolean {
  return servers.some((url) => portOf(url) === portOf(etcd.clientUrl));
}

export function portOf(url: string): string {
  return URL.canParse(url) ? new URL(url).port : url;
}

/**
 * An etcd can be named by its manifest (`etcd.yaml`, or the full path), its unit (`etcd-events`, with or without
 * `.service`) or its client address (`127.0.0.1:2381`, with or without a scheme).
 */
function matchesName({ name, source, found }: EtcdCandidate, wanted: string): boolean {
  if ([name, source, posix.basename(source)].includes(wanted)) return true;
  if (found instanceof Failure) return false;
  const address = /^https?:/.test(wanted) ? wanted : `${found.etcd.clientUrl.replace(/\/\/.*/, '//')}${wanted}`;
  return servesAny(found, [address]);
}

/** Whether two candidates describe the same member and data, so that it doesn't matter which of them runs. */
function isSameMember({ found: one }: EtcdCandidate, { found: other }: EtcdCandidate): boolean {
  if (one instanceof Failure || other instanceof Failure) return false;
  const facts = ({ etcd, tls }: DetectedEtcdConfig) =>
    JSON.stringify([etcd.name, etcd.dataDir, etcd.walDir, etcd.clientUrl, tls]);
  return facts(one) === facts(other);
}

function twoEtcds(one: EtcdCandidate, other: EtcdCandidate, node: string): Failure {
  const isCopy = one.name === other.name;
  return new Failure({
    reason: 'two-etcd-manifests',
    what: 'the kubelet has manifests for two different etcd instances',
    node,
    why: `both ${one.source} and ${other.source} run etcd; the kubelet reads every file there whose name does not start with a dot`,
    next: isCopy
      ? advise`on the node, move the wrong one out of the folder: $ mv ${other.source} /root/`
      : `choose one: --etcd ${posix.basename(one.source)}, or --etcd ${posix.basename(other.source)}`,
  });
}

function unknownEtcd(wanted: string, candidates: readonly EtcdCandidate[], node: string): Failure {
  return wrongUsageFailure({
    reason: 'unknown-etcd',
    what: `no etcd on this node has the name or address ${wanted}`,
    node,
    why: `the node has ${candidates.map(({ source }) => source).join(', ') || 'none'}`,
    next: 'set --etcd to the address, unit or manifest of one of these etcd instances',
  });
}
