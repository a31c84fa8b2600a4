import { createPublicKey, verify, type KeyObject } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { Failure, catchFailure } from '../../../core/failure.ts';
import { commonMarks, nodeRecord } from '../../../core/kubernetes/node.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import type { FormerControlPlane } from '../../../core/protocol/certificates.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { hostOf } from '../../../core/url.ts';
import { endpointOf, readClusterInfo, writeClusterInfo, type ClusterInfo } from '../../api-server/cluster-info.ts';
import type { KubernetesClient } from '../../api-server/kubernetes-client.ts';
import { createStepKubernetesClient, listNames, restartKubeProxy } from './cluster-records.ts';
import { findPodsCalling, publishCaToApiClients, restartApiClients } from './restart-api-clients.ts';
import type { StepContext, StepDriverWithoutUndo } from './step.ts';
import { markControlPlaneNode, moveEndpoint, removeNode } from './update-records.ts';

type Publish = StepOfKind<'publish-control-plane'>;

/**
 * Makes restored objects fit the control plane that now serves them. A refused change is only a warning: the data is
 * back, and the webhook that refuses may need the workers, which are reconnected after the operation. cluster-info
 * records that work is left, so that `doctor` reports it.
 */
export const publishControlPlaneStep: StepDriverWithoutUndo<'publish-control-plane'> = {
  apply: async (step, context) => {
    const warnings: string[] = [];
    const failures: Failure[] = [];
    const attempt = async (work: Promise<unknown>): Promise<void> => {
      const outcome = await catchFailure(work);
      context.signal.throwIfAborted();
      if (outcome instanceof Failure) failures.push(outcome);
    };
    await attempt(
      publish(step, { ...context, api: createStepKubernetesClient(step, context), warnings, failures, attempt }),
    );
    if (failures.length > 0) warnings.push(describeFailures(failures));
    return warnings.length === 0 ? undefined : { warning: warnings.join('\n') };
  },
};

interface Run extends StepContext {
  readonly api: KubernetesClient;
  readonly warnings: string[];
  readonly failures: readonly Failure[];
  /** For a change that nothing else depends on: records its failure instead of throwing it. */
  readonly attempt: (work: Promise<unknown>) => Promise<void>;
}

async function publish(step: Publish, run: Run): Promise<void> {
  const { api, warnings } = run;
  const info = await readClusterInfo(api, run);
  if (info === undefined) return;
  let former = withCurrentChange(info, step);
  const { pending, servers, newServer } = former;
  if (pending.length > 0) await writeClusterInfo(api, info, former);
  await run.attempt(
    replaceNodes(api, { ...step, hasNewCa: pending.includes('ca') }, run).then((found) => warnings.push(...found)),
  );

  const moved = pending.includes('endpoint') ? servers : [];
  for (const from of moved) await moveEndpoint(api, { from: endpointOf(from), to: endpointOf(newServer) });
  const except = moved.length === 0 ? [] : await findPodsCalling(api, moved.map(hostOf));
  if (except.length > 0)
    warnings.push(
      `these pods call the old address; set their KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT to ${endpointOf(newServer)}: ${listNames(except)}`,
    );
  if (pending.includes('tokens')) {
    if (pending.includes('ca')) await publishCaToApiClients(api, info.authority);
    warnings.push(...(await reissueStoredTokens(api, run)));
    const updatedAt = former.updatedAt ?? (await untilNextSecond());
    former = { ...former, updatedAt };
    await writeClusterInfo(api, info, former);
    warnings.push(...(await restartApiClients(api, { updatedAt, except, attempt: run.attempt }, run)));
  } else if (moved.length > 0) await restartKubeProxy(api, run.operation);
  if (run.failures.length > 0) return;

  // The plan has announced no restarts for this, so they are left to the user.
  const hasOtherKey = !pending.includes('tokens') && (await checkStoredTokens(api)).hasOtherKey;
  if (hasOtherKey)
    warnings.push(
      'the stored service-account tokens were signed with another sa.key; to reissue them: kubectl etcd certs publish',
    );
  if (hasOtherKey || pending.length > 0)
    await writeClusterInfo(api, info, { ...former, updatedAt: undefined, pending: hasOtherKey ? ['tokens'] : [] });
}

/** Kubernetes records creation times in whole seconds. */
async function untilNextSecond(): Promise<string> {
  const atMs = Math.ceil(Date.now() / 1000) * 1000;
  await sleep(Math.max(0, atMs - Date.now()));
  return new Date(atMs).toISOString();
}

/** What has changed, added to the record of earlier changes. */
function withCurrentChange(info: ClusterInfo, step: Publish): FormerControlPlane {
  const { outdatedAuthority, former, server } = info;
  const to = step.endpoint ?? info.endpoint?.to;
  const newServer = to === undefined ? server : `https://${to}`;
  const found: FormerControlPlane['pending'] = [
    ...(outdatedAuthority === undefined ? [] : (['ca', 'tokens'] as const)),
    ...(step.hasNewTokenKey === true ? (['tokens'] as const) : []),
    ...(newServer === server ? [] : (['endpoint'] as const)),
  ];
  if (found.length === 0 && former !== undefined) return { ...former, newServer };
  return {
    // A worker may have missed an earlier change too.
    authorities: [...new Set([...(former?.authorities ?? []), outdatedAuthority ?? []].flat())],
    servers: [...new Set([...(former?.servers ?? []), server])].filter((each) => each !== newServer),
    newServer,
    replacedAt: new Date().toISOString(),
    pending: [...new Set([...(former?.pending ?? []), ...found])],
  };
}

/** Gives new control-plane Nodes their role, and removes the former ones if they can never connect again. */
async function replaceNodes(
  api: KubernetesClient,
  { nodes, keep, hasNewCa }: Publish & { readonly hasNewCa: boolean },
  context: StepContext,
): Promise<string[]> {
  const recorded = (await api.list('/api/v1/nodes', nodeRecord)).filter(({ isControlPlane }) => isControlPlane);
  const names = recorded.map(({ name }) => name);
  if (recorded.length === 0) return [];
  for (const name of nodes.filter((each) => !names.includes(each)))
    await markControlPlaneNode(api, { name, ...commonMarks(recorded) }, context);
  const lost = names.filter((name) => !nodes.includes(name) && !keep.includes(name));
  if (hasNewCa) for (const name of lost) await removeNode(api, name, context);
  if (hasNewCa || lost.length === 0) return [];
  const command = quotedCommand`kubectl delete node ${lost}`;
  return [
    `the restored data also lists ${lost.join(', ')} in the control plane; if they are gone for good: ${command}`,
  ];
}

function describeFailures([first, ...others]: readonly Failure[]): string {
  const more = others.length === 0 ? '' : `, and ${others.length} more`;
  return `not all objects could be updated for this control plane (${first?.why ?? first?.message}${more}); once that is solved: kubectl etcd certs publish`;
}

// Replaces the service-account tokens in Secrets that were signed with a lost key.

const secretsPath = '/api/v1/secrets?fieldSelector=type%3Dkubernetes.io%2Fservice-account-token';
const secret = v.object({
  metadata: v.object({ namespace: v.string(), name: v.string() }),
  immutable: v.nullish(v.boolean(), false),
  data: v.nullish(v.object({ token: v.nullish(v.string(), '') }), {}),
});
type Secret = v.InferOutput<typeof secret>;
const keySet = v.object({ keys: v.array(v.record(v.string(), v.string())) });
const reissuedWithinMs = 90_000;

/**
 * Removes each invalid token from its Secret, and waits until the controller-manager has written a new one.
 * @returns warnings.
 */
async function reissueStoredTokens(api: KubernetesClient, context: StepContext): Promise<string[]> {
  const { progress, signal, node } = context;
  progress('reissuing the stored service-account tokens');
  const { invalid: all } = await checkStoredTokens(api);
  const fixed = all.filter(({ immutable }) => immutable);
  const warnings =
    fixed.length === 0 ? [] : [`these Secrets are immutable, so recreate them to get valid tokens: ${namesOf(fixed)}`];
  const invalid = all.filter((each) => !fixed.includes(each));
  if (invalid.length === 0) return warnings;
  for (const { metadata } of invalid)
    await api.patch(`/api/v1/namespaces/${metadata.namespace}/secrets/${metadata.name}`, { data: { token: null } });
  await pollUntil({ timeoutMs: reissuedWithinMs, intervalMs: 1_000, signal }, async (hasTimedOut) => {
    if ((await api.list(secretsPath, secret)).every(({ data, immutable }) => immutable || data.token !== ''))
      return undefined;
    if (!hasTimedOut()) return keepPolling;
    throw new Failure({ reason: 'records-not-updated', what: 'the controller-manager issues no tokens', node });
  });
  return [...warnings, `these Secrets have new tokens, so replace any copies outside the cluster: ${namesOf(invalid)}`];
}

/** `hasOtherKey` is set if there are tokens, and the API server's keys have signed none of them. */
async function checkStoredTokens(
  api: KubernetesClient,
): Promise<{ readonly invalid: Secret[]; readonly hasOtherKey: boolean }> {
  const published = v.safeParse(keySet, await api.get('/openid/v1/jwks'));
  const keys = published.success ? published.output.keys.map((key) => createPublicKey({ key, format: 'jwk' })) : [];
  const all = await api.list(secretsPath, secret);
  const invalid = all.filter(({ data }) => !isSignedBy(atob(data.token), keys));
  return { invalid, hasOtherKey: keys.length > 0 && all.length > 0 && invalid.length === all.length };
}

function namesOf(secrets: readonly Secret[]): string {
  return listNames(secrets.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`));
}

const hashOfCurve: Readonly<Record<string, string>> = { secp384r1: 'sha384', secp521r1: 'sha512' };

function isSignedBy(token: string, keys: readonly KeyObject[]): boolean {
  const at = token.lastIndexOf('.');
  const [signed, signature] = [Buffer.from(token.slice(0, at)), Buffer.from(token.slice(at + 1), 'base64url')];
  return keys.some((key) => {
    const hash = hashOfCurve[key.asymmetricKeyDetails?.namedCurve ?? ''] ?? 'sha256';
    try {
      return verify(hash, signed, { key, dsaEncoding: 'ieee-p1363' }, signature);
    } catch {
      // The signature was made with another type of key.
      return false;
    }
  });
}
