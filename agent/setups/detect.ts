import { posix } from 'node:path';
import { advise, Failure, catchFailure, wrongUsageFailure } from '../../core/base/errors/failure.ts';
import { restartKubeletCommand, quotedCommand } from '../../core/base/text/shell.ts';
import type { Installer } from '../../core/base/protocol/messages.ts';
import type { NodeWarning } from '../../core/base/protocol/node-warnings.ts';
import { isLoopback, hostAndPort } from '../../core/base/network/url.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { connectionFault } from '../etcd/ask-peer.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readManifests, type StaticPodManifests } from '../runtime/manifest-directory.ts';
import { findInstalledRancherServers } from '../runtime/rancher-folder.ts';
import { installerOfPod } from './distributions/installer-of.ts';
import { findK0sEtcds } from './distributions/k0s.ts';
import { findK3sEtcds } from './distributions/k3s.ts';
import { findDockerEtcds } from './docker.ts';
import type { EtcdRuntimeDriver, DetectedEtcdConfig, ConfiguredEtcd } from './driver.ts';
import type { EtcdInstanceCache } from './other-etcds.ts';
import { createPlainProcessDriver } from './process.ts';
import { findStaticPodEtcds } from './static-pod.ts';
import { findSystemdEtcds } from './systemd.ts';

export interface DetectOptions extends HostNode {
  /** Local mode: the directory with etcd.json. If set, nothing else is searched. */
  readonly processDirectory?: string | undefined;
  /** Selects an etcd by address, unit or manifest, instead of the one that the API server uses. */
  readonly selector?: string | undefined;
  readonly otherEtcds?: EtcdInstanceCache | undefined;
}

/** Finds out how etcd is run on this node. @throws {Failure} `etcd-external`; `etcd-not-found`, with the places that were searched. */
export async function detectEtcd(options: DetectOptions): Promise<EtcdRuntimeDriver> {
  const { root, node, processDirectory, selector, otherEtcds } = options;
  if (processDirectory !== undefined) return createPlainProcessDriver({ root, folder: processDirectory });
  const [manifests, units] = await Promise.all([readManifests(root), findSystemdEtcds({ root, node })]);
  const candidates = await findCandidates(manifests, units, { root, node });
  const apiServer = await findApiServer(manifests, { root, node });
  const servers = apiServer?.etcdServers.split(',').filter(Boolean) ?? [];
  const knownOthers = (await otherEtcds?.all()) ?? [];
  const chooseOptions = { candidates, servers, knownOthers, selector, node };
  const choice =
    chooseEtcd(chooseOptions) ??
    ((await mayBeProxied(servers, candidates))
      ? undefined
      : chooseEtcd({ ...chooseOptions, caFile: apiServer?.etcdTls?.caFile }));
  if (choice === undefined) throw etcdNotFoundFailure({ manifests, candidates, servers }, node);
  if (servers.length > 0 || selector !== undefined) await otherEtcds?.set(choice.others.map(({ source }) => source));
  const { driver } = choice.chosen;
  return {
    find: async () => Promise.resolve(configOfChoice(choice, manifests)),
    state: () => driver.state(),
    logs: (logOptions) => driver.logs(logOptions),
  };
}

/**
 * Whether another program is listening on a loopback address in the API server's `--etcd-servers`. That program may be
 * a proxy for an external etcd, in which case this node's etcd is just a leftover that shares the CA.
 */
async function mayBeProxied(servers: readonly string[], candidates: readonly EtcdCandidate[]): Promise<boolean> {
  const ownPorts = candidates
    .flatMap(({ config }) => (config instanceof Failure ? [] : [...config.etcd.peerUrls, config.etcd.metricsUrl ?? '']))
    .map(portOf);
  const foreignUrls = servers.filter((url) => isLoopback(url) && !ownPorts.includes(portOf(url)));
  return candidates.length > 0 && (await Promise.all(foreignUrls.map(connectionFault))).includes(undefined);
}

export interface NodeEtcdInventory {
  readonly installers: readonly Installer[];
  readonly etcds: readonly Pick<EtcdCandidate, 'source' | 'config'>[];
}

/** Lists every etcd that is configured on this node, running or not, and the installers that may start one. */
export async function listEtcdsAndInstallers({
  root,
  node,
  processDirectory,
}: DetectOptions): Promise<NodeEtcdInventory> {
  if (processDirectory !== undefined) {
    const config = await catchFailure(createPlainProcessDriver({ root, folder: processDirectory }).find());
    return { installers: [], etcds: [{ source: processDirectory, config }] };
  }
  const host = { root, node };
  const [manifests, units, rancherServers] = await Promise.all([
    readManifests(root),
    findSystemdEtcds(host),
    findInstalledRancherServers(host),
  ]);
  const candidates = await findCandidates(manifests, units, host);
  const stoppedUnits = units.filter(({ source }) => !candidates.some((candidate) => candidate.source === source));
  return {
    installers: [...rancherServers, ...(manifests?.pods ?? []).flatMap(({ pod }) => installerOfPod(pod, node) ?? [])],
    etcds: [...candidates, ...(await readConfigs(stoppedUnits))],
  };
}

async function findCandidates(
  manifests: StaticPodManifests | undefined,
  units: Awaited<ReturnType<typeof findSystemdEtcds>>,
  host: Pick<DetectOptions, 'root' | 'node'>,
): Promise<readonly EtcdCandidate[]> {
  const pods = manifests === undefined ? [] : findStaticPodEtcds(manifests, host);
  // If there is a static pod, consider only running units: many systems ship an unused one.
  let etcds: readonly ConfiguredEtcd[] = [...pods, ...units.filter(({ isRunning }) => pods.length === 0 || isRunning)];
  for (const find of [findDockerEtcds, findK3sEtcds, findK0sEtcds]) if (etcds.length === 0) etcds = await find(host);
  return await readConfigs(etcds);
}

function readConfigs(etcds: readonly ConfiguredEtcd[]): Promise<EtcdCandidate[]> {
  return Promise.all(etcds.map(async (etcd) => ({ ...etcd, config: await catchFailure(etcd.driver.find()) })));
}

/** The chosen etcd, with warnings about the node's other etcds. */
function configOfChoice(
  { chosen, ambiguity, copies, others }: EtcdChoice,
  manifests: StaticPodManifests | undefined,
): DetectedEtcdConfig {
  const { config } = chosen;
  if (ambiguity !== undefined) throw ambiguity;
  if (config instanceof Failure) throw config;
  const { folder = '', unreadable = [] } = manifests ?? {};
  const isPod = config.etcd.host === 'static-pod';
  const separateEtcds = others.flatMap(({ config: other }) => (other instanceof Failure ? [] : [other.etcd]));
  const summaries = separateEtcds.map(({ source, name, clientUrl }) => ({ source, name, clientUrl }));
  const typedWarnings = [
    ...config.warnings.map((text): NodeWarning => ({ kind: 'general', text })),
    ...(isPod ? copies : []).map(({ source }): NodeWarning => ({
      kind: 'second-manifest',
      text:
        `${source} is a second manifest of etcd, and the kubelet runs every file in ${folder}, whatever its name: ` +
        quotedCommand`mv ${source} /root/`,
    })),
    ...others.map(({ source, name }): NodeWarning => ({
      kind: 'other-etcd',
      text: `${name} is another etcd of this node (${source}), and is not touched: snapshots do not contain its data`,
    })),
    ...(isPod ? unreadable : []).map(({ failure }): NodeWarning => ({
      kind: 'unreadable-manifest',
      text: failure.message,
    })),
  ];
  return {
    ...config,
    etcd: { ...config.etcd, ...(summaries.length === 0 ? {} : { others: summaries }) },
    warnings: typedWarnings.map(({ text }) => text),
    typedWarnings,
  };
}

interface SearchResult {
  readonly manifests: StaticPodManifests | undefined;
  /** The etcds that were found, but aren't the cluster's. */
  readonly candidates: readonly EtcdCandidate[];
  readonly servers: readonly string[];
}

function etcdNotFoundFailure({ manifests, candidates, servers }: SearchResult, node: string): Failure {
  const otherEtcdDescriptions = candidates.flatMap(({ source, config }) =>
    config instanceof Failure ? [] : `${source} listens at ${config.etcd.clientUrl}`,
  );
  const qualifier = otherEtcdDescriptions.length > 0 ? 'other ' : '';
  const searchSummary = [
    ...otherEtcdDescriptions,
    manifests === undefined
      ? 'there is no static manifest directory'
      : `no ${qualifier}static manifest in ${manifests.folder} runs etcd`,
    ...(manifests?.unreadable ?? []).map(({ failure }) => failure.message),
    ...(otherEtcdDescriptions.length > 0 ? [] : ['there is no systemd unit etcd.service']),
  ].join('; ');
  if (!servers.every(isLoopback)) {
    return new Failure({
      reason: 'etcd-external',
      what: 'etcd is not running on this node',
      node,
      why: `the API server's --etcd-servers point to ${servers.join(', ')}, but ${searchSummary}`,
      next: advise`name a node that runs etcd; to list them: $ kubectl etcd status`,
    });
  }
  const details =
    servers.length === 0
      ? {
          why: searchSummary,
          next: advise`if this node should run etcd: $ kubectl etcd doctor\notherwise, run the agent on a control-plane node: $ kubectl get nodes -l node-role.kubernetes.io/control-plane`,
        }
      : {
          why: `its API server expects etcd at ${servers.join(', ')}, but ${searchSummary}`,
          next: advise`${otherEtcdDescriptions.length > 0 ? 'correct --etcd-servers, or ' : ''}see how to bring etcd back safely: $ kubectl etcd doctor`,
        };
  return new Failure({ reason: 'etcd-not-found', what: 'there is no etcd on this node', node, ...details });
}

interface EtcdCandidate extends ConfiguredEtcd {
  /** The etcd's configuration, or the reason why it can't be read. */
  readonly config: DetectedEtcdConfig | Failure;
}

interface EtcdChoice {
  readonly chosen: EtcdCandidate;
  /** A `two-etcd-manifests` failure, set if the choice is ambiguous. */
  readonly ambiguity?: Failure;
  /** Duplicate definitions of the same member. The kubelet may run any of them. */
  readonly copies: readonly EtcdCandidate[];
  /** Separate etcds, such as those for events or a network plugin. */
  readonly others: readonly EtcdCandidate[];
}

interface ChooseEtcdOptions {
  readonly candidates: readonly EtcdCandidate[];
  /** `--etcd-servers` of the node's API server. Empty if there is none, or it is stopped. */
  readonly servers: readonly string[];
  /** The host path of the API server's `--etcd-cafile`. */
  readonly caFile?: string | undefined;
  /**
   * The source files of etcd instances that are known not to be the cluster's, from an earlier comparison with
   * `--etcd-servers`.
   */
  readonly knownOthers: readonly string[];
  /** The user's choice: an address, a unit or a manifest. */
  readonly selector?: string | undefined;
  readonly node: string;
}

/** Names that suggest an etcd isn't the API server's main store. */
const secondaryEtcdPattern = /event|calico|cilium|flannel|patroni|apisix/i;

/**
 * Picks the etcd that the API server uses, or else the one named `etcd`. Returns undefined if none fits, to avoid
 * picking an unrelated etcd while the cluster's etcd is stopped.
 * @throws {Failure} `unknown-etcd`.
 */
function chooseEtcd(chooseOptions: ChooseEtcdOptions): EtcdChoice | undefined {
  const { candidates, selector, node } = chooseOptions;
  const matches =
    selector === undefined
      ? findClusterCandidates(chooseOptions)
      : candidates.filter((candidate) => matchesSelector(candidate, selector));
  const [chosen, ...otherMatches] = matches;
  if (chosen === undefined) {
    if (selector !== undefined) throw unknownEtcdFailure(selector, candidates, node);
    return undefined;
  }
  const differentMember = otherMatches.find((candidate) => !isSameMember(chosen, candidate));
  if (differentMember !== undefined) {
    return { chosen, ambiguity: twoEtcdsFailure(chosen, differentMember, node), copies: [], others: [] };
  }
  const others = candidates.filter((candidate) => !matches.includes(candidate) && !isSameMember(chosen, candidate));
  return { chosen, copies: otherMatches, others: others.filter(({ isIdle }) => isIdle !== true) };
}

function findClusterCandidates({
  candidates,
  servers,
  caFile,
  knownOthers,
}: ChooseEtcdOptions): readonly EtcdCandidate[] {
  const servingEtcds = [matchesServerAddress, matchesServerPort]
    .map((matchesServers) =>
      candidates.filter(({ config }) => !(config instanceof Failure) && matchesServers(config, servers)),
    )
    .find((matches) => matches.length > 0);
  if (servingEtcds !== undefined) return servingEtcds;
  // No port matched. If the API server uses a local etcd, then either that etcd's configuration is unreadable, or a
  // port is misconfigured. To cover a wrong port, accept an etcd only if it is named `etcd` and has the same CA as the
  // API server.
  const usesLocalEtcd = servers.length > 0 && servers.every(isLoopback);
  const isPossible = ({ name, config }: EtcdCandidate) =>
    !usesLocalEtcd ||
    config instanceof Failure ||
    (name === 'etcd' && caFile !== undefined && config.tls?.trustedCaFile === caFile);
  const remaining = candidates.filter((candidate) => !knownOthers.includes(candidate.source) && isPossible(candidate));
  const defaultNameCandidates = remaining.filter(({ name }) => name === 'etcd');
  const generalPurposeCandidates = remaining.filter(({ name }) => !secondaryEtcdPattern.test(name));
  return [defaultNameCandidates, generalPurposeCandidates, remaining].find((group) => group.length > 0) ?? [];
}

function matchesServerAddress({ etcd }: DetectedEtcdConfig, servers: readonly string[]): boolean {
  const ownAddresses = [etcd.clientUrl, ...etcd.advertisedClientUrls].map(hostAndPort);
  return servers.some((url) => ownAddresses.includes(hostAndPort(url)));
}

/** Matches by port alone, in case the API server uses another name or address of the node. */
function matchesServerPort({ etcd }: DetectedEtcdConfig, servers: readonly string[]): boolean {
  return servers.some((url) => portOf(url) === portOf(etcd.clientUrl));
}

function portOf(url: string): string {
  return URL.canParse(url) ? new URL(url).port : url;
}

/**
 * An etcd can be named by its manifest (`etcd.yaml`, or the full path), its unit (`etcd-events`, with or without
 * `.service`) or its client address (`127.0.0.1:2381`, with or without a scheme).
 */
function matchesSelector({ name, source, config }: EtcdCandidate, selector: string): boolean {
  if ([name, source, posix.basename(source)].includes(selector)) return true;
  if (config instanceof Failure) return false;
  const address = /^https?:/.test(selector) ? selector : `${config.etcd.clientUrl.replace(/\/\/.*/, '//')}${selector}`;
  return matchesServerAddress(config, [address]);
}

/** Whether two candidates describe the same member and data, so that it doesn't matter which of them runs. */
function isSameMember({ config: firstConfig }: EtcdCandidate, { config: secondConfig }: EtcdCandidate): boolean {
  if (firstConfig instanceof Failure || secondConfig instanceof Failure) return false;
  const identityOf = ({ etcd, tls }: DetectedEtcdConfig) =>
    JSON.stringify([etcd.name, etcd.dataDir, etcd.walDir, etcd.clientUrl, tls]);
  return identityOf(firstConfig) === identityOf(secondConfig);
}

function twoEtcdsFailure(first: EtcdCandidate, second: EtcdCandidate, node: string): Failure {
  const isCopy = first.name === second.name;
  return new Failure({
    reason: 'two-etcd-manifests',
    what: 'the kubelet has manifests for two different etcd instances',
    node,
    why: `both ${first.source} and ${second.source} run etcd; the kubelet reads every file there whose name does not start with a dot`,
    next: isCopy
      ? advise`on the node, move the wrong one out of the folder: $ mv ${second.source} /root/; then restart the kubelet: $ ${restartKubeletCommand()}`
      : `choose one: --etcd ${posix.basename(first.source)}, or --etcd ${posix.basename(second.source)}`,
  });
}

function unknownEtcdFailure(selector: string, candidates: readonly EtcdCandidate[], node: string): Failure {
  return wrongUsageFailure({
    reason: 'unknown-etcd',
    what: `no etcd on this node has the name or address ${selector}`,
    node,
    why: `the node has ${candidates.map(({ source }) => source).join(', ') || 'none'}`,
    next: 'set --etcd to the address, unit or manifest of one of these etcd instances',
  });
}
