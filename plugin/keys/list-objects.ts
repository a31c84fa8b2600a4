import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { wrongUsage, advise, exitCode, Failure, type ExitCode } from '../../core/base/errors/failure.ts';
import {
  resourceKeyPrefixes,
  parseObjectKey,
  expandResourceAlias,
  type ParsedObjectKey,
} from '../../core/data/kubernetes/key-name.ts';
import type { OutputFormat } from '../report/output.ts';
import { streamFormattedRows } from '../report/rows.ts';
import type { Column } from '../report/table.ts';
import type { Terminal } from '../report/terminal.ts';
import { resolveCustomResource } from './custom-resources.ts';
import { formatKey, keyFields, quoteIfNeeded } from './list-keys.ts';
import { encodeKeyAsByteString, decodeKeyAsUtf8, type KeyReader, type ListedKey } from './reader.ts';

interface Row extends ParsedObjectKey {
  /** The whole key, if it isn't text. */
  readonly keyHex?: string;
  readonly revision: number;
  /** The creation time in RFC 3339, or the reason why it is unknown. Absent if values aren't read. */
  readonly created?: string;
}

export interface NamespaceScope {
  readonly namespace?: string | undefined;
  readonly allNamespaces?: boolean;
}

/** The selected namespace, or undefined for all namespaces. As in kubectl, -A overrides -n. */
export function namespaceOf({ namespace, allNamespaces }: NamespaceScope): string | undefined {
  return allNamespaces === true ? undefined : namespace;
}

export interface ListObjectsOptions {
  readonly reader: KeyReader;
  /** The resource to list. If undefined, the number of objects of each resource is listed instead. */
  readonly resource: string | undefined;
  readonly flags: NamespaceScope & { readonly etcdPrefix: string };
  readonly format: OutputFormat;
  /** Whether to show creation times. */
  readonly withTimes: boolean;
  readonly terminal: Terminal;
}

/** `ls` and `snapshot objects`: streams one row per object. */
export async function listObjects(options: ListObjectsOptions): Promise<ExitCode> {
  const { format, terminal, resource } = options;
  const outputChunks =
    resource === undefined
      ? streamFormattedRows(resourceCountRows(options), {
          format,
          terminal,
          columns: () => resourceColumns,
          name: (row) => row.resource,
        })
      : streamFormattedRows(objectRows(resource, options), {
          format,
          terminal,
          columns: columnsFor,
          name: (row) => `${row.resource}/${formatName(row)}`,
        });
  await terminal.printAll(outputChunks);
  return exitCode.done;
}

/** The key prefixes to scan. */
export function keyPrefixesToScan(resource: string | undefined, flags: ListObjectsOptions['flags']): readonly string[] {
  const prefix = flags.etcdPrefix;
  return resource === undefined
    ? [encodeKeyAsByteString(`${prefix}/`)]
    : resourceKeyPrefixes({ alias: resource, namespace: namespaceOf(flags), prefix });
}

async function* objectRows(resource: string, options: ListObjectsOptions): AsyncGenerator<Row, void, undefined> {
  const { reader, withTimes } = options;
  const read = (prefixes: readonly string[]): AsyncIterable<ListedKey & { readonly created?: string }> =>
    withTimes ? reader.keysWithTimes(prefixes) : reader.keys(prefixes);
  for await (const { name: parsedKey, key } of keysOfResource(resource, options, read)) {
    const keyHex = /[^ -~]/.test(key.key) ? keyFields(key).keyHex : undefined;
    yield { ...parsedKey, revision: key.modRevision, ...omitUndefined({ created: key.created, keyHex }) };
  }
}

/** Finds a resource's objects among the keys that `read` returns. @throws {Failure} `nothing-found` if there are none. */
export async function* keysOfResource<Key extends ListedKey>(
  resource: string,
  { reader, flags }: Pick<ListObjectsOptions, 'reader' | 'flags'>,
  read: (prefixes: readonly string[]) => AsyncIterable<Key>,
): AsyncGenerator<{ readonly name: ParsedObjectKey; readonly key: Key }, void, undefined> {
  const [namespace, prefix] = [namespaceOf(flags), flags.etcdPrefix];
  if (resource.includes(',')) {
    throw wrongUsage(
      `${JSON.stringify(resource)} names several resources, but only one is allowed`,
      'run the command once for each',
    );
  }
  const resourceNames = new Set(expandResourceAlias(resource));
  let isFound = false;
  for await (const key of read(keyPrefixesToScan(resource, flags))) {
    const parsedKey = parseObjectKey(decodeKeyAsUtf8(key), prefix);
    if (parsedKey === undefined || !resourceNames.has(parsedKey.resource)) continue;
    if (namespace !== undefined && parsedKey.namespace !== namespace) continue;
    isFound = true;
    yield { name: parsedKey, key };
  }
  if (isFound) return;
  const customResource = await resolveCustomResource(reader, resource, prefix);
  if (customResource !== undefined) return yield* keysOfResource(customResource, { reader, flags }, read);
  throw new Failure({
    reason: 'nothing-found',
    what: `${reader.title} has no ${resource}${namespace === undefined ? '' : ` in namespace ${namespace}`}`,
    next: reader.command('ls', namespace === undefined ? [] : [resource]),
  });
}

interface ResourceCount {
  readonly resource: string;
  readonly objects: number;
}

const resourceColumns: readonly Column<ResourceCount>[] = [
  { header: 'resource', cell: (row) => row.resource },
  { header: 'objects', cell: (row) => String(row.objects) },
];

async function* resourceCountRows({
  reader,
  flags,
}: ListObjectsOptions): AsyncGenerator<ResourceCount, void, undefined> {
  const counts = new Map<string, number>();
  const namespace = namespaceOf(flags);
  for await (const key of reader.keys(keyPrefixesToScan(undefined, flags))) {
    const parsedKey = parseObjectKey(decodeKeyAsUtf8(key), flags.etcdPrefix);
    if (parsedKey === undefined || (namespace !== undefined && parsedKey.namespace !== namespace)) continue;
    counts.set(parsedKey.resource, (counts.get(parsedKey.resource) ?? 0) + 1);
  }
  if (counts.size === 0 && namespace !== undefined) {
    throw new Failure({
      reason: 'nothing-found',
      what: `${reader.title} has no objects in namespace ${namespace}`,
      next: reader.command('ls', ['namespaces']),
    });
  }
  if (counts.size === 0) {
    throw new Failure({
      reason: 'nothing-found',
      what: `${reader.title} has no Kubernetes objects under ${flags.etcdPrefix}/`,
      next: advise`$ ${reader.command('keys', [])}; if your API servers use another prefix, add --etcd-prefix`,
    });
  }
  // Sort by resource name. In key order, custom resources would be sorted by their API group instead.
  for (const [resource, objectCount] of [...counts].sort(([a], [b]) => (a < b ? -1 : 1))) {
    yield { resource, objects: objectCount };
  }
}

/** The name of a binary key can't be printed, so the whole key stands in for it. */
function formatName({ name, keyHex }: Row): string {
  return keyHex === undefined ? quoteIfNeeded(name) : formatKey({ key: Buffer.from(keyHex, 'hex').toString('latin1') });
}

function columnsFor(rows: readonly Row[]): Column<Row>[] {
  return [
    ...(rows.some(({ namespace }) => namespace !== undefined)
      ? [{ header: 'namespace', cell: (row: Row) => quoteIfNeeded(row.namespace ?? '') }]
      : []),
    { header: 'name', cell: formatName },
    { header: 'revision', cell: (row) => String(row.revision) },
    ...(rows.some(({ created }) => created !== undefined)
      ? [{ header: 'created', cell: (row: Row) => row.created ?? '' }]
      : []),
  ];
}
