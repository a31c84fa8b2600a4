import { decodeLiveKeyValue, type LiveKeyValue } from '../../data/database/key-value-stream.ts';
import { openDatabase } from '../../data/database/open-database.ts';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { advise, Failure } from '../../base/errors/failure.ts';
import { readKeyBatches, readKeyValue } from '../../data/keyspace/keyspace.ts';
import { encodeCreationTimeStub } from '../../data/kubernetes/created-seconds.ts';
import { KeyRecordWriter } from '../../base/protocol/key-records.ts';
import type { KeyListingSource } from '../../base/protocol/messages.ts';
import type { KeysQuery } from '../../base/protocol/paths.ts';
import { GrpcError, grpcStatus } from '../grpc/session.ts';
import { PinnedDatabaseReader } from './pinned-database.ts';
import { isReadConfirmedByQuorum, MemberClient, type KeyRange, type MemberEndpoint } from './member-client.ts';
import type { KeyPageReply } from './messages.ts';
import { nextPageKeyRange, rangeForKeyOrPrefix, type KeyPageSummary } from './next-range.ts';
import { memberNotRespondingFailure } from './silent-member.ts';

const confirmTimeoutMs = 2_000;
const pageTimeoutMs = 10_000;
/** Limit on keys per page. etcd loads a page's values into memory even for a keys-only request. */
const maxKeysPerPage = 1_000;
const initialValuesPerPage = 50;
/** Target size of a page with values. */
const targetPageBytes = 1024 * 1024;
/** Above this many keys, read the member's file instead, because etcd recounts the remaining keys for every page. */
const maxPagedKeys = 20_000;
const pieceBytes = 64 * 1024;

export interface LiveKeyStream {
  readonly source: KeyListingSource;
  /** Encoded by core/base/protocol/key-records.ts. Each piece is valid until the next is requested. */
  readonly records: AsyncIterable<Buffer>;
}

export interface KeySelection extends KeysQuery {
  /** Transforms each KeyValue before it is sent. */
  readonly transform?: (keyValue: Buffer) => Buffer;
}

/**
 * Lists the keys of this node's member in ascending order, all at one revision: the requested one, or else that of the
 * first page. Large ranges are read from the member's file while etcd holds a transaction open. Others are fetched page
 * by page, as they are consumed.
 *
 * A linearizable read first makes the member apply all acknowledged writes. If that fails (no quorum, or a learner),
 * the listing shows what this member has applied, and `source` says why.
 * @throws {Failure} `etcd-silent`, `keys-refused`. `records` may also throw `keys-compacted`, which invalidates the
 * partial listing, since the rest is available only at another revision.
 */
export async function openLiveKeyStream(
  endpoint: MemberEndpoint,
  { node, selection = { prefixes: [''] }, signal }: { node: string; selection?: KeySelection; signal: AbortSignal },
): Promise<LiveKeyStream> {
  signal.throwIfAborted();
  const client = new MemberClient(endpoint);
  // Close the client on abort. The caller may disconnect before reading the first record, and then the generator's
  // cleanup never runs.
  signal.addEventListener('abort', () => client[Symbol.dispose](), { once: true });
  try {
    const [readCheck, memberList] = await Promise.all([
      client.confirmRead(confirmTimeoutMs),
      client.confirmedMembers(confirmTimeoutMs).catch(() => undefined),
    ]);
    const listing = new KeyListing({ endpoint, client, selection, signal });
    const { clusterId: etcdClusterId, memberId, revision } = (await listing.begin()).header;
    return {
      source: {
        node,
        etcdClusterId,
        memberId,
        revision: selection.revision ?? revision,
        ...(isReadConfirmedByQuorum(readCheck) ? {} : { unconfirmed: readCheck.unconfirmed }),
        ...omitUndefined({ members: memberList?.members.filter(({ learner }) => !learner).length }),
      },
      records: streamRecordsThenClose(listing, client, { node, signal }),
    };
  } catch (error) {
    client[Symbol.dispose]();
    throw signal.aborted ? signal.reason : toListingFailure(error, node, selection.revision);
  }
}

async function* streamRecordsThenClose(
  listing: KeyListing,
  client: MemberClient,
  { node, signal }: { readonly node: string; readonly signal: AbortSignal },
): AsyncGenerator<Buffer, void, undefined> {
  try {
    yield* listing.records();
  } catch (error) {
    throw signal.aborted ? signal.reason : toListingFailure(error, node);
  } finally {
    client[Symbol.dispose]();
  }
}

class KeyListing {
  readonly #endpoint: MemberEndpoint;
  readonly #pageReader: PageReader;
  readonly #selection: KeySelection;
  readonly #signal: AbortSignal;
  readonly #writer = new KeyRecordWriter();
  #revision: number;
  /** The page that `begin` fetched. */
  #firstPage: KeyPageReply | undefined;

  constructor(options: {
    readonly endpoint: MemberEndpoint;
    readonly client: MemberClient;
    readonly selection: KeySelection;
    readonly signal: AbortSignal;
  }) {
    this.#endpoint = options.endpoint;
    this.#pageReader = new PageReader(options.client, options.selection.values === true);
    this.#selection = options.selection;
    this.#signal = options.signal;
    this.#revision = options.selection.revision ?? 0;
  }

  /** The requested keys and prefixes, sorted and without overlaps. */
  get #selectors(): { readonly name: string; readonly isPrefix: boolean }[] {
    const { prefixes = [], keys = [] } = this.#selection;
    const outerPrefixes = prefixes.filter(
      (prefix) => !prefixes.some((other) => other !== prefix && prefix.startsWith(other)),
    );
    return [
      ...[...new Set(outerPrefixes)].map((name) => ({ name, isPrefix: true })),
      ...[...new Set(keys)]
        .filter((key) => !outerPrefixes.some((prefix) => key.startsWith(prefix)))
        .map((name) => ({ name, isPrefix: false })),
    ].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** Reads the first page, which fixes the revision for the rest. */
  async begin(): Promise<KeyPageReply> {
    const [selector = { name: '', isPrefix: false }] = this.#selectors;
    const firstPage = await this.#readPage(rangeForKeyOrPrefix(selector.name, selector.isPrefix));
    if (this.#revision === 0) this.#revision = firstPage.header.revision;
    return (this.#firstPage = firstPage);
  }

  async *records(): AsyncGenerator<Buffer, void, undefined> {
    for (const { name, isPrefix } of this.#selectors) {
      const fullRange = rangeForKeyOrPrefix(name, isPrefix);
      let page = this.#firstPage ?? (await this.#readPage(fullRange));
      this.#firstPage = undefined;
      let isLarge = page.more && page.count > maxPagedKeys;
      for (let range: KeyRange | undefined = fullRange; range !== undefined; isLarge = false) {
        const keys = page.kvs.map((keyValue) => this.#writeKeyValue(keyValue));
        // Send the first page before scanning the file: a caller may only want to know whether there are any keys.
        yield this.#writer.take();
        this.#signal.throwIfAborted();
        if (isLarge && (yield* this.#listFromFile(name, keys.at(-1) ?? ''))) break;
        range = nextPageKeyRange(range, summarizePage(page, keys), fullRange.end);
        if (range !== undefined) page = await this.#readPage(range);
      }
    }
  }

  /** Lists the keys after `lastSentKey`. @returns false if the file can't be used. */
  async *#listFromFile(prefix: string, lastSentKey: string): AsyncGenerator<Buffer, boolean, undefined> {
    const [signal, revision, writer] = [this.#signal, this.#revision, this.#writer];
    await using reader = await PinnedDatabaseReader.forMember(this.#endpoint, signal);
    if (reader === undefined) return false;
    const { values: withValues, timesOnly } = this.#selection;
    const source = reader.source();
    const database = await openDatabase(source);
    for await (const records of readKeyBatches({ database, prefixes: [prefix], revision, signal })) {
      for (const record of records) {
        const { key, createdSeconds } = record;
        if (key <= lastSentKey) continue;
        if (withValues !== true) writer.add(record);
        else if (timesOnly === true && createdSeconds !== undefined) {
          writer.addWithValue(record, encodeCreationTimeStub(createdSeconds));
        } else this.#writeKeyValue(await readKeyValue(database, record));
        if (writer.filledBytes >= pieceBytes) yield writer.take();
      }
    }
    await source.assertUnchanged();
    yield writer.take();
    return true;
  }

  /**
   * Adds an encoded KeyValue to the output.
   * @returns its key.
   */
  #writeKeyValue(keyValue: Buffer): string {
    const decoded = decodeLiveKeyValue(keyValue);
    if (decoded === undefined) throw new Error('etcd sent a key that is not a KeyValue');
    if (this.#selection.values === true) this.#writer.addKeyValue(this.#selection.transform?.(keyValue) ?? keyValue);
    else this.#writer.add(decoded);
    return decoded.key;
  }

  async #readPage(range: KeyRange): Promise<KeyPageReply> {
    return await this.#pageReader.read(range, this.#revision);
  }
}

/**
 * Reads the keys of a range with their values, each page at the newest revision. Holds nothing in etcd between pages, so
 * the caller may stop at any key and continue later.
 * @throws {Failure} `etcd-silent`, `keys-refused`.
 */
export async function* readCurrentPages(
  client: MemberClient,
  fullRange: KeyRange,
  node: string,
): AsyncGenerator<LiveKeyValue[], void, undefined> {
  const pageReader = new PageReader(client, true);
  for (let range: KeyRange | undefined = fullRange; range !== undefined;) {
    const page = await pageReader.read(range, 0).catch((error: unknown) => {
      throw toListingFailure(error, node);
    });
    const keyValues = page.kvs.flatMap((kv) => decodeLiveKeyValue(kv) ?? []);
    if (keyValues.length > 0) yield keyValues;
    range = nextPageKeyRange(
      range,
      summarizePage(
        page,
        keyValues.map(({ key }) => key),
      ),
      fullRange.end,
    );
  }
}

/** Adapts the number of keys per page to the size of their values. */
class PageReader {
  readonly #client: MemberClient;
  readonly #withValues: boolean;
  #limit: number;

  constructor(client: MemberClient, withValues: boolean) {
    this.#client = client;
    this.#withValues = withValues;
    this.#limit = withValues ? initialValuesPerPage : maxKeysPerPage;
  }

  async read(range: KeyRange, revision: number): Promise<KeyPageReply> {
    const withValues = this.#withValues;
    for (;;) {
      try {
        const request = { ...range, revision, limit: this.#limit, values: withValues };
        const page = await this.#client.keys(request, pageTimeoutMs);
        if (withValues && page.kvs.length > 0) {
          const averageEntryBytes = page.kvs.reduce((sum, { length }) => sum + length, 0) / page.kvs.length;
          this.#limit = Math.min(maxKeysPerPage, Math.ceil(targetPageBytes / averageEntryBytes));
        }
        return page;
      } catch (error) {
        const isTooLarge = error instanceof GrpcError && error.code === grpcStatus.resourceExhausted;
        if (!isTooLarge || this.#limit === 1) throw error;
        this.#limit = Math.ceil(this.#limit / 8);
      }
    }
  }
}

function summarizePage({ more, count }: KeyPageReply, keys: readonly string[]): KeyPageSummary | undefined {
  const [first, last] = [keys[0], keys.at(-1)];
  if (first !== undefined && last !== undefined) {
    return {
      first: Buffer.from(first, 'latin1'),
      last: Buffer.from(last, 'latin1'),
      remainingKeys: more ? Math.max(1, count - keys.length) : 0,
    };
  }
  if (more) throw new Error('etcd reports more keys, but sends none');
  return undefined;
}

/** @param revision the requested revision, if any. */
function toListingFailure(error: unknown, node: string, revision?: number): unknown {
  if (!(error instanceof GrpcError)) return error;
  switch (error.code) {
    case grpcStatus.unavailable:
    case grpcStatus.deadlineExceeded:
      return memberNotRespondingFailure(error, node);
    case grpcStatus.outOfRange:
      if (revision !== undefined) {
        return new Failure({
          reason: 'revision-compacted',
          what: `etcd does not have revision ${revision}`,
          node,
          why: error.message,
          cause: error,
          next: advise`a snapshot may have it: $ kubectl etcd snapshot list`,
        });
      }
      return new Failure({
        reason: 'keys-compacted',
        what: 'etcd was compacted while listing its keys',
        node,
        why: error.message,
        next: 'run the command again',
        cause: error,
      });
    default:
      return new Failure({
        reason: 'keys-refused',
        what: 'etcd cannot list its keys',
        node,
        why: error.message,
        next: advise`$ kubectl etcd logs ${node}`,
        cause: error,
      });
  }
}
