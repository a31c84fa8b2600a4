/** Connects read-only commands to a cluster whose API server works, but that has no agents. */
import { Failure, catchFailure } from '../../../core/failure.ts';
import { getNodeByName, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { readApiServerView } from '../../connect/kubeconfig/api-server-view.ts';
import { KubernetesClusterClient } from '../../connect/kubeconfig/cluster.ts';
import { loadKubeConfig } from '../../connect/kubeconfig/connection.ts';
import { askLine } from '../../report/ask.ts';
import { podNamespace } from './pod-objects.ts';
import { connectThroughPods, type WantedNodes } from './reach-pods.ts';

/** `none` only reads what the API server shows. */
export type PodUse = WantedNodes | 'none';

interface Parts {
  readonly wanted: PodUse;
  readonly flags: ConnectionFlags & { readonly temporaryPods?: boolean };
  readonly context: CommandContext;
}

/** `doctor` and `status --watch` connect many times, but must ask and start pods only once. */
const outcomes = new WeakMap<object, Promise<ClusterConnection | Failure | undefined>>();

/** Uses temporary pods if the user and the cluster allow them. Otherwise returns `listed` with the API server's view. */
export async function connectBeforeInstall(listed: ClusterConnection, parts: Parts): Promise<ClusterConnection> {
  const { wanted, flags, context } = parts;
  if (typeof wanted === 'object') getNodeByName(listed, wanted.node);
  const api = new KubernetesClusterClient(loadKubeConfig(flags, context), context.signal);
  const connect = async () =>
    wanted !== 'none' && (flags.temporaryPods ?? (await askForPods(listed, wanted, context)))
      ? await catchFailure(connectThroughPods(listed, { wanted, api, context }))
      : undefined;
  const program = context.held ?? context;
  if (!outcomes.has(program)) outcomes.set(program, connect());
  const outcome = await outcomes.get(program);
  context.signal.throwIfAborted();
  if (outcome !== undefined && !(outcome instanceof Failure)) return outcome;
  const view = await readApiServerView(api, context.signal);
  return { ...listed, apiServerView: { ...view, whyNoPods: outcome?.why ?? outcome?.what ?? null } };
}

async function askForPods(listed: ClusterConnection, wanted: WantedNodes, context: CommandContext): Promise<boolean> {
  const names = typeof wanted === 'object' ? [wanted.node] : listed.nodes.map(({ name }) => name);
  const question = [
    `No agent is installed in ${listed.cluster.name}. This command can use temporary pods instead.`,
    `They run in ${podNamespace} with root access to their node, and are deleted when it ends.`,
    `Start a pod on ${wanted === 'any' ? 'one control-plane node, or on all if its member is unhealthy' : names.join(', ')}? [y/N] `,
  ];
  return /^y(es)?$/i.test((await askLine(question.join('\n'), context)) ?? '');
}
