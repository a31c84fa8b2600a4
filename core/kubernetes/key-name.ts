import { groupResourceOf } from './api-group.ts';

/**
 * The API server's key layout: PREFIX/resource[/namespace]/name. Resources that aren't built in have their group before
 * the resource.
 */
export interface KeyName {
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
export function parseKeyName(key: string, prefix = defaultPrefix): KeyName | undefined {
  if (!key.startsWith(`${prefix}/`)) return undefined;
  const path = key.slice(prefix.length + 1);
  for (const [begin, resource] of unusual)
    if (path.startsWith(`${begin}/`)) return named(resource, path.slice(begin.length + 1).split('/'));
  const [first = '', second, ...rest] = path.split('/');
  if (second === undefined) return undefined;
  // An API group's name contains a dot, and a built-in resource's name never does.
  return first.includes('.') ? named(`${second}.${first}`, rest) : named(first, [second, ...rest]);
}

/** Whether it is an event or a lease. Those change constantly and are never restored. */
export function isShortLived(name: KeyName | undefined): boolean {
  return ['events', 'leases', 'masterleases'].includes(name?.resource ?? '');
}

function named(resource: string, rest: readonly string[]): KeyName | undefined {
  const [first, ...others] = rest;
  if (first === undefined) return undefined;
  return others.length === 0
    ? { resource, namespace: undefined, name: first }
    : { resource, namespace: first, name: others.join('/') };
}

/** The plural resource names that the user's input may mean: `po`, `pod`, `pods`, `Pod`, `deployments.apps`. */
export function resourcesMeant(typed: string): readonly string[] {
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

/** All keys that the named object could be stored under: one for each possible plural, with and without a namespace. */
export function keysOf(of: {
  readonly typed: string;
  readonly name: string;
  readonly namespace: string | undefined;
  readonly prefix: string;
}): readonly string[] {
  const { typed, name, namespace, prefix } = of;
  return pathsOf(typed, prefix).flatMap((path) => [
    inBytes(`${path}${namespace ?? 'default'}/${name}`),
    // Cluster-scoped objects have no namespace in their key.
    ...(namespace === undefined ? [inBytes(`${path}${name}`)] : []),
  ]);
}

/** The key prefixes of a resource, in one namespace or in all. */
export function keyPrefixesOf(of: {
  readonly typed: string;
  readonly namespace: string | undefined;
  readonly prefix: string;
}): readonly string[] {
  const { typed, namespace, prefix } = of;
  return pathsOf(typed, prefix).map((path) => inBytes(namespace === undefined ? path : `${path}${namespace}/`));
}

/** Each path ends in a slash. */
function pathsOf(typed: string, prefix: string): readonly string[] {
  return resourcesMeant(typed).map((resource) => {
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
