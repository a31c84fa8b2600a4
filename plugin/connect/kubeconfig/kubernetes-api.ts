import * as v from 'valibot';
import { Failure } from '../../../core/base/errors/failure.ts';
import { ApiStatusError, ignoreNotFound } from '../../../core/data/kubernetes/api-status.ts';
import { escapeForYaml, stringifyLosslessJson } from '../../../core/data/kubernetes/exact-json.ts';
import { apiFailure } from './api-failure.ts';
import { resourceList } from './api-objects.ts';
import type { KubeConfig, KubernetesObject } from './client-node.ts';
import { clearCachedLogins } from './logins.ts';
import { requestJson, type ApiRequestBody } from './request-json.ts';

/** The fields that identify an object. */
type NamedObject = Pick<KubernetesObject, 'apiVersion' | 'kind'> & {
  readonly metadata?: { readonly name?: string; readonly namespace?: string };
};

/** A client for objects of any kind. Every method throws a Failure that says what failed and why. */
export class KubernetesApi {
  readonly config: KubeConfig;
  readonly server: string;
  /** Resolves when the first request is sent, which is after any (possibly slow) login that the kubeconfig requires. */
  readonly firstRequest: Promise<unknown>;
  readonly #signal: AbortSignal;
  readonly #discoveryCache = new Map<string, Promise<v.InferOutput<typeof resourceList>>>();

  /** Every request is aborted by `signal`, or after `requestTimeoutMs`. */
  constructor(config: KubeConfig, signal: AbortSignal) {
    this.config = config;
    this.server = config.getCurrentCluster()?.server ?? '';
    this.#signal = signal;
    const firstRequest = Promise.withResolvers<undefined>();
    this.firstRequest = firstRequest.promise;
    const authenticate = config.applyToHTTPSOptions.bind(config);
    let login: Promise<void> | undefined;
    // Concurrent requests wait for the first one's login and then use the cached credentials.
    config.applyToHTTPSOptions = async (options) => {
      if (login === undefined) await (login = authenticate(options));
      else await login.then(() => authenticate(options));
      firstRequest.resolve(undefined);
    };
  }

  async exists(object: NamedObject): Promise<boolean> {
    return (await this.read(object)) !== undefined;
  }

  /** Returns the object as JSON, or undefined if it doesn't exist. */
  async read(object: NamedObject): Promise<unknown> {
    return await ignoreNotFound(this.#requestObject('get', object));
  }

  /**
   * Does a forced server-side apply: creates the object or updates the given fields, even if other field managers own
   * them. If a Service's cluster IP or node port is taken or can't be set, the API server chooses it instead.
   * @returns the resulting object, as JSON.
   */
  async apply(object: NamedObject, { dryRun = false }: { readonly dryRun?: boolean } = {}): Promise<unknown> {
    const query = `?fieldManager=kubectl-etcd&force=true${dryRun ? '&dryRun=All' : ''}`;
    return await retryOnAddressConflict(object, async (variant) => {
      const body = Buffer.from(escapeForYaml(stringifyLosslessJson(variant)));
      const requestBody = { method: 'PATCH', type: 'application/apply-patch+yaml', body } as const;
      return await this.#requestObject('apply', object, query, requestBody);
    });
  }

  /**
   * Creates an object. Unlike `apply`, it accepts lists with duplicate keys, such as a container's `env`, and fails
   * with HTTP 409 if the object exists. A Service gets a new address or port if its old one is taken.
   * @returns the result, as JSON.
   */
  async create(object: NamedObject, { dryRun }: { readonly dryRun: boolean }): Promise<unknown> {
    const query = `?fieldManager=kubectl-etcd${dryRun ? '&dryRun=All' : ''}`;
    return await retryOnAddressConflict(object, async (variant) => {
      const body = Buffer.from(stringifyLosslessJson(variant));
      return await this.#requestObject('create', object, query, { method: 'POST', type: 'application/json', body });
    });
  }

  /**
   * Replaces the whole object. Fails with HTTP 409 if the object's `resourceVersion` is outdated.
   * @returns the resulting object, as JSON.
   */
  async replace(object: NamedObject, { dryRun }: { readonly dryRun: boolean }): Promise<unknown> {
    const query = `?fieldManager=kubectl-etcd${dryRun ? '&dryRun=All' : ''}`;
    return await retryOnAddressConflict(object, async (variant) => {
      const body = Buffer.from(stringifyLosslessJson(variant));
      return await this.#requestObject('update', object, query, { method: 'PUT', type: 'application/json', body });
    });
  }

  /**
   * Changes only the fields in `patch`, and removes those set to null. A `resourceVersion` in the patch is checked as
   * in `replace`.
   * @param options.isStrategic merges lists by their items' names instead of replacing them. Only for built-in kinds.
   */
  async merge(
    object: NamedObject,
    patch: object,
    { dryRun, isStrategic = false }: { readonly dryRun: boolean; readonly isStrategic?: boolean },
  ): Promise<void> {
    const query = `?fieldManager=kubectl-etcd${dryRun ? '&dryRun=All' : ''}`;
    const type = `application/${isStrategic ? 'strategic-' : ''}merge-patch+json`;
    await this.#requestObject('patch', object, query, {
      method: 'PATCH',
      type,
      body: Buffer.from(JSON.stringify(patch)),
    });
  }

  /** Like `merge`, for the status subresource. @returns the resulting object, as JSON. */
  async mergeStatus(object: NamedObject, status: object): Promise<unknown> {
    const body = Buffer.from(stringifyLosslessJson({ status }));
    const requestBody = { method: 'PATCH', type: 'application/merge-patch+json', body } as const;
    return await this.#requestObject('patch the status of', object, '/status?fieldManager=kubectl-etcd', requestBody);
  }

  /** Whether objects of this kind live in namespaces; undefined if the API server doesn't serve the kind. */
  async isNamespaced(object: NamedObject): Promise<boolean | undefined> {
    return (await ignoreNotFound(this.#resourceOf(object, `look up the kind ${object.kind ?? ''}`)))?.namespaced;
  }

  /**
   * Clears the cached list of kinds that the API server serves. Call this after creating a CustomResourceDefinition.
   */
  forgetKinds(): void {
    this.#discoveryCache.clear();
  }

  /**
   * Deletes the object and its dependents. If `now` is set, skips the grace period, and so doesn't wait for a kubelet.
   * @returns false if the object didn't exist.
   */
  async remove(object: NamedObject, { now = false }: { readonly now?: boolean } = {}): Promise<boolean> {
    const query = `?propagationPolicy=Background${now ? '&gracePeriodSeconds=0' : ''}`;
    const deletion = this.#requestObject('delete', object, query, { method: 'DELETE' });
    return (await ignoreNotFound(deletion)) !== undefined;
  }

  async get<Schema extends v.GenericSchema>(action: string, path: string, schema: Schema) {
    return v.parse(schema, await this.#request(action, path));
  }

  async #requestObject(verb: string, object: NamedObject, query = '', requestBody?: ApiRequestBody): Promise<unknown> {
    const { kind = '', metadata: { name = '', namespace = 'default' } = {} } = object;
    const action = `${verb} the ${kind} ${name}`;
    const { root: apiPath, ...resource } = await this.#resourceOf(object, action);
    const scopePath = resource.namespaced ? `${apiPath}/namespaces/${encodeURIComponent(namespace)}` : apiPath;
    const nameSegment = verb === 'create' ? '' : `/${encodeURIComponent(name)}`;
    return await this.#request(action, `${scopePath}/${resource.name}${nameSegment}${query}`, requestBody);
  }

  /**
   * Looks up a kind's resource through API discovery, because only the API server knows the plural name used in URLs.
   */
  async #resourceOf({ apiVersion = '', kind = '' }: NamedObject, action: string) {
    const apiPath = apiVersion.includes('/') ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
    const discovery = this.#discoveryCache.get(apiPath) ?? this.get(action, apiPath, resourceList);
    this.#discoveryCache.set(apiPath, discovery);
    const resource = (await discovery).resources.find(
      (resource) => resource.kind === kind && !resource.name.includes('/'),
    );
    if (resource === undefined) {
      throw apiFailure(new ApiStatusError(404, `${apiVersion} has no ${kind}`), action, this.server);
    }
    return { ...resource, root: apiPath };
  }

  async #request(action: string, path: string, requestBody?: ApiRequestBody): Promise<unknown> {
    try {
      return await requestJson(this.config, path, { signal: this.#signal, send: requestBody });
    } catch (error) {
      if (error instanceof ApiStatusError && error.code === 401) clearCachedLogins();
      throw apiFailure(error, action, this.server);
    }
  }
}

/**
 * Sends the object. If a Service is rejected because its cluster IPs or node ports are taken, out of range or
 * immutable, retries without those fields.
 */
async function retryOnAddressConflict(
  object: NamedObject,
  send: (variant: object) => Promise<unknown>,
): Promise<unknown> {
  return await send(object).catch(async (error: unknown) => {
    const errorMessage = (object.kind === 'Service' && error instanceof Failure && error.why) || '';
    if (
      !/already allocated|not in the valid range|does not match the current range|may not change once set/.test(
        errorMessage,
      )
    ) {
      throw error;
    }
    const fieldsToDrop = /clusterIP/.test(errorMessage)
      ? ['clusterIP', 'clusterIPs']
      : ['nodePort', 'healthCheckNodePort'];
    const strippedJson = JSON.stringify(object, (name, value: unknown) =>
      fieldsToDrop.includes(name) && String(value) !== 'None' ? undefined : value,
    );
    if (strippedJson === JSON.stringify(object)) throw error;
    return await retryOnAddressConflict(JSON.parse(strippedJson) as NamedObject, send);
  });
}
