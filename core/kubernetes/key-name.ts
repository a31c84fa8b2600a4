import { groupResourceOf } from './api-group.ts';

/**
 * The API server's key layout: PREFIX/resource[/namespace]/name. Resources that aren't built in have their group before
 * the resource.
 */
export interface ParsedObjectKey {
  /** The plural, as kubectl takes it: `pods`, `widgets.example.com`. */
  readonly resource: string;
  readonly namespace: string | undefined;
  readonly name: string;
}

/** Resources whose path in etcd isn't their plural (the registry storage's resource prefixes). */
const unusual: readonly (readonly [path: string, resource: string])[] = [
  ['services/specs', 'services'],
  ['services/endpoints', 'endpoints'],
  ['minions', 'nodes'],
  ['controllers', 'replicationcontrollers'],
  ['ingress', 'ingresses'],
  ['podsecuritypolicy', 'podsecuritypolicies'],
];

const shortNames: Readonly<Record<string, string>> = {
  cm: 'configmaps',
  crd: 'customresourcedefinitions.apiextensions.k8s.io',
  crds: 'customresourcedefinitions.apiextensions.k8s.io',
  cj: 'cronjobs',
  csr: 'certificatesigningrequests',
  customresourcedefinitions: 'customresourcedefinitions.apiextensions.k8s.io',
  apiservices: 'apiservices.apiregistration.k8s.io',
  deploy: 'deployments',
  ds: 'daemonsets',
  ep: 'endpoints',
  ev: 'events',
  hpa: 'horizontalpodautoscalers',
  ing: 'ingresses',
  limits: 'limitranges',
  netpol: 'networkpolicies',
  no: 'nodes',
  ns: 'namespaces',
  pc: 'priorityclasses',
  pdb: 'poddisruptionbudgets',
  po: 'pods',
  pv: 'persistentvolumes',
  pvc: 'persistentvolumeclaims',
  quota: 'resourcequotas',
  rc: 'replicationcontrollers',
  rs: 'replicasets',
  sa: 'serviceaccounts',
  sc: 'storageclasses',
  sts: 'statefulsets',
  svc: 'services',
};

export const defaultPrefix = '/registry';

/** The object that a key names; undefined for other keys. */
export function parseObjectKey(key: string, prefix = defaultPrefix): ParsedObjectKey | undefined {
  // Slices only what it returns, because listings call this for each of a million keys.
  if (key[prefix.length] !== '/' || !key.startsWith(prefix)) return undefined;
  const start = prefix.length + 1;
  const firstEnd = key.indexOf('/', start);
  if (firstEnd < 0) return undefined;
  for (const [path, resource] of unusual)
    if (key[start + path.length] === '/' && key.startsWith(path, start))
      return named(resource, key, start + path.length + 1);
  const first = key.slice(start, firstEnd);
  // An API group's name contains a dot, and a built-in resource's name never does.
  if (!first.includes('.')) return named(first, key, firstEnd + 1);
  const secondEnd = key.indexOf('/', firstEnd + 1);
  return secondEnd < 0 ? undefined : named(`${key.slice(firstEnd + 1, secondEnd)}.${first}`, key, secondEnd + 1);
}

/** Whether it is an event or a lease. Those change constantly and are never restored. */
export function isEventOrLease(name: ParsedObjectKey | undefined): boolean {
  return ['events', 'leases', 'masterleases'].includes(name?.resource ?? '');
}

/** @param start where `[namespace/]name` begins in the key. */
function named(resource: string, key: string, start: number): ParsedObjectKey {
  const slash = key.indexOf('/', start);
  return slash < 0
    ? { resource, namespace: undefined, name: key.slice(start) }
    : { resource, namespace: key.slice(start, slash), name: key.slice(slash + 1) };
}

/** The plural resource names that the user's input may mean: `po`, `pod`, `pods`, `Pod`, `deployments.apps`. */
export function expandResourceAlias(typed: string): readonly string[] {
  const word = typed.toLowerCase();
  const known = shortNames[word];
  if (known !== undefined) return [known];
  const [stem = '', ...group] = word.split('.');
  const plurals = [stem, `${stem}s`, `${stem}es`, stem.replace(/y$/, 'ies')];
  const withoutGroup = (plural: string) =>
    [plural, shortNames[plural] ?? plural].filter((resource) => mayBeOfGroup(resource, group));
  return [...new Set(plurals.flatMap((plural) => [[plural, ...group].join('.'), ...withoutGroup(plural)]))];
}

/** Built-in groups are not part of the key: `deployments.apps` is under `deployments`. But `services.serving.knative.dev` is not `services`. */
function mayBeOfGroup(resource: string, typed: readonly string[]): boolean {
  const wanted = typed.filter((part, at) => at > 0 || !/^v\d/.test(part)).join('.');
  const { group } = groupResourceOf(resource);
  return group === undefined || group.startsWith(wanted) || ['extensions', 'events.k8s.io'].includes(wanted);
}

interface KeyScope {
  readonly typed: string;
  readonly namespace: string | undefined;
  readonly prefix: string;
}

/** All keys that the named object could be stored under: one for each possible plural, with and without a namespace. */
export function candidateObjectKeys(of: KeyScope & { readonly name: string }): readonly string[] {
  const { typed, name, namespace, prefix } = of;
  return pathsOf(typed, prefix).flatMap((path) => [
    inBytes(`${path}${namespace ?? 'default'}/${name}`),
    // Cluster-scoped objects have no namespace in their key.
    ...(namespace === undefined ? [inBytes(`${path}${name}`)] : []),
  ]);
}

/** The key prefixes of a resource, in one namespace or in all. */
export function resourceKeyPrefixes(of: KeyScope): readonly string[] {
  const { typed, namespace, prefix } = of;
  return pathsOf(typed, prefix).map((path) => inBytes(namespace === undefined ? path : `${path}${namespace}/`));
}

/** Each path ends in a slash. */
function pathsOf(typed: string, prefix: string): readonly string[] {
  return expandResourceAlias(typed).map((resource) => {
    const [plural = '', ...group] = resource.split('.');
    const path =
      unusual.find(([, known]) => known === resource)?.[0] ??
      [...(group.length > 0 ? [group.join('.')] : []), plural].join('/');
    return `${prefix}/${path}/`;
  });
}

/** Converts to our key representation, with one character per byte. */
function inBytes(text: string): string {
  return Buffer.from(text, 'utf8').toString('latin1');
}
