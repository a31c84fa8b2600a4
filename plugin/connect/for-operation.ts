import { Failure, catchFailure } from '../../core/failure.ts';
import { withConnectionReuse } from './agent/idle-connections.ts';
import { nodesWithAgent, openSession, type ClusterConnection } from './agent/connection.ts';
import type { CommandContext, ClusterAccessFlags } from './context.ts';
import { connectWithoutApiServer } from './without-api-server.ts';

/** Pods are looked up again after this long: a restore brings back the pods of the snapshot, under their old names. */
const podsValidMs = 2_000;

/**
 * Connects to the agents directly if any of them can be reached that way, and otherwise through the API server alone.
 * @param needsAccessFile for a caller that has its own fallback when there is no access file.
 * @throws {Failure} `no-way-past-api-server` if there is neither an access file nor an API server with agents.
 */
export async function connectForOperation(
  flags: ClusterAccessFlags,
  context: CommandContext,
  { needsAccessFile }: { readonly needsAccessFile: boolean },
): Promise<ClusterConnection> {
  const direct = await catchFailure(connectWithoutApiServer(flags, context));
  if (direct instanceof Failure) {
    const through =
      direct.reason === 'no-way-past-api-server' && !needsAccessFile
        ? await throughApiServer(flags, context)
        : undefined;
    if (through === undefined) throw direct;
    return through;
  }
  // A file named in --access may belong to another cluster than the kubeconfig.
  if (direct.route !== 'access-file' || (flags.access ?? '') !== '' || (await isAnyReached(direct, context)))
    return direct;
  return (await throughApiServer(flags, context)) ?? direct;
}

async function isAnyReached(connection: ClusterConnection, { signal }: CommandContext): Promise<boolean> {
  const attempts = connection.nodes.map(async (node) =>
    (await openSession(connection, node, signal))[Symbol.dispose](),
  );
  return await Promise.any(attempts).then(
    () => true,
    () => false,
  );
}

async function throughApiServer(
  flags: ClusterAccessFlags,
  context: CommandContext,
): Promise<ClusterConnection | undefined> {
  const { connectThroughApiNoFallback } = await import('./from-kubeconfig.ts');
  // Read once: the user may switch to another context while the operation runs.
  const config = (await import('./kubeconfig/without-kubeconfig.ts')).tryLoadKubeConfig(flags, context);
  if (config instanceof Failure) return undefined;
  const discover = (signal: AbortSignal) => connectThroughApiNoFallback(config, signal);
  const first = await catchFailure(discover(context.signal));
  context.signal.throwIfAborted();
  if (first instanceof Failure || nodesWithAgent(first).length === 0) return undefined;
  const firstAtMs = performance.now();
  return {
    ...first,
    hasOnlyApiServer: true,
    open: withConnectionReuse<ClusterConnection['open']>(async (node, signal) => {
      const now =
        performance.now() - firstAtMs < podsValidMs && !context.signal.aborted ? first : await discover(signal);
      return await now.open(nodesWithAgent(now).find(({ name }) => name === node.name) ?? node, signal);
    }),
  };
}
