/** Finds the keys that differ between two states of etcd, and holds only a few values in memory at a time. */
import { advise, Failure } from '../../core/base/errors/failure.ts';
import type { ProgressOptions } from '../../core/base/files/source.ts';
import type { Database } from '../../core/data/bbolt/database.ts';
import { joinKeys, type KeyPair } from '../../core/data/compare/compare-snapshot.ts';
import { readValue, type KeyRecord } from '../../core/data/keyspace/keyspace.ts';
import { groupResourceOf } from '../../core/data/kubernetes/api-group.ts';
import { expandResourceAlias, parseObjectKey } from '../../core/data/kubernetes/key-name.ts';
import { readKeysUsingIndex, type IndexOptions } from '../keys/indexed-keys.ts';
import { encodeKeyAsByteString, type KeyReader, type ListedKey } from '../keys/reader.ts';

/** One of the two states: a snapshot, or the running etcd at one revision. */
export type KeySource = Pick<KeyReader, 'keys' | 'withValues'>;

export function snapshotKeySource(database: Database, options: ProgressOptions & IndexOptions): KeySource {
  return {
    keys: (prefixes) => readKeysUsingIndex({ ...options, database, prefixes }),
    async *withValues(listedKeys) {
      // The cast is safe, because the keys come from `keys`.
      for (const record of listedKeys as readonly KeyRecord[]) {
        options.signal?.throwIfAborted();
        yield { ...record, value: await readValue(database, record) };
      }
    },
  };
}

/** `key` has one character per byte. */
export type KeyChange =
  | { readonly kind: 'created' | 'deleted'; readonly key: string }
  | { readonly kind: 'changed'; readonly key: string; readonly oldValue: Buffer; readonly newValue: Buffer };

/** A running etcd is asked for this many values at once. */
const keysPerBatch = 40;

/**
 * Yields what it takes to get from one state to the other, in key order.
 * @param options.shareHistory set if equal revisions are known to mean equal values. Otherwise every value is read,
 * because two clusters, or one before and after a restore, may have different writes at the same revision.
 */
export async function* changedKeys(
  from: KeySource,
  to: KeySource,
  { filter, shareHistory }: { readonly filter: KeyFilter; readonly shareHistory: boolean },
): AsyncGenerator<KeyChange, void, undefined> {
  let batch: KeyPair<ListedKey, ListedKey>[] = [];
  for await (const pair of joinKeys(from.keys(['']), to.keys(['']))) {
    if (!filter.includes(pair.key) || (shareHistory && pair.first?.modRevision === pair.second?.modRevision)) continue;
    if (batch.push(pair) < keysPerBatch) continue;
    yield* await changesIn(batch, from, to);
    batch = [];
  }
  yield* await changesIn(batch, from, to);
}

async function changesIn(
  pairs: readonly KeyPair<ListedKey, ListedKey>[],
  from: KeySource,
  to: KeySource,
): Promise<KeyChange[]> {
  const shared = pairs.flatMap(({ first, second }) => (first && second ? { first, second } : []));
  const readValues = async (source: KeySource, side: 'first' | 'second') =>
    new Map(
      await Array.fromAsync(
        source.withValues(shared.map((pair) => pair[side])),
        ({ key, value }) => [key, value] as const,
      ),
    );
  const [oldValues, newValues] = await Promise.all([readValues(from, 'first'), readValues(to, 'second')]);
  return pairs.flatMap(({ key, first, second }): KeyChange[] => {
    if (first === undefined || second === undefined) return [{ kind: first ? 'deleted' : 'created', key }];
    const [oldValue, newValue] = [oldValues.get(key), newValues.get(key)];
    if (oldValue === undefined || newValue === undefined) throw new Error('a listed key has no value');
    return oldValue.equals(newValue) ? [] : [{ kind: 'changed', key, oldValue, newValue }];
  });
}

interface FilterFlags {
  readonly kind?: readonly string[] | undefined;
  readonly namespace?: string | undefined;
  readonly etcdPrefix: string;
}

/** Selects keys by `--kind` and `--namespace`. A Namespace object counts as part of its namespace. */
export class KeyFilter {
  readonly #flags: FilterFlags;
  readonly #namespace: string | undefined;
  readonly #kinds: readonly { readonly name: string; readonly matches: (resource: string) => boolean }[];
  readonly #seenKinds = new Set<string>();
  #hasSeenNamespace = false;

  constructor(flags: FilterFlags) {
    this.#flags = flags;
    this.#namespace = flags.namespace && encodeKeyAsByteString(flags.namespace);
    this.#kinds = (flags.kind ?? []).map((name) => ({ name, matches: resourceMatcher(name) }));
  }

  includes(key: string): boolean {
    if (this.#kinds.length === 0 && this.#namespace === undefined) return true;
    const parsedKey = parseObjectKey(key, this.#flags.etcdPrefix);
    if (parsedKey === undefined) return false;
    const { resource, namespace, name } = parsedKey;
    const kinds = this.#kinds.filter(({ matches }) => matches(resource));
    const isInNamespace =
      this.#namespace === undefined || this.#namespace === (resource === 'namespaces' ? name : namespace);
    for (const kind of kinds) this.#seenKinds.add(kind.name);
    this.#hasSeenNamespace ||= isInNamespace;
    return isInNamespace && (this.#kinds.length === 0 || kinds.length > 0);
  }

  /**
   * Call after all keys, so that a mistyped filter isn't answered with "no differences".
   * @throws {Failure} `nothing-found`.
   */
  assertMatched(snapshotArguments: readonly string[]): void {
    const unseenKind = this.#kinds.find(({ name }) => !this.#seenKinds.has(name));
    if (unseenKind === undefined && (this.#namespace === undefined || this.#hasSeenNamespace)) return;
    throw new Failure({
      reason: 'nothing-found',
      what: `neither side has any objects ${unseenKind ? `of kind ${unseenKind.name}` : `in namespace ${this.#flags.namespace ?? ''}`}`,
      next: advise`check the spelling; to see what the snapshot has: $ kubectl etcd snapshot objects ${[...snapshotArguments, ...(unseenKind ? [] : ['namespaces'])]}`,
    });
  }
}

/** A custom resource may be named without its group, unless a built-in resource has the same name. */
function resourceMatcher(kind: string): (resource: string) => boolean {
  const names = new Set(expandResourceAlias(kind));
  const isBuiltIn = [...names].some((name) => !name.includes('.') && groupResourceOf(name).group !== undefined);
  return (resource) => names.has(resource) || (!isBuiltIn && names.has(resource.replace(/\..*/s, '')));
}
