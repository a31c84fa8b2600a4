import type { DataLossDocument, LiveComparison } from '../../core/data/compare/compare-snapshot.ts';
import type { KeyDiffSummary, KeyDiffGroup } from '../../core/data/compare/difference.ts';
import { isUnimportantResource, importanceRankOf } from '../../core/data/kubernetes/importance.ts';
import { parseObjectKey } from '../../core/data/kubernetes/key-name.ts';
import { toSingleLine, wrapLines } from '../report/text.ts';

/** The most resources and namespaces that a summary line lists by name. The rest appear only as a count. */
const maxNamedResources = 6;
const maxNamespaces = 3;
const defaultMaxPermissionItems = 24;
/** The minimum number of roles or bindings that may be summarized as a count. Smaller groups are listed by name. */
const minPermissionGroupSize = 4;

const labels = {
  lost: 'Lost, compared with now:',
  broughtBack: 'Brought back:',
  setBack: 'Set back:',
  permissions: 'Permissions in force again:',
} as const;
/** The wrap width for lists of permissions. It allows for the indentation that the plan adds. */
const permissionWrapWidth = 76;
const labelWidth = labels.lost.length + 3;

/**
 * Summarizes a restore, with one line each for the objects that it removes, brings back and
 * reverts. Important resources come first, whole namespaces are named, and events and leases come last.
 */
export function dataLossLines(document: DataLossDocument): string[] {
  if (document.live === null) return [labeledLine('lost', `unknown, because ${whyUncompared(document)}`)];
  const { lost, setBack, setBackUnknown = '' } = document;
  const [broughtBackLine = '', ...permissions] = revivalLines(document);
  return [
    labeledLine('lost', describeDifference(lost, 'wholeNamespaces').join(', ')),
    broughtBackLine,
    labeledLine('setBack', setBack === null ? `unknown: ${setBackUnknown}` : describeDifference(setBack).join(', ')),
    ...permissions,
  ];
}

function whyUncompared({ unreadable: { node, what, why } }: DataLossDocument & { readonly live: null }): string {
  return `the running etcd cannot be read: ${[node, what, why].filter(Boolean).join(': ')}`;
}

/** What a restore removes or reverts, as phrases that follow "Loses:". Empty if the comparison shows no loss. */
export function comparedLosses(document: DataLossDocument): string[] {
  if (document.live === null) {
    return [`anything written since the snapshot (not compared, because ${whyUncompared(document)})`];
  }
  const { lost, setBack, setBackUnknown = '' } = document;
  const changed = setBack && describeDifference(setBack).join(', ');
  return [
    describeDifference(lost, 'wholeNamespaces').join(', '),
    changed === null ? `any changes to other objects (${setBackUnknown})` : changed && `the changes to ${changed}`,
  ].filter(Boolean);
}

/** The same if etcd serves another cluster. Its objects have no earlier version in the snapshot, even if their names match. */
export function otherClusterLoss({ lost }: LiveComparison): string {
  const onlyThere = describeDifference(lost, 'wholeNamespaces').join(', ');
  return `the other cluster that etcd serves now${onlyThere === '' ? '' : `, which alone has ${onlyThere}`}`;
}

/**
 * The objects and permissions that a restore brings back.
 * @param builtInRoles roles that differ because the snapshot is from another Kubernetes version.
 */
export function revivalLines(
  document: DataLossDocument,
  builtInRoles: readonly string[] = [],
  maxPermissionItems = defaultMaxPermissionItems,
): string[] {
  if (document.live === null) return [];
  const permissions = listRbacRevivedByRestore(document, maxPermissionItems);
  const roles = truncateItems(
    builtInRoles.map((text) => ({ text, count: 1 })),
    minPermissionGroupSize,
  );
  const areAllNamed = [...permissions, ...roles].every(({ count }) => count === 1);
  return [
    labeledLine('broughtBack', describeDifference(document.broughtBack, 'wholeNamespaces').join(', ')),
    ...permissionLines(labels.permissions, permissions),
    ...permissionLines('Built-in roles that differ, as is usual between Kubernetes versions:', roles),
    ...(areAllNamed ? [] : ['  (snapshot diff -o json lists their names)']),
  ];
}

interface PermissionItem {
  /** A name, or a group such as `300 rolebindings in ci`. */
  readonly text: string;
  readonly count: number;
}

/**
 * Lists the roles and bindings that were deleted or changed since the snapshot, and would grant access again after a
 * restore.
 *
 * Even a single entry can matter, so a long list is shortened by replacing its largest groups with counts, which keeps
 * unusual entries visible. Cluster-wide entries come first. Built-in entries come last, and are the first to be
 * replaced with a count.
 */
export function listRbacRevivedByRestore(
  { broughtBack, setBack }: LiveComparison,
  maxItems = defaultMaxPermissionItems,
): PermissionItem[] {
  const permissions = [...broughtBack.permissions, ...(setBack?.permissions ?? [])].map((text) => {
    const { resource = '', namespace, name = '' } = parseObjectKey(`/${text}`, '') ?? {};
    return { text, count: 1, resource, namespace, name, isBuiltIn: /^(?:system|kubeadm):/.test(name) };
  });
  const builtInPermissions = permissions.filter(({ isBuiltIn }) => isBuiltIn);
  const builtInItems =
    builtInPermissions.length < minPermissionGroupSize || permissions.length <= maxItems
      ? builtInPermissions
      : [{ text: `${builtInPermissions.length} named system:* or kubeadm:*`, count: builtInPermissions.length }];
  const listedByName = new Set(permissions.filter(({ isBuiltIn }) => !isBuiltIn));
  const groups = [
    ...Map.groupBy(listedByName, ({ resource, namespace }) =>
      namespace === undefined ? resource : `${resource} in ${namespace}`,
    ),
    ...Map.groupBy(listedByName, ({ resource, name }) => `${resource} named ${name}`),
  ].sort(([, groupA], [, groupB]) => groupB.length - groupA.length);
  const groupItems: PermissionItem[] = [];
  for (const [description, group] of groups) {
    const groupPermissions = group.filter((permission) => listedByName.has(permission));
    const isClusterWide = groupPermissions.some(({ namespace }) => namespace === undefined);
    if (listedByName.size + groupItems.length + builtInItems.length <= maxItems) break;
    if (groupPermissions.length < (isClusterWide ? maxItems : minPermissionGroupSize)) continue;
    for (const permission of groupPermissions) listedByName.delete(permission);
    groupItems.push({ text: `${groupPermissions.length} ${description}`, count: groupPermissions.length });
  }
  const clusterPermissions = [...listedByName].filter(({ namespace }) => namespace === undefined);
  const namespacedPermissions = [...listedByName].filter(({ namespace }) => namespace !== undefined);
  return truncateItems([...clusterPermissions, ...namespacedPermissions, ...groupItems, ...builtInItems], maxItems);
}

function truncateItems(items: PermissionItem[], maxItems: number): PermissionItem[] {
  if (items.length <= maxItems) return items;
  const count = items.slice(maxItems - 1).reduce((sum, item) => sum + item.count, 0);
  return [...items.slice(0, maxItems - 1), { text: `${count} more`, count }];
}

function permissionLines(label: string, items: readonly PermissionItem[]): string[] {
  if (items.length === 0) return [];
  const entries = items.map(({ text }, index) => `${toSingleLine(text)}${index < items.length - 1 ? ',' : ''}`);
  return [label, ...wrapLines(entries, permissionWrapWidth).map((text) => `  ${text}`)];
}

function labeledLine(label: Exclude<keyof typeof labels, 'permissions'>, text: string): string {
  return `${labels[label].padEnd(labelWidth)}${toSingleLine(text === '' ? 'nothing' : text)}`;
}

/** Names the objects in one line, the important ones first. */
export function describeKeys(keys: KeyDiffSummary, grouping?: 'wholeNamespaces'): string {
  return toSingleLine(describeDifference(keys, grouping).join(', ') || 'nothing');
}

function describeDifference(difference: KeyDiffSummary, grouping?: 'wholeNamespaces'): string[] {
  const wholeNamespaces = new Set(grouping === undefined ? [] : difference.namespaces);
  const isInWholeNamespace = ({ resource, namespace }: KeyDiffGroup) =>
    namespace !== undefined && wholeNamespaces.has(namespace) && !isUnimportantResource(resource);
  const namespaceDescriptions = namespaceItems(difference, wholeNamespaces, isInWholeNamespace);
  const remainingGroups = difference.groups.filter(
    (group) => !isInWholeNamespace(group) && !(wholeNamespaces.size > 0 && group.resource === 'namespaces'),
  );
  const resources = sumByResource(remainingGroups);
  const importantResources = resources.filter(({ resource }) => !isUnimportantResource(resource));
  const listedResources = importantResources.slice(0, Math.max(1, maxNamedResources - namespaceDescriptions.length));
  const unlistedResources = importantResources.slice(listedResources.length);
  const unlistedKeyCount = unlistedResources.reduce((sum, { keys }) => sum + keys, 0);
  const { keys: foreignKeyCount } = difference.others;
  return [
    ...namespaceDescriptions,
    ...listedResources.map(describeResourceItem),
    ...(unlistedResources.length === 0 ? [] : [formatResourceCount(unlistedKeyCount, 'other objects')]),
    ...(foreignKeyCount === 0 ? [] : [`${formatResourceCount(foreignKeyCount, 'keys')} outside Kubernetes`]),
    ...resources
      .filter(({ resource }) => isUnimportantResource(resource))
      .map(({ keys, resource }) => formatResourceCount(keys, resource)),
  ];
}

/** Describes whole namespaces, as in `namespace legacy with 61 objects`. */
function namespaceItems(
  { groups, namespaces }: KeyDiffSummary,
  wholeNamespaces: ReadonlySet<string>,
  isInWholeNamespace: (group: KeyDiffGroup) => boolean,
): string[] {
  if (wholeNamespaces.size === 0) return [];
  const objectCounts = new Map(namespaces.map((name) => [name, 0]));
  for (const group of groups) {
    if (group.namespace !== undefined && isInWholeNamespace(group)) {
      objectCounts.set(group.namespace, (objectCounts.get(group.namespace) ?? 0) + group.keys);
    }
  }
  const namespacesBySize = [...objectCounts].sort(([, countA], [, countB]) => countB - countA);
  const listedNamespaces = namespacesBySize.slice(0, maxNamespaces);
  // The list of names is capped, so take the total from the namespaces group.
  const namespaceCount = groups.find(({ resource }) => resource === 'namespaces')?.keys ?? namespaces.length;
  const unlistedObjectCount = namespacesBySize.slice(listedNamespaces.length).reduce((sum, [, keys]) => sum + keys, 0);
  return [
    ...listedNamespaces.map(([name, keys]) => `namespace ${name} with ${formatResourceCount(keys, 'objects')}`),
    ...(namespaceCount === listedNamespaces.length
      ? []
      : [
          `${formatResourceCount(namespaceCount - listedNamespaces.length, 'more namespaces')} with ${formatResourceCount(unlistedObjectCount, 'objects')}`,
        ]),
  ];
}

interface ResourceItem {
  readonly resource: string;
  keys: number;
  readonly groups: KeyDiffGroup[];
}

/** Sums the groups across namespaces, and sorts by importance, then count. */
function sumByResource(groups: readonly KeyDiffGroup[]): ResourceItem[] {
  const items = new Map<string, ResourceItem>();
  for (const group of groups) {
    const item = items.get(group.resource) ?? { resource: group.resource, keys: 0, groups: [] };
    items.set(group.resource, item);
    item.keys += group.keys;
    item.groups.push(group);
  }
  return [...items.values()].sort(
    (a, b) =>
      importanceRankOf(a.resource) - importanceRankOf(b.resource) ||
      b.keys - a.keys ||
      (a.resource < b.resource ? -1 : 1),
  );
}

/** Describes the objects of one resource, as in `1 deployment (shop/cart)`, `2 nodes (w1, w2)` or `14 pods`. */
function describeResourceItem({ resource, keys: keyCount, groups }: ResourceItem): string {
  return `${formatResourceCount(keyCount, resource)}${locationSuffix(groups, keyCount)}`;
}

function locationSuffix(groups: readonly KeyDiffGroup[], keyCount: number): string {
  const [firstGroup, secondGroup] = groups;
  if (firstGroup === undefined || secondGroup !== undefined) return '';
  const { namespace, examples } = firstGroup;
  if (namespace === undefined) return keyCount <= examples.length ? ` (${examples.join(', ')})` : '';
  return keyCount === 1 ? ` (${namespace}/${examples.join('')})` : ` (${namespace})`;
}

/**
 * Formats a count, as in `1 pod` or `2 pods`. In a name such as `widgets.example.com`, only the part before the first
 * dot is made singular.
 */
export function formatResourceCount(count: number, plural: string): string {
  return `${count} ${count === 1 ? toSingular(plural) : plural}`;
}

function toSingular(plural: string): string {
  const [word = '', ...group] = plural.split('.');
  const singularWord = word.endsWith('ies') ? `${word.slice(0, -3)}y` : word.replace(/(?<=ss|x|ch|sh)es$|s$/, '');
  return [singularWord, ...group].join('.');
}
