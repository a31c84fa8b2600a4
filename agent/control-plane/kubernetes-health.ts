/**
 * Uses this node's API server to check that writes succeed, the controllers have leaders, and the kubelets renew their
 * leases.
 */
import { hostname } from 'node:os';
import * as v from 'valibot';
import { Deadline } from '../../core/base/time/deadline.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { Failure, catchFailure } from '../../core/base/errors/failure.ts';
import { parseBoundedYaml } from '../../core/base/files/bounded-yaml.ts';
import { leaderRoles, type KubernetesHealth, type Leader } from '../../core/base/protocol/kubernetes-health.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { findSilentKubelets } from '../api-server/kubelets.ts';
import { createKubernetesClient, type KubernetesClient } from '../api-server/kubernetes-client.ts';
import { isLeaderLeaseExpired, listLeases, secondsSinceRenewal, type Lease } from '../api-server/leases.ts';
import { sendTestWrites } from '../api-server/test-writes.ts';
import { listWebhooks } from '../api-server/webhooks.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import type { ApiServerHost } from './api-server-faults.ts';
import { findComponents, type ConfiguredComponent } from './components.ts';
import { readKubeadmConfig } from './kubeadm-config.ts';
import { isCutShort, runKubernetesChecks } from './kubernetes-checks.ts';

/** The checks have their own timeout, so that a slow API server doesn't make the whole report fail. */
const checksTimeoutMs = 15_000;

/** Builds the Kubernetes health report. Changes nothing, because all test writes are dry runs. */
export async function inspectKubernetes(host: ApiServerHost, signal: AbortSignal): Promise<KubernetesHealth> {
  const { root, node } = host;
  const checkedAt = new Date().toISOString();
  const server = await findApiServer(await readManifests(root), host);
  if (server === undefined) return { writes: [], leaders: [], unchecked: 'there is no API server here' };
  const createFailure = (what: string) => new Failure({ reason: 'api-server-not-ready', what, node });
  const api = createKubernetesClient(server.endpoint, { root, signal }, createFailure);
  const failures: Failure[] = [];
  const resultOrUndefined = async <Result>(promise: Promise<Result>) => {
    const result = await catchFailure(promise);
    if (!(result instanceof Failure)) return result;
    failures.push(result);
    return undefined;
  };
  const components = (await resultOrUndefined(findComponents(host))) ?? [];
  const [webhooks = [], leaders = [], kubelets, kubeadmConfig] = await Promise.all([
    resultOrUndefined(listWebhooks(api)),
    resultOrUndefined(findLeaders(api, components, root)),
    resultOrUndefined(findSilentKubelets(api)),
    readKubeadmConfig(api, root),
  ]);
  const withLeases = leaders.some(({ state }) => state === 'expired') || (kubelets?.silentKubelets ?? []).length > 0;
  const { endpoint, version } = server;
  using deadline = new Deadline(checksTimeoutMs, signal);
  const [writes, checks] = await Promise.all([
    sendTestWrites(endpoint, { api, webhooks, withLeases }, { root, node, signal }),
    runKubernetesChecks({
      ...host,
      api: createKubernetesClient(endpoint, { root, signal: deadline.signal }, createFailure),
      endpoint,
      version,
      components,
      signal: deadline.signal,
    }),
  ]);
  return {
    checkedAt,
    writes,
    leaders: leaders.map((leader) => (leader.holder === hostname() ? { ...leader, holder: node } : leader)),
    checks,
    ...kubelets,
    ...kubeadmConfig,
    ...omitUndefined({ unchecked: (failures.find(isCutShort) ?? failures[0])?.what }),
    ...(failures.some(isCutShort) && { isCutShort: true }),
  };
}

export async function findLeaders(
  api: KubernetesClient,
  components: readonly ConfiguredComponent[],
  root: HostFilesystem,
): Promise<Leader[]> {
  const systemLeases = await listLeases(api, 'kube-system');
  const findLease = (name: string, leases: readonly Lease[]) => leases.find(({ metadata }) => metadata.name === name);
  const leaders = leaderRoles.map((role) => leaderOf(role, findLease(role, systemLeases)));
  if (leaders.every(({ state }) => state === 'renewed')) return leaders;
  const configuredLeaders = leaders.map(async (leader): Promise<Leader[]> => {
    const { role, state } = leader;
    if (state === 'renewed') return [leader];
    const component = components.find((candidate) => candidate.role === role);
    const election = component && (await readElection(component, root));
    if (election === undefined) return [];
    if (election === 'off') return [{ role, state: 'no-election' }];
    return [leaderOf(role, findLease(election.name, await listLeases(api, election.namespace)))];
  });
  return (await Promise.all(configuredLeaders)).flat();
}

function leaderOf(role: Leader['role'], lease: Lease | undefined): Leader {
  if (lease === undefined) return { role, state: 'expired' };
  const { holderIdentity, acquireTime, renewTime } = lease.spec;
  const nowMs = Date.now();
  const silentSeconds = secondsSinceRenewal(lease, nowMs);
  const heldMs = Date.parse(renewTime ?? '') - Date.parse(acquireTime ?? '');
  return {
    role,
    state: isLeaderLeaseExpired(lease, nowMs) ? 'expired' : 'renewed',
    silentSeconds,
    heldSeconds: heldMs > 0 ? Math.round(heldMs / 1000) : 0,
    ...omitUndefined({ holder: /^[^_]+/.exec(holderIdentity ?? '')?.[0] }),
  };
}

const schedulerConfigSchema = v.object({
  leaderElection: v.nullish(
    v.partial(v.object({ leaderElect: v.boolean(), resourceName: v.string(), resourceNamespace: v.string() })),
    {},
  ),
});

/** The lease that a component competes for. Undefined if its settings can't be read, or it uses no Lease. */
export async function readElection(
  { role, flags, manifest }: Pick<ConfiguredComponent, 'role' | 'flags' | 'manifest'>,
  root: HostFilesystem,
): Promise<{ readonly namespace: string; readonly name: string } | 'off' | undefined> {
  // If none of these flags is present, a wrapper script sets the real flags, and we can't see them.
  if (!['kubeconfig', 'config', 'master'].some((flag) => flags.has(flag))) return undefined;
  if (flags.get('leader-elect-resource-lock')?.endsWith('leases') === false) return undefined;
  const file = flags.get('config');
  const electionConfig =
    file === undefined
      ? {}
      : await root
          .readText(manifest?.container.hostPath(file) ?? file)
          .then((text) => v.parse(schedulerConfigSchema, parseBoundedYaml(text)).leaderElection)
          .catch(() => undefined);
  if (electionConfig === undefined) return undefined;
  if (/^(?:false|f|0)$/i.test(flags.get('leader-elect') ?? String(electionConfig.leaderElect))) return 'off';
  return {
    namespace: flags.get('leader-elect-resource-namespace') ?? electionConfig.resourceNamespace ?? 'kube-system',
    name: flags.get('leader-elect-resource-name') ?? electionConfig.resourceName ?? role,
  };
}
