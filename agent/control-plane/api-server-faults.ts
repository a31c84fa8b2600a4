/** Checks the API server's own port, its connection to etcd, and whether its cache still matches etcd. */
import { posix } from 'node:path';
import { Failure, catchFailure } from '../../core/base/errors/failure.ts';
import { defaultPrefix } from '../../core/data/kubernetes/key-name.ts';
import type { ComponentFault } from '../../core/base/protocol/control-plane.ts';
import { hostAndPort, isLoopback } from '../../core/base/network/url.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { compareCacheWithEtcd, type OutdatedCache } from '../api-server/compare-cache.ts';
import { createKubernetesClient } from '../api-server/kubernetes-client.ts';
import { connectionFault } from '../etcd/ask-peer.ts';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import type { HostNode } from '../host/fs/root.ts';
import { findListeningProcesses } from '../inspect/needs/port-holders.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import type { ProcessState } from './component-state.ts';
import type { ConfiguredComponent } from './components.ts';
import { portTakenFault } from './taken-ports.ts';

export interface ApiServerHost extends HostNode {
  readonly etcd: Pick<LocalEtcdAccessor, 'find' | 'endpoint'>;
  /**
   * Skips comparing the API server's cache with etcd. Set for routine checks, because the comparison takes a dozen
   * requests and reveals nothing about the configuration files.
   */
  readonly skipsCache?: boolean;
}

const responseTimeoutMs = 2_000;

export async function findApiServerFaults(
  component: ConfiguredComponent,
  state: ProcessState['state'],
  host: ApiServerHost,
): Promise<ComponentFault[]> {
  if (state === 'unknown') return [];
  const { flags } = component;
  const { servers, local: localUrls, usesLocalEtcd } = await readEtcdUrls(flags, host);
  // Errors in these checks are ignored: failing to read something doesn't show that it is broken.
  if (state === 'working') {
    if (!usesLocalEtcd) return [];
    const outdatedCache =
      host.skipsCache === true ? undefined : await findOutdatedCache(flags, host).catch(() => undefined);
    return [await findEmptyPrefix(component, host).catch(() => []), outdatedCache ?? []].flat();
  }
  return [
    ...(await findPortFaults(component, host)),
    ...(usesLocalEtcd ? [] : await findWrongEtcdAddress(servers, localUrls[0])),
  ];
}

async function readEtcdUrls(flags: ConfiguredComponent['flags'], { etcd }: ApiServerHost) {
  const servers = (flags.get('etcd-servers') ?? '').split(',');
  const localEtcd = await catchFailure(etcd.find());
  const localUrls =
    localEtcd instanceof Failure ? [] : [localEtcd.etcd.clientUrl, ...localEtcd.etcd.advertisedClientUrls];
  return {
    servers,
    local: localUrls,
    usesLocalEtcd: servers.some((url) => localUrls.map(hostAndPort).includes(hostAndPort(url))),
  };
}

async function findPortFaults({ flags }: ConfiguredComponent, { root }: HostNode): Promise<ComponentFault[]> {
  const port = Number(flags.get('secure-port') ?? 6443);
  const address = flags.get('bind-address') ?? '0.0.0.0';
  const listenerPids = await findListeningProcesses(address, port);
  for (const pid of listenerPids) {
    const fault = await portTakenFault(port, pid, root);
    if (!['', 'kube-apiserver', 'hyperkube'].includes(fault.program)) return [fault];
  }
  // If a process listens on the port but connections are refused, a packet filter must be the cause. The kernel accepts
  // connections even for a hung process.
  if (listenerPids.length === 0 || address !== '0.0.0.0') return [];
  const { result, why = '' } = (await connectionFault(`https://127.0.0.1:${port}`)) ?? {};
  // A timeout proves nothing, because the node may only be overloaded.
  if (result !== 'closed') return [];
  const stillListens = (await findListeningProcesses(address, port)).some((pid) => listenerPids.includes(pid));
  return stillListens ? [{ kind: 'port-blocked', port, why }] : [];
}

/**
 * Detects a wrong `--etcd-servers`: it lists only loopback addresses that refuse connections, while etcd's real address
 * accepts them.
 */
async function findWrongEtcdAddress(
  servers: readonly string[],
  etcdUrl: string | undefined,
): Promise<ComponentFault[]> {
  if (etcdUrl === undefined || !servers.every(isLoopback) || (await connectionFault(etcdUrl)) !== undefined) {
    return [];
  }
  const attempts = await Promise.all(servers.map(connectionFault));
  return attempts.every((attempt) => attempt?.result === 'closed')
    ? [{ kind: 'etcd-elsewhere', servers: servers.join(), listensAt: etcdUrl }]
    : [];
}

/** Detects a wrong `--etcd-prefix`. The API server then sets up an empty cluster, and still reports itself ready. */
async function findEmptyPrefix(
  { flags }: ConfiguredComponent,
  { node, etcd }: ApiServerHost,
): Promise<ComponentFault[]> {
  const prefix = posix.resolve('/', flags.get('etcd-prefix') ?? defaultPrefix);
  if (prefix === defaultPrefix) return [];
  using client = new MemberClient(await etcd.endpoint());
  // Several clusters may share one etcd, so assume that the default prefix holds our cluster only if it contains this
  // node's Node object.
  if ((await client.keyValue(Buffer.from(`${defaultPrefix}/minions/${node}`), responseTimeoutMs)) === undefined) {
    return [];
  }
  const deploymentsPrefix = posix.join(prefix, 'deployments');
  const range = { from: Buffer.from(`${deploymentsPrefix}/`), end: Buffer.from(`${deploymentsPrefix}0`) };
  const { kvs } = await client.keys({ ...range, revision: 0, limit: 1, values: false }, responseTimeoutMs);
  return kvs.length === 0 ? [{ kind: 'empty-prefix', prefix }] : [];
}

/**
 * Compares the cache with etcd, once per request.
 * @throws if the cache can't be compared with etcd.
 */
export function findOutdatedCache(
  flags: ConfiguredComponent['flags'],
  host: ApiServerHost,
): Promise<OutdatedCache | undefined> {
  const { root, node } = host;
  return root.once(async () => {
    const createFailure = (what: string) => new Failure({ reason: 'api-server-not-ready', what, node });
    const server = await findApiServer(await readManifests(root), host);
    if (server === undefined || !(await readEtcdUrls(flags, host)).usesLocalEtcd) {
      throw new Failure({ reason: 'etcd-external', what: "the API server's etcd is on other machines", node });
    }
    const api = createKubernetesClient(
      server.endpoint,
      { root, signal: AbortSignal.timeout(2 * responseTimeoutMs) },
      createFailure,
    );
    using etcd = new MemberClient(await host.etcd.endpoint());
    return await compareCacheWithEtcd({ api, etcd, flags });
  }, findOutdatedCache);
}
