import { decodeLiveKeyValue, type LiveKeyValue } from '../../core/database/key-value-stream.ts';
import { openDatabase } from '../../core/database/open-database.ts';
import { omitUndefined } from '../../core/defined.ts';
import { advise, Failure } from '../../core/failure.ts';
import { readKeyBatches, readKeyValue } from '../../core/keyspace/keyspace.ts';
import { encodeCreationTimeStub } from '../../core/kubernetes/created-seconds.ts';
import { KeyRecordWriter } from '../../core/protocol/key-records.ts';
import type { KeyListingSource } from '../../core/protocol/messages.ts';
import type { KeysQuery } from '../../core/protocol/paths.ts';
import { GrpcError, grpcStatus } from '../grpc/session.ts';
import { PinnedDatabaseReader } from './held-database.ts';
import { MemberClient, type KeyRange, type MemberEndpoint } from './member-client.ts';
import type { KeyPageReply } from './messages.ts';
import { nextPageKeyRange, rangeForKeyOrPrefix, type KeyPageSummary } from './next-range.ts';
import { memberNotRespondingFailure } from './silent-member.ts';

const confirmWithinMs = 2_000;
const pageWithinMs = 10_000;
/** Limit on keys per page. etcd loads a page's values into memory even for a keys-only request. */
const keysPerPage = 1_000;
const valuesPerPage = 50;
/** Target size of a page with values. */
const pageBytes = 1024 * 1024;
/** Above this many keys, read the member's file instead, because etcd recounts the remaining keys for every page. */
const mostByPages = 20_000;
const pieceBytes = 64 * 1024;

export interface LiveKeyStream {
  readonly source: KeyListingSource;
  /** Encoded by core/protocol/key-records.ts. Each piece is valid until the next is requested. */
  readonly records: AsyncIterable<Buffer>;
}

export interface KeySelection extends KeysQuery {
  /** Transforms each KeyValue before it is sent. */
  readonly change?: (keyValue: Buffer) => Buffer;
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
  own: MemberEndpoint,
  { node, wanted = { prefixes: [''] }, signal }: { node: string; wanted?: KeySelection; signal: AbortSignal },
): Promise<LiveKeyStream> {
  signal.throwIfAborted();
  const client = new MemberClient(own);
  // The caller may disconnect before it reads the first record.
  signal.addEventListener('abort', () => client[Symbol.dispose](), { once: true });
  try {
    const [read, listed] = await Promise.all([
      client.confirmRead(confirmWithinMs),
      client.membersNow(confirmWithinMs).catch(() => undefined),
    ]);
    const listing = new Listing({ own, client, wanted, signal });
    const { clusterId: etcdClusterId, memberId, revision } = (await listing.begin()).header;
    return {
      source: {
        node,
        etcdClusterId,
        memberId,
        revision: wanted.revision ?? revision,
        ...('revision' in read ? {} : { unconfirmed: read.unconfirmed }),
        ...omitUndefined({ members: listed?.members.filter(({ learner }) => !learner).length }),
      },
      records: recordsOf(listing, client, { node, signal }),
    };
  } catch (thrown) {
    client[Symbol.dispose]();
    throw signal.aborted ? signal.reason : whyUnlisted(thrown, node, wanted.revision);
  }
}

async function* recordsOf(
  listing: Listing,
  client: MemberClient,
  { node, signal }: { readonly node: string; readonly signal: AbortSignal },
): AsyncGenerator<Buffer, void, undefined> {
  try {
    yield* listing.records();
  } catch (thrown) {
    throw signal.aborted ? signal.reason : whyUnlisted(thrown, node);
  } finally {
    client[Symbol.dispose]();
  }
}

class Listing {
  readonly #own: MemberEndpoint;
  readonly #pages: PageReader;
  readonly #wanted: KeySelection;
  readonly #signal: AbortSignal;
  readonly #writer = new KeyRecordWriter();
  #revision: number;
  /** The page that `begin` fetched. */
  #first: KeyPageReply | undefined;

  constructor(of: {
    readonly own: MemberEndpoint;
    readonly client: MemberClient;
    readonly wanted: KeySelection;
    readonly signal: AbortSignal;
  }) {
    this.#own = of.own;
    this.#pages = new PageReader(of.client, of.wanted.values === true);
    this.#wanted = of.wanted;
    this.#signal = of.signal;
    this.#revision = of.wanted.revision ?? 0;
  }

  /** The requested keys and prefixes, sorted and without overlaps. */
  get #parts(): { readonly name: string; readonly isPrefix: boolean }[] {
    const { prefixes = [], keys = [] } = this.#wanted;
    const begins = prefixes.filter((one) => !prefixes.some((other) => other !== one && one.startsWith(other)));
    return [
      ...[...new Set(begins)].map((name) => ({ name, isPrefix: true })),
      ...[...new Set(keys)]
        .filter((key) => !begins.some((prefix) => key.startsWith(prefix)))
        .map((name) => ({ name, isPrefix: false })),
    ].sort((one, other) => (one.name < other.name ? -1 : 1));
  }

  /** Reads the first page, which fixes the revision for the rest. */
  async begin(): Promise<KeyPageReply> {
    const [part = { name: '', isPrefix: false }] = this.#parts;
    const first = await this.#page(rangeForKeyOrPrefix(part.name, part.isPrefix));
    if (this.#revision === 0) this.#revision = first.header.revision;
    return (this.#first = first);
  }

  async *records(): AsyncGenerator<Buffer, void, undefined> {
    for (const { name, isPrefix } of this.#parts) {
      const whole = rangeForKeyOrPrefix(name, isPrefix);
      let page = this.#first ?? (await this.#page(whole));
      this.#first = undefined;
      let isLarge = page.more && page.count > mostByPages;
      for (let range: KeyRange | undefined = whole; range !== undefined; isLarge = false) {
        const keys = page.kvs.map((keyValue) => this.#add(keyValue));
        // Send the first page before scanning the file: a caller may only want to know whether there are any keys.
        yield this.#writer.take();
        this.#signal.throwIfAborted();
        if (isLarge && (yield* this.#fromFile(name, keys.at(-1) ?? ''))) break;
        range = nextPageKeyRange(range, listedPage(page, keys), whole.end);
        if (range !== undefined) page = await this.#page(range);
      }
    }
  }

  /** Lists the keys after `lastSent`. @returns false if the file can't be used. */
  async *#fromFile(prefix: string, lastSent: string): AsyncGenerator<Buffer, boolean, undefined> {
    const [signal, revision, writer] = [this.#signal, this.#revision, this.#writer];
    await using held = await PinnedDatabaseReader.of(this.#own, signal);
    if (held === undefined) return false;
    const { values, timesOnly } = this.#wanted;
    const source = held.source();
    const database = await openDatabase(source);
    for await (const records of readKeyBatches({ database, prefixes: [prefix], revision, signal }))
      for (const record of records) {
        const { key, createdSeconds } = record;
        if (key <= lastSent) continue;
        if (values !== true) writer.add(record);
        else if (timesOnly === true && createdSeconds !== undefined)
          writer.addWithValue(record, encodeCreationTimeStub(createdSeconds));
        else this.#add(await readKeyValue(database, record));
        if (writer.filledBytes >= pieceBytes) yield writer.take();
      }
    await source.assertUnchanged();
    yield writer.take();
    return true;
  }

  /** @returns the key. */
  #add(keyValue: Buffer): string {
    const found = decodeLiveKeyValue(keyValue);
    if (found === undefined) throw new Error('etcd sent a key that is not a KeyValue');
    if (this.#wanted.values === true) this.#writer.addWhole(this.#wanted.change?.(keyValue) ?? keyValue);
    else this.#writer.add(found);
    return found.key;
  }

  async #page(range: KeyRange): Promise<KeyPageReply> {
    return await this.#pages.read(range, this.#revision);
  }
}

/**
 * Reads the keys of a range with their values, each page at the newest revision. Holds nothing in etcd between pages, so
 * the caller may stop at any key and continue later.
 * @throws {Failure} `etcd-silent`, `keys-refused`.
 */
export async function* readCurrentPages(
  client: MemberClient,
  whole: KeyRange,
  node: string,
): AsyncGenerator<LiveKeyValue[], void, undefined> {
  const pages = new PageReader(client, true);
  for (let range: KeyRange | undefined = whole; range !== undefined;) {
    const page = await pages.read(range, 0).catch((thrown: unknown) => {
      throw whyUnlisted(thrown, node);
    });
    const found = page.kvs.flatMap((each) => decodeLiveKeyValue(each) ?? []);
    if (found.length > 0) yield found;
    range = nextPageKeyRange(
      range,
      listedPage(
        page,
        found.map(({ key }) => key),
      ),
      whole.end,
    );
    if (range !== undefined && range.end.compare(whole.end) > 0) range = { from: range.from, end: whole.end };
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
    this.#limit = withValues ? valuesPerPage : keysPerPage;
  }

  async read(range: KeyRange, revision: number): Promise<KeyPageReply> {
    const values = this.#withValues;
    for (;;)
      try {
        const asked = { ...range, revision, limit: this.#limit, values };
        const page = await this.#client.keys(asked, pageWithinMs);
        if (values && page.kvs.length > 0) {
          const keyBytes = page.kvs.reduce((sum, { length }) => sum + length, 0) / page.kvs.length;
          this.#limit = Math.min(keysPerPage, Math.ceil(pageBytes / keyBytes));
        }
        return page;
      } catch (thrown) {
        const isTooLarge = thrown instanceof GrpcError && thrown.code === grpcStatus.resourceExhausted;
        if (!isTooLarge || this.#limit === 1) throw thrown;
        this.#limit = Math.ceil(this.#limit / 8);
      }
  }
}

function listedPage({ more, count }: KeyPageReply, keys: readonly string[]): KeyPageSummary | undefined {
  const [first, last] = [keys[0], keys.at(-1)];
  if (first !== undefined && last !== undefined)
    return {
      first: Buffer.from(first, 'latin1'),
      last: Buffer.from(last, 'latin1'),
      left: more ? Math.max(1, count - keys.length) : 0,
    };
  if (more) throw new Error('etcd reports more keys, but sends none');
  return undefined;
}

/** @param revision the requested revision, if any. */
function whyUnlisted(thrown: unknown, node: string, revision?: number): unknown {
  if (!(thrown instanceof GrpcError)) return thrown;
  switch (thrown.code) {
    case grpcStatus.unavailable:
    case grpcStatus.deadlineExceeded:
      return memberNotRespondingFailure(thrown, node);
    case grpcStatus.outOfRange:
      if (revision !== undefined)
        return new Failure({
          reason: 'revision-compacted',
          what: `etcd does not have revision ${revision}`,
          node,
          why: thrown.message,
          cause: thrown,
          next: advise`a snapshot may have it: $ kubectl etcd snapshot list`,
        });
      return new Failure({
        reason: 'keys-compacted',
        what: 'etcd was compacted while listing its keys',
        node,
        why: thrown.message,
        next: 'run the command again',
        cause: thrown,
      });
    default:
      return new Failure({
        reason: 'keys-refused',
        what: 'etcd cannot list its keys',
        node,
        why: thrown.message,
        next: advise`$ kubectl etcd logs ${node}`,
        cause: thrown,
      });
  }
}
