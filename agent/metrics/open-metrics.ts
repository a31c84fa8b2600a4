import { parseMetricsAddress, type MetricsAddress } from '../../core/protocol/metrics-address.ts';
import { quotedCommand } from '../../core/shell.ts';
import { ReservedPorts } from '../setups/reserved-ports.ts';
import { MetricsListener } from './metrics-listener.ts';
import type { MetricSources } from './read-signals.ts';

const usualPort = 2382;
/** Replaces the usual port where etcd needs that, as on k3s and RKE2. */
const sparePort = 2388;

/**
 * Serves metrics if an address is configured, but never on a port that etcd or its installer needs. The collecting code
 * is loaded on the first scrape.
 * @returns a function that gives the current warnings.
 */
export function startMetricsServer(
  address: string | undefined,
  parts: MetricSources,
  signal: AbortSignal,
): () => readonly string[] {
  if (address === undefined) return () => [];
  const place = parseMetricsAddress(address);
  if (place === undefined) return () => [`no metrics: "${address}" is not an address with a port`];
  const collect = async () => {
    const [{ readNodeMetrics }, { buildMetricsRegistry }] = await Promise.all([
      import('./read-signals.ts'),
      import('./gauges.ts'),
    ]);
    return await buildMetricsRegistry(parts.operations.node, await readNodeMetrics(parts)).metrics();
  };
  const reserved = new ReservedPorts(parts.etcd);
  let chosen: ChosenPort = {};
  let listener: MetricsListener | undefined;
  let moved = new AbortController();
  void reserved.watch(() => {
    const before = chosen.port;
    chosen = choosePort(place, reserved);
    if (chosen.port === before) return;
    moved.abort();
    moved = new AbortController();
    listener = undefined;
    if (chosen.port === undefined) return;
    listener = new MetricsListener(collect);
    void listener.listen({ host: place.host, port: chosen.port }, AbortSignal.any([signal, moved.signal]));
  }, signal);
  return () => [listener?.problem ?? chosen.warning].filter((warning) => warning !== undefined);
}

interface ChosenPort {
  readonly port?: number;
  readonly warning?: string;
}

export function choosePort({ host, port }: MetricsAddress, reserved: Pick<ReservedPorts, 'ownerOf'>): ChosenPort {
  const owner = reserved.ownerOf(port);
  if (owner === undefined) return { port };
  if (port !== usualPort || reserved.ownerOf(sparePort) !== undefined)
    return {
      warning: `no metrics: ${owner} needs port ${port}; choose another: kubectl etcd install --metrics ADDRESS`,
    };
  // Nobody has asked for the default address, so moving it needs no warning.
  if (host === '127.0.0.1') return { port: sparePort };
  const address = `${host === '::' ? '' : host.includes(':') ? `[${host}]` : host}:${sparePort}`;
  return {
    port: sparePort,
    warning: `metrics are on port ${sparePort}, because ${owner} needs ${port}. Point Prometheus there, and run: ${quotedCommand`kubectl etcd install --metrics ${address}`}`,
  };
}
