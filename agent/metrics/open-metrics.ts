import { metricsPlace } from '../../core/protocol/metrics-place.ts';
import { MetricsListener } from './metrics-listener.ts';
import type { SignalParts } from './read-signals.ts';

/**
 * Serves metrics if an address is configured. The collecting code is loaded on the first scrape.
 * @returns a function that gives the current warnings.
 */
export function openMetrics(
  address: string | undefined,
  parts: SignalParts,
  signal: AbortSignal,
): () => readonly string[] {
  if (address === undefined) return () => [];
  const place = metricsPlace(address);
  if (place === undefined) return () => [`no metrics: "${address}" is not an address with a port`];
  const listener = new MetricsListener(async () => {
    const [{ readSignals }, { registryOf }] = await Promise.all([import('./read-signals.ts'), import('./gauges.ts')]);
    return await registryOf(parts.operations.node, await readSignals(parts)).metrics();
  });
  void listener.listen(place, signal);
  return () => (listener.problem === undefined ? [] : [listener.problem]);
}
