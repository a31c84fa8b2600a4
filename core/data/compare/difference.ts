/** Counts differing keys by resource and namespace, in bounded memory. */
import { defaultPrefix, isEventOrLease, parseObjectKey, type ParsedObjectKey } from '../kubernetes/key-name.ts';

export interface KeyDiffGroup {
  /** The plural, as kubectl takes it: `pods`, `widgets.example.com`. */
  readonly resource: string;
  /** Absent for cluster-scoped objects, and for namespaces beyond the group limit. */
  readonly namespace?: string;
  readonly keys: number;
  /** The names of the first few objects in the group. */
  readonly examples: readonly string[];
}

export type KeyCount = Pick<KeyDiffGroup, 'keys' | 'examples'>;

export interface KeyDiffSummary {
  readonly keys: number;
  /** In key order. */
  readonly groups: readonly KeyDiffGroup[];
  /** Keys that aren't Kubernetes objects. */
  readonly others: KeyCount;
  /** The names of the Namespace objects among the keys; at most 10,000. */
  readonly namespaces: readonly string[];
  /** The roles and bindings among the keys, such as `rolebindings/shop/viewers`; at most 10,000. */
  readonly permissions: readonly string[];
  /** The names of the Nodes among the keys; at most 10,000. */
  readonly nodes?: readonly string[];
  /** The Secrets among the keys, grouped by purpose, with examples as `NAMESPACE/NAME`. */
  readonly secrets?: Readonly<Record<'helmRecords' | 'bootstrapTokens' | 'others', KeyCount>>;
}

const maxExamples = 3;
/** Kubernetes supports 5,000 nodes and 10,000 namespaces. */
const maxNames = 10_000;
const permissionKinds: ReadonlySet<string> = new Set(['clusterrolebindings', 'clusterroles', 'rolebindings', 'roles']);
/** Limits the number of groups. Beyond the limit, further keys are counted by resource only. */
const defaultMaxGroups = 10_000;

interface Count {
  keys: number;
  readonly examples: string[];
}
type Group = Count & Pick<KeyDiffGroup, 'resource' | 'namespace'>;

export class KeyDiffCounter {
  readonly #etcdPrefix: string;
  readonly #maxGroups: number;
  readonly #groups = new Map<string, Group>();
  readonly #others = emptyCount();
  readonly #namespaces: string[] = [];
  readonly #permissions: string[] = [];
  readonly #nodes: string[] = [];
  readonly #secrets = { helmRecords: emptyCount(), bootstrapTokens: emptyCount(), others: emptyCount() };
  #keyCount = 0;

  /** @param options.maxGroups lowered in tests. */
  constructor({ etcdPrefix = defaultPrefix, maxGroups = defaultMaxGroups } = {}) {
    this.#etcdPrefix = etcdPrefix;
    this.#maxGroups = maxGroups;
  }

  /** @param key one character per byte. */
  add(key: string): void {
    this.#keyCount += 1;
    const parsedKey = parseObjectKey(key, this.#etcdPrefix);
    const group = parsedKey === undefined ? undefined : this.#getOrCreateGroup(parsedKey);
    if (parsedKey === undefined || group === undefined) {
      addToCount(this.#others, key);
      return;
    }
    addToCount(group, parsedKey.name);
    if (parsedKey.resource === 'namespaces') addName(this.#namespaces, parsedKey.name);
    else if (parsedKey.resource === 'nodes') addName(this.#nodes, parsedKey.name);
    else if (parsedKey.resource === 'secrets') {
      addToCount(this.#secrets[purposeOfSecret(parsedKey)], `${parsedKey.namespace ?? ''}/${parsedKey.name}`);
    } else if (permissionKinds.has(parsedKey.resource)) {
      addName(this.#permissions, [parsedKey.resource, parsedKey.namespace, parsedKey.name].filter(Boolean).join('/'));
    }
  }

  finish(): KeyDiffSummary {
    return {
      keys: this.#keyCount,
      groups: [...this.#groups.values()],
      others: this.#others,
      namespaces: this.#namespaces,
      permissions: this.#permissions,
      nodes: this.#nodes,
      secrets: this.#secrets,
    };
  }

  #getOrCreateGroup(parsedKey: ParsedObjectKey): Group | undefined {
    const { resource, namespace } = parsedKey;
    const id = `${resource}\0${namespace ?? ''}`;
    const existing = this.#groups.get(id);
    if (existing !== undefined) return existing;
    // Per-namespace groups may use only half of the limit; the rest is reserved for groups without a namespace. Events
    // and leases get only a tenth, because Events sort early and change in every namespace, and would crowd out other
    // resources.
    const share = isEventOrLease(parsedKey) ? 0.1 : 0.5;
    const hasCapacity = this.#groups.size < this.#maxGroups * (namespace === undefined ? 1 : share);
    if (!hasCapacity) {
      return namespace === undefined ? undefined : this.#getOrCreateGroup({ ...parsedKey, namespace: undefined });
    }
    const group: Group = {
      resource: displayName(resource),
      ...(namespace === undefined ? {} : { namespace: displayName(namespace) }),
      keys: 0,
      examples: [],
    };
    this.#groups.set(id, group);
    return group;
  }
}

/** Classifies a Secret by the name prefixes that Helm and Kubernetes use. */
function purposeOfSecret({ namespace, name }: ParsedObjectKey): keyof NonNullable<KeyDiffSummary['secrets']> {
  if (name.startsWith('sh.helm.release.')) return 'helmRecords';
  return namespace === 'kube-system' && name.startsWith('bootstrap-token-') ? 'bootstrapTokens' : 'others';
}

function addName(names: string[], name: string): void {
  if (names.length < maxNames) names.push(displayName(name));
}

function emptyCount(): Count {
  return { keys: 0, examples: [] };
}

function addToCount(counter: Count, name: string): void {
  counter.keys += 1;
  if (counter.examples.length < maxExamples) counter.examples.push(displayName(name));
}

/** Longer than any name that Kubernetes allows. etcd allows keys of over a megabyte. */
const maxNameBytes = 400;
const shownBytesOfLongName = 80;

/** Names are normally ASCII; other bytes are shown as UTF-8. A huge name is cut, and says so. */
export function displayName(bytes: string): string {
  if (bytes.length <= maxNameBytes) return Buffer.from(bytes, 'latin1').toString('utf8');
  return `${displayName(bytes.slice(0, shownBytesOfLongName))}... (${bytes.length} bytes)`;
}
