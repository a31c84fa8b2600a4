import { Failure, catchFailure } from '../../../core/failure.ts';
import { nodeRecord } from '../../../core/kubernetes/node.ts';
import type { StepOfKind } from '../../../core/operation/plan.ts';
import type { FormerControlPlane } from '../../../core/protocol/certificates.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { endpointOf, readClusterInfo, writeClusterInfo, type ClusterInfo } from '../../api-server/cluster-info.ts';
import type { KubernetesClient } from '../../api-server/kubernetes-client.ts';
import { createStepKubernetesClient, restartKubeProxy } from './cluster-records.ts';
import { reissueStoredTokens } from './reissue-tokens.ts';
import { restartApiClients } from './restart-api-clients.ts';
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
    const outcome = await catchFailure(publish(step, context));
    context.signal.throwIfAborted();
    const warnings = outcome instanceof Failure ? [describeFailures([outcome])] : outcome;
    return warnings.length === 0 ? undefined : { warning: warnings.join('\n') };
  },
};

/** @returns warnings. */
async function publish(step: Publish, context: StepContext): Promise<string[]> {
  const api = createStepKubernetesClient(step, context);
  const info = await readClusterInfo(api, context);
  if (info === undefined) return [];
  const former = pendingChange(info, step);
  if (former === undefined) return await replaceNodes(api, { ...step, hasNewCa: false }, context);
  await writeClusterInfo(api, info, former);

  const warnings: string[] = [];
  const failures: Failure[] = [];
  const attempt = async (work: Promise<unknown>): Promise<void> => {
    const outcome = await catchFailure(work);
    if (outcome instanceof Failure) failures.push(outcome);
  };
  const noting = (work: Promise<string[]>) => attempt(work.then((found) => warnings.push(...found)));
  const { pending, servers, newServer } = former;
  await noting(replaceNodes(api, { ...step, hasNewCa: pending.includes('ca') }, context));
  if (pending.includes('endpoint'))
    for (const from of servers.map(endpointOf)) await attempt(moveEndpoint(api, { from, to: endpointOf(newServer) }));
  if (pending.includes('tokens')) {
    await noting(reissueStoredTokens(api, context));
    const authority = pending.includes('ca') ? info.authority : undefined;
    await noting(restartApiClients(api, { authority, mark: former.replacedAt, attempt }, context));
  } else await attempt(restartKubeProxy(api, context.operation));
  if (failures.length > 0) return [...warnings, describeFailures(failures)];
  await writeClusterInfo(api, info, { ...former, pending: [] });
  return warnings;
}

/** What has changed, added to the record of earlier changes. Undefined if no work is left. */
function pendingChange(info: ClusterInfo, step: Publish): FormerControlPlane | undefined {
  const { outdatedAuthority, former, server } = info;
  const to = step.endpoint ?? info.endpoint?.to;
  const newServer = to === undefined ? server : `https://${to}`;
  const found: FormerControlPlane['pending'] = [
    ...(outdatedAuthority === undefined ? [] : (['ca', 'tokens'] as const)),
    ...(step.hasNewTokenKey === true ? (['tokens'] as const) : []),
    ...(newServer === server ? [] : (['endpoint'] as const)),
  ];
  if (found.length === 0) return former?.pending.length === 0 ? undefined : former;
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
  const [model] = recorded;
  if (model === undefined) return [];
  for (const name of nodes.filter((each) => !names.includes(each)))
    await markControlPlaneNode(api, { name, labels: model.roles, taints: model.taints }, context);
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
