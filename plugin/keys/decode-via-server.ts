import { Failure, messageOf } from '../../core/failure.ts';
import { isObject } from '../../core/kubernetes/decode-message.ts';
import type { Json } from '../../core/kubernetes/exact-json.ts';
import type { ParsedObjectKey } from '../../core/kubernetes/key-name.ts';
import type { StoredObject } from '../../core/kubernetes/object.ts';
import type { ConnectionFlags } from '../connect/context.ts';
import { apiFailure } from '../connect/kubeconfig/api-failure.ts';
import { loadKubeConfig } from '../connect/kubeconfig/connection.ts';
import { isConflict, dryRunCreate } from '../connect/kubeconfig/try-creation.ts';
import { fillUndecodedFields, renameForDryRun } from './dry-run.ts';

type Decoded = Extract<StoredObject, { form: 'protobuf' | 'json' }>;

/**
 * Has the API server decode fields that we don't know, through a dry-run create. That stores nothing, but needs create
 * permission. Fully known objects need no request.
 * @throws {Failure} `server-cannot-decode` if admission rejects the object or the server doesn't know its kind.
 */
export async function decodeViaApiServer(
  stored: Decoded,
  value: Buffer,
  options: {
    readonly name: ParsedObjectKey;
    readonly flags: ConnectionFlags;
    readonly environment: NodeJS.ProcessEnv;
    readonly signal: AbortSignal;
    /** The hint to show if decoding fails. */
    readonly next: string;
  },
): Promise<Pick<Decoded, 'object' | 'unknown'>> {
  if (stored.form === 'json' || stored.unknown.length === 0) return stored;
  const { name, flags, environment, signal } = options;
  const config = loadKubeConfig(flags, { environment, signal });
  const path = collectionOf(stored.apiVersion, name);
  const served = await attempt();
  if (!isObject(served as Json)) throw cannotDecode('its answer is not an object');
  return fillUndecodedFields(served as Record<string, Json>, stored);

  async function attempt(): Promise<unknown> {
    try {
      return await dryRunCreate(config, path, value, signal);
    } catch (thrown) {
      if (!isConflict(thrown)) throw asDecodingFailure(thrown);
    }
    try {
      // The object still exists, so retry under another name.
      return await dryRunCreate(config, path, renameForDryRun(value, `${name.name}-of-snapshot`.slice(-63)), signal);
    } catch (thrown) {
      throw asDecodingFailure(thrown);
    }
  }

  function asDecodingFailure(thrown: unknown): Failure {
    const failure = apiFailure(thrown, `try to create ${name.resource}`, config.getCurrentCluster()?.server ?? '');
    return failure.reason === 'api-error' ? cannotDecode(failure.why ?? messageOf(thrown), thrown) : failure;
  }

  function cannotDecode(why: string, cause?: unknown): Failure {
    return new Failure({
      reason: 'server-cannot-decode',
      what: `the API server cannot decode ${stored.apiVersion} ${stored.kind} ${JSON.stringify(name.name)}`,
      why,
      next: options.next,
      cause,
    });
  }
}

function collectionOf(apiVersion: string, { resource, namespace }: ParsedObjectKey): string {
  const root = apiVersion.includes('/') ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
  const [plural = ''] = resource.split('.');
  return [root, ...(namespace === undefined ? [] : ['namespaces', encodeURIComponent(namespace)]), plural].join('/');
}
