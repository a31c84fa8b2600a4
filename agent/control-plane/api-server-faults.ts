/** Checks the API server's own port, its way to etcd, and whether its cache still matches etcd. */
import { posix } from 'node:path';
import * as v from 'valibot';
import { Failure, catchFailure } from '../../core/failure.ts';
import { defaultPrefix } from '../../core/kubernetes/key-name.ts';
import type { ComponentFault } from '../../core/protocol/control-plane.ts';
import { hostAndPort, isLoopback } from '../../core/url.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { sendApiServerRequest } from '../api-server/ask-api-server.ts';
import { connectionFault } from '../etcd/ask-peer.ts';
import { MemberClient } from '../etcd/member-client.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readProcStrings } from '../host/proc.ts';
import { findListeningProcesses } from '../inspect/needs/port-holders.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import type { ProcessState } from './component-state.ts';
import type { ConfiguredComponent } from './components.ts';

export interface ApiServerHost extends HostNode {
  readonly etcd: Pick<LocalEtcdAccessor, 'find' | 'endpoint'>;
}

const answerWithinMs = 2_000;
const list = v.object({
  items: v.array(v.object({ metadata: v.object({ resourceVersion: v.pipe(v.string(), v.digits()) }) })),
});

export async function findApiServerFaults(
  component: ConfiguredComponent,
  state: ProcessState['state'],
  host: ApiServerHost,
): Promise<ComponentFault[]> {
  if (state === 'unknown') return [];
  const servers = (component.flags.get('etcd-servers') ?? '').split(',');
  const found = await catchFailure(host.etcd.find());
  const local = found instanceof Failure ? [] : [found.etcd.clientUrl, ...found.etcd.advertisedClientUrls];
  const usesLocalEtcd = servers.some((url) => local.map(hostAndPort).includes(hostAndPort(url)));
  // Whatever can't be read here is unknown, not broken.
  if (state === 'working') {
    if (!usesLocalEtcd) return [];
    const outdated = hasLeasesElsewhere(component) ? [] : await cacheAhead(host).catch(() => []);
    return [...(await emptyPrefix(component, host).catch(() => [])), ...outdated];
  }
  return [...(await portFaults(component, host)), ...(usesLocalEtcd ? [] : await etcdElsewhere(servers, local[0]))];
}

/** The revisions of a second etcd can't be compared with this one's. */
export function hasLeasesElsewhere({ flags }: Pick<ConfiguredComponent, 'flags'>): boolean {
  return flags.get('etcd-servers-overrides')?.includes('coordination.k8s.io/leases#') === true;
}

async function portFaults({ flags }: ConfiguredComponent, { root }: HostNode): Promise<ComponentFault[]> {
  const port = Number(flags.get('secure-port') ?? 6443);
  const address = flags.get('bind-address') ?? '0.0.0.0';
  const listeners = await findListeningProcesses(address, port);
  for (const pid of listeners) {
    const program = posix.basename((await readProcStrings(pid, 'cmdline', root))[0] ?? '');
    if (!['', 'kube-apiserver', 'hyperkube'].includes(program)) return [{ kind: 'port-taken', port, pid, program }];
  }
  // The kernel accepts connections even for a process that hangs, so only a packet filter can refuse them.
  if (listeners.length === 0 || address !== '0.0.0.0') return [];
  const { result, why = '' } = (await connectionFault(`https://127.0.0.1:${port}`)) ?? {};
  // A timeout proves nothing, because the node may only be overloaded.
  if (result !== 'closed') return [];
  const stillListens = (await findListeningProcesses(address, port)).some((pid) => listeners.includes(pid));
  return stillListens ? [{ kind: 'port-blocked', port, why }] : [];
}

/** The API server looks for etcd on this node, at an address that refuses connections while etcd's own accepts them. */
async function etcdElsewhere(servers: readonly string[], listensAt: string | undefined): Promise<ComponentFault[]> {
  if (listensAt === undefined || !servers.every(isLoopback) || (await connectionFault(listensAt)) !== undefined)
    return [];
  const attempts = await Promise.all(servers.map(connectionFault));
  return attempts.every((each) => each?.result === 'closed')
    ? [{ kind: 'etcd-elsewhere', servers: servers.join(), listensAt }]
    : [];
}

/** Under a wrong `--etcd-prefix`, the API server sets up an empty cluster, and reports itself ready. */
async function emptyPrefix({ flags }: ConfiguredComponent, { node, etcd }: ApiServerHost): Promise<ComponentFault[]> {
  const prefix = posix.resolve('/', flags.get('etcd-prefix') ?? defaultPrefix);
  if (prefix === defaultPrefix) return [];
  using client = new MemberClient(await etcd.endpoint());
  // Several clusters may share one etcd, so the usual prefix counts only if it has this node.
  if ((await client.keyValue(Buffer.from(`${defaultPrefix}/minions/${node}`), answerWithinMs)) === undefined) return [];
  const deployments = posix.join(prefix, 'deployments');
  const range = { from: Buffer.from(`${deployments}/`), end: Buffer.from(`${deployments}0`) };
  const { kvs } = await client.keys({ ...range, revision: 0, limit: 1, values: false }, answerWithinMs);
  return kvs.length === 0 ? [{ kind: 'empty-prefix', prefix }] : [];
}

/**
 * An API server that keeps running while etcd is set back, as in a restore by hand, waits for revisions that etcd has
 * not reached. It reports itself ready, but its lists and watches never change.
 */
async function cacheAhead(host: ApiServerHost): Promise<ComponentFault[]> {
  const { root, etcd } = host;
  const server = await findApiServer(await readManifests(root), host);
  if (server === undefined) return [];
  // resourceVersion=0 reads from the cache. Leases change every few seconds, so theirs are its newest revisions. The
  // list's own revision shows nothing, because etcd's progress notifications set it back.
  const path = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases?resourceVersion=0';
  const { body } = await sendApiServerRequest(
    server.place,
    { path },
    { root, signal: AbortSignal.timeout(answerWithinMs) },
  );
  const cached = Math.max(
    0,
    ...v.parse(list, JSON.parse(body)).items.map(({ metadata }) => Number(metadata.resourceVersion)),
  );
  // Read etcd's revision after the cache's, with a linearizable read, so that lag can't explain a difference.
  using client = new MemberClient(await etcd.endpoint());
  const read = await client.confirmRead(answerWithinMs);
  return 'revision' in read && read.revision < cached ? [{ kind: 'cache-ahead', cached, revision: read.revision }] : [];
}
