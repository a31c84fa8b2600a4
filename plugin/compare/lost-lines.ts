import type { DataLossDocument } from '../../core/compare/compare-snapshot.ts';
import type { KeyDiffSummary, KeyDiffGroup } from '../../core/compare/difference.ts';
import { toSingleLine, wrapLines } from '../report/text.ts';
import { isUnimportantResource, importanceRankOf } from './importance.ts';

/** How many resources and namespaces a line names. The rest are counted. */
const mostNamed = 6;
const mostNamespaces = 3;

const labels = {
  lost: 'Lost, compared with now:',
  broughtBack: 'Brought back:',
  setBack: 'Set back:',
  permissions: 'Permissions in force again:',
} as const;
const permissionColumns = 100;
const labelColumns = labels.lost.length + 3;

/**
 * Summarizes a restore before confirmation, with one line each for the objects that it removes, brings back and
 * reverts. Important resources come first, whole namespaces are named, and events and leases come last.
 * @param builtInRoles roles that differ because the snapshot is from another Kubernetes version.
 */
export function dataLossLines(document: DataLossDocument, builtInRoles: readonly string[] = []): string[] {
  if (document.live === null) {
    const { node, what, why } = document.unreadable;
    const reason = [node, what, why].filter(Boolean).join(': ');
    return [line('lost', `unknown, because the running etcd cannot be read: ${reason}`)];
  }
  const { lost, broughtBack, setBack, setBackUnknown = '' } = document;
  return [
    line('lost', itemsOf(lost, 'wholeNamespaces').join(', ')),
    line('broughtBack', itemsOf(broughtBack, 'wholeNamespaces').join(', ')),
    line('setBack', setBack === null ? `unknown: ${setBackUnknown}` : itemsOf(setBack).join(', ')),
    ...permissionLines(labels.permissions, listRbacRevivedByRestore(document)),
    ...permissionLines('Built-in roles that differ, as is usual between Kubernetes versions:', builtInRoles),
  ];
}

/**
 * Roles and bindings that were deleted or changed since the snapshot, and would grant access again. All are listed,
 * because even one matters. Built-in ones come last.
 */
export function listRbacRevivedByRestore(document: DataLossDocument): readonly string[] {
  if (document.live === null) return [];
  const { broughtBack, setBack } = document;
  const found = [...broughtBack.permissions, ...(setBack?.permissions ?? [])];
  const isOfKubernetes = (name: string) => /\/(?:system|kubeadm):/.test(name);
  return [...found.filter((name) => !isOfKubernetes(name)), ...found.filter(isOfKubernetes)];
}

function permissionLines(label: string, names: readonly string[]): string[] {
  if (names.length === 0) return [];
  const words = names.map((name, at) => `${toSingleLine(name)}${at < names.length - 1 ? ',' : ''}`);
  return [label, ...wrapLines(words, permissionColumns).map((text) => `  ${text}`)];
}

function line(label: Exclude<keyof typeof labels, 'permissions'>, text: string): string {
  return `${labels[label].padEnd(labelColumns)}${toSingleLine(text === '' ? 'nothing' : text)}`;
}

/** Names the objects in one line, the important ones first. */
export function describeKeys(keys: KeyDiffSummary): string {
  return toSingleLine(itemsOf(keys).join(', ') || 'nothing');
}

function itemsOf(difference: KeyDiffSummary, whole?: 'wholeNamespaces'): string[] {
  const gone = new Set(whole === undefined ? [] : difference.namespaces);
  const isWithin = ({ resource, namespace }: KeyDiffGroup) =>
    namespace !== undefined && gone.has(namespace) && !isUnimportantResource(resource);
  const namespaces = namespaceItems(difference, gone, isWithin);
  const rest = difference.groups.filter(
    (group) => !isWithin(group) && !(gone.size > 0 && group.resource === 'namespaces'),
  );
  const resources = byResource(rest);
  const named = resources.filter(({ resource }) => !isUnimportantResource(resource));
  const shown = named.slice(0, Math.max(1, mostNamed - namespaces.length));
  const more = named.slice(shown.length);
  const moreKeys = more.reduce((sum, { keys }) => sum + keys, 0);
  const { keys: others } = difference.others;
  return [
    ...namespaces,
    ...shown.map(itemOf),
    ...(more.length === 0 ? [] : [formatResourceCount(moreKeys, 'other objects')]),
    ...(others === 0 ? [] : [`${formatResourceCount(others, 'keys')} outside Kubernetes`]),
    ...resources
      .filter(({ resource }) => isUnimportantResource(resource))
      .map(({ keys, resource }) => formatResourceCount(keys, resource)),
  ];
}

/** Describes whole namespaces, as in `namespace legacy with 61 objects`. */
function namespaceItems(
  { groups, namespaces }: KeyDiffSummary,
  gone: ReadonlySet<string>,
  isWithin: (group: KeyDiffGroup) => boolean,
): string[] {
  if (gone.size === 0) return [];
  const objects = new Map(namespaces.map((name) => [name, 0]));
  for (const group of groups)
    if (group.namespace !== undefined && isWithin(group))
      objects.set(group.namespace, (objects.get(group.namespace) ?? 0) + group.keys);
  const largest = [...objects].sort(([, one], [, other]) => other - one);
  const shown = largest.slice(0, mostNamespaces);
  // The list of names is capped, so take the total from the namespaces group.
  const total = groups.find(({ resource }) => resource === 'namespaces')?.keys ?? namespaces.length;
  const moreObjects = largest.slice(shown.length).reduce((sum, [, keys]) => sum + keys, 0);
  return [
    ...shown.map(([name, keys]) => `namespace ${name} with ${formatResourceCount(keys, 'objects')}`),
    ...(total === shown.length
      ? []
      : [
          `${formatResourceCount(total - shown.length, 'more namespaces')} with ${formatResourceCount(moreObjects, 'objects')}`,
        ]),
  ];
}

interface ResourceItem {
  readonly resource: string;
  keys: number;
  readonly groups: KeyDiffGroup[];
}

/** Sums the groups across namespaces, and sorts by importance, then count. */
function byResource(groups: readonly KeyDiffGroup[]): ResourceItem[] {
  const items = new Map<string, ResourceItem>();
  for (const group of groups) {
    const item = items.get(group.resource) ?? { resource: group.resource, keys: 0, groups: [] };
    items.set(group.resource, item);
    item.keys += group.keys;
    item.groups.push(group);
  }
  return [...items.values()].sort(
    (one, other) =>
      importanceRankOf(one.resource) - importanceRankOf(other.resource) ||
      other.keys - one.keys ||
      (one.resource < other.resource ? -1 : 1),
  );
}

/** Describes the objects of one resource, as in `1 deployment (shop/cart)`, `2 nodes (w1, w2)` or `14 pods`. */
function itemOf({ resource, keys, groups }: ResourceItem): string {
  return `${formatResourceCount(keys, resource)}${place(groups, keys)}`;
}

function place(groups: readonly KeyDiffGroup[], keys: number): string {
  const [only, second] = groups;
  if (only === undefined || second !== undefined) return '';
  const { namespace, examples } = only;
  if (namespace === undefined) return keys <= examples.length ? ` (${examples.join(', ')})` : '';
  return keys === 1 ? ` (${namespace}/${examples.join('')})` : ` (${namespace})`;
}

/** `1 pod`, `2 pods`. In `widgets.example.com`, the first word is the plural. */
export function formatResourceCount(count: number, plural: string): string {
  return `${count} ${count === 1 ? singular(plural) : plural}`;
}

function singular(plural: string): string {
  const [word = '', ...group] = plural.split('.');
  const one = word.endsWith('ies') ? `${word.slice(0, -3)}y` : word.replace(/(?<=ss|x|ch|sh)es$|s$/, '');
  return [one, ...group].join('.');
}
