/** Finds out which workers and objects still belong to a former control plane. */
import { certificateApi } from '../../core/api/routes/certificates.ts';
import type { PublicationReport } from '../../core/base/protocol/certificates.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import { guessSshDestination, loginOf } from '../connect/ssh/guess-destinations.ts';
import { askFirstCapableNode } from './issue-client.ts';

/** @throws {Failure} if no API server answers. */
export function fetchPublicationReport(connection: ClusterConnection, signal: AbortSignal): Promise<PublicationReport> {
  const request = { ...certificateApi.publication.request(), timeoutMs: 20_000 };
  return askFirstCapableNode(connection, request, signal);
}

export function cutOffWorkers({ cutOff }: PublicationReport): PublicationReport['cutOff'] {
  return cutOff.filter(({ isControlPlane }) => !isControlPlane);
}

/**
 * Suggests destinations for --ssh: one control-plane node if known, and all the workers, assuming the same login name
 * as on that node.
 */
export function guessWorkerLogins(
  workers: PublicationReport['cutOff'],
  controlPlaneLogins: readonly string[],
): string[] {
  const [firstLogin] = controlPlaneLogins;
  const userPrefix = firstLogin === undefined ? guessSshDestination('') : loginOf(firstLogin);
  const hosts = workers.map(({ name, address = name }) => (address.includes(':') ? `[${address}]` : address));
  return [...controlPlaneLogins.slice(0, 1), ...hosts.map((host) => `${userPrefix}${host}`)];
}
