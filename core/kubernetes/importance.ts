/** Ranks resources for summaries: objects written by people first, then those that controllers recreate. */

/** Numerous and short-lived. */
const noise = new Set(['events', 'leases', 'masterleases']);

/** Derived objects, which controllers recreate. */
const derived = new Set([
  'pods',
  'replicasets',
  'controllerrevisions',
  'endpoints',
  'endpointslices',
  'jobs',
  'volumeattachments',
  'csinodes',
  'csistoragecapacities',
  'podtemplates',
  'nodes',
  'certificatesigningrequests',
  'ranges',
  'apiservices.apiregistration.k8s.io',
  'prioritylevelconfigurations',
  'flowschemas',
  'servicecidrs',
  'ipaddresses',
]);

/** The resources that an application depends on most. */
const first = [
  'persistentvolumeclaims',
  'persistentvolumes',
  'statefulsets',
  'deployments',
  'daemonsets',
  'cronjobs',
  'services',
  'ingresses',
  'secrets',
  'configmaps',
  'customresourcedefinitions.apiextensions.k8s.io',
];

export function isUnimportantResource(resource: string): boolean {
  return noise.has(resource);
}

/** Lower is more important. Custom resources rank as written by people. */
export function importanceRankOf(resource: string): number {
  const place = first.indexOf(resource);
  if (place >= 0) return place;
  if (noise.has(resource)) return first.length + 2;
  return first.length + (derived.has(resource) ? 1 : 0);
}
