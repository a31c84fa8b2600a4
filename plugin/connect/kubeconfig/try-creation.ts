import type { KubeConfig } from './client-node.ts';
import { ApiRefusal, requestJson } from './request-json.ts';

/**
 * Asks the API server to try a creation (dryRun=All) of an object in protobuf. @param path of the collection. @returns what it would have created.
 * @throws {ApiRefusal}
 */
export async function tryCreation(
  config: KubeConfig,
  path: string,
  object: Buffer,
  signal: AbortSignal,
): Promise<unknown> {
  const send = { method: 'POST', type: 'application/vnd.kubernetes.protobuf', body: object } as const;
  return await requestJson(config, `${path}?dryRun=All`, { signal, send });
}

/** There is one of that name. */
export function isConflict(thrown: unknown): boolean {
  return thrown instanceof ApiRefusal && thrown.code === 409;
}
