import * as v from 'valibot';
import { Failure } from '../../../core/failure.ts';
import { escapeForYaml, stringifyExactly } from '../../../core/kubernetes/exact-json.ts';
import { apiFailure } from './api-failure.ts';
import { resourceList } from './api-objects.ts';
import type { KubeConfig, KubernetesObject } from './client-node.ts';
import { forgetLogins } from './logins.ts';
import { ApiRefusal, requestJson, type Sent } from './request-json.ts';

/** As much of an object as tells it from all others. */
type NamedObject = Pick<KubernetesObject, 'apiVersion' | 'kind'> & {
  readonly metadata?: { readonly name?: string; readonly namespace?: string };
};

/** An API server, and objects of any kind in it. Each call fails with a Failure that says what could not be done and why. */
export class KubernetesApi {
  readonly config: KubeConfig;
  readonly server: string;
  /** Resolves when the first request goes out. A login that the kubeconfig asks for comes before that, and may take its time. */
  readonly asking: Promise<unknown>;
  readonly #signal: AbortSignal;
  readonly #resources = new Map<string, Promise<v.InferOutput<typeof resourceList>>>();

  /** Every request ends with `signal`, and after `requestTimeoutMs` at the latest. */
  constructor(config: KubeConfig, signal: AbortSignal) {
    this.config = config;
    this.server = config.getCurrentCluster()?.server ?? '';
    this.#signal = signal;
    const asking = Promise.withResolvers<undefined>();
    this.asking = asking.promise;
    const authenticate = config.applyToHTTPSOptions.bind(config);
    let login: Promise<void> | undefined;
    // Requests that begin together are not to log in each for itself: one does, and client-node keeps what it got.
    config.applyToHTTPSOptions = async (options) => {
      if (login === undefined) await (login = authenticate(options));
      else await login.then(() => authenticate(options));
      asking.resolve(undefined);
    };
  }

  async exists(object: NamedObject): Promise<boolean> {
    return (await this.read(object)) !== undefined;
  }

  /** As JSON; undefined where there is none. */
  async read(object: NamedObject): Promise<unknown> {
    return await orNone(this.#ofObject('get', object));
  }

  /**
   * Server-side apply, even where others own the fields: creates the object, or brings the fields that it names to what it says. A service whose address or port is taken, or
   * has changed, does without the old one. @returns the object as it is then, as JSON.
   */
  async apply(object: NamedObject, { dryRun = false }: { readonly dryRun?: boolean } = {}): Promise<unknown> {
    const query = `?fieldManager=kubectl-etcd&force=true${dryRun ? '&dryRun=All' : ''}`;
    return await withFreeAddresses(object, async (form) => {
      const body = Buffer.from(escapeForYaml(stringifyExactly(form)));
      const send = { method: 'PATCH', type: 'application/apply-patch+yaml', body } as const;
      return await this.#ofObject('apply', object, query, send);
    });
  }

  /** Replaces the whole object. Fails with HTTP 409 unless its `resourceVersion` is the current one. @returns the result, as JSON. */
  async replace(object: NamedObject, { dryRun }: { readonly dryRun: boolean }): Promise<unknown> {
    const query = `?fieldManager=kubectl-etcd${dryRun ? '&dryRun=All' : ''}`;
    return await withFreeAddresses(object, async (form) => {
      const body = Buffer.from(stringifyExactly(form));
      return await this.#ofObject('update', object, query, { method: 'PUT', type: 'application/json', body });
    });
  }

  /** Changes only the fields in `patch`, and removes those that are null there. A `resourceVersion` in it counts as for `replace`. */
  async merge(object: NamedObject, patch: object, { dryRun }: { readonly dryRun: boolean }): Promise<void> {
    const query = `?fieldManager=kubectl-etcd${dryRun ? '&dryRun=All' : ''}`;
    const body = Buffer.from(JSON.stringify(patch));
    await this.#ofObject('patch', object, query, { method: 'PATCH', type: 'application/merge-patch+json', body });
  }

  /** Deletes the object and what belongs to it. @returns false where there was none. */
  async remove(object: NamedObject): Promise<boolean> {
    const deleted = this.#ofObject('delete', object, '?propagationPolicy=Background', { method: 'DELETE' });
    return (await orNone(deleted)) !== undefined;
  }

  async get<Schema extends v.GenericSchema>(doing: string, path: string, schema: Schema) {
    return v.parse(schema, await this.#ask(doing, path));
  }

  async #ofObject(verb: string, object: NamedObject, query = '', send?: Sent): Promise<unknown> {
    const { apiVersion = '', kind = '', metadata: { name = '', namespace = 'default' } = {} } = object;
    const doing = `${verb} the ${kind} ${name}`;
    const root = apiVersion.includes('/') ? `/apis/${apiVersion}` : `/api/${apiVersion}`;
    // Only the API server knows the plural of a kind.
    const listed = this.#resources.get(root) ?? this.get(doing, root, resourceList);
    this.#resources.set(root, listed);
    const resource = (await listed).resources.find((each) => each.kind === kind && !each.name.includes('/'));
    if (resource === undefined)
      throw apiFailure(new ApiRefusal(404, `${apiVersion} has no ${kind}`), doing, this.server);
    const folder = resource.namespaced ? `${root}/namespaces/${encodeURIComponent(namespace)}` : root;
    return await this.#ask(doing, `${folder}/${resource.name}/${encodeURIComponent(name)}${query}`, send);
  }

  async #ask(doing: string, path: string, send?: Sent): Promise<unknown> {
    try {
      return await requestJson(this.config, path, { signal: this.#signal, send });
    } catch (thrown) {
      if (thrown instanceof ApiRefusal && thrown.code === 401) forgetLogins();
      throw apiFailure(thrown, doing, this.server);
    }
  }
}

/** Undefined for what the API server does not have. */
export async function orNone<Found>(asked: Promise<Found>): Promise<Found | undefined> {
  return await asked.catch((thrown: unknown) => {
    if (httpStatusOf(thrown) === 404) return undefined;
    throw thrown;
  });
}

/** The status with which the API server refused a call; undefined for any other error. */
export function httpStatusOf(thrown: unknown): number | undefined {
  return thrown instanceof Failure && thrown.cause instanceof ApiRefusal ? thrown.cause.code : undefined;
}

/** Sends a Service once more, without its address and node ports, if one of them is taken or cannot be changed. */
async function withFreeAddresses(object: NamedObject, send: (form: object) => Promise<unknown>): Promise<unknown> {
  return await send(object).catch(async (thrown: unknown) => {
    const isTaken = thrown instanceof Failure && /already allocated|may not change once set/.test(thrown.why ?? '');
    if (object.kind !== 'Service' || !isTaken) throw thrown;
    return await send(withoutAllocated(object));
  });
}

function withoutAllocated(service: object): object {
  const allocated = new Set(['clusterIP', 'clusterIPs', 'nodePort', 'healthCheckNodePort']);
  return JSON.parse(
    JSON.stringify(service, (name, value: unknown) =>
      allocated.has(name) && String(value) !== 'None' ? undefined : value,
    ),
  ) as object;
}
