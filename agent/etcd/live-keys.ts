import { defined } from '../../core/defined.ts';
import { Failure } from '../../core/failure.ts';
import { KeyRecordWriter } from '../../core/protocol/key-records.ts';
import type { KeysSource } from '../../core/protocol/messages.ts';
import type { KeysQuery } from '../../core/protocol/paths.ts';
import { openDatabase } from '../../core/snapshot/file/open-database.ts';
import { keyValueOf } from '../../core/snapshot/keys/key-value-stream.ts';
import { readKeys, readKeyValue } from '../../core/snapshot/keys/keyspace.ts';
import { GrpcError, grpcStatus } from '../grpc/session.ts';
import { HeldDatabase } from './held-database.ts';
import { MemberClient, type KeyRange, type MemberEndpoint } from './member-client.ts';
import type { KeyPageReply } from './messages.ts';
import { nextRange, rangeOf, type ListedPage } from './next-range.ts';
import { silentMember } from './silent-member.ts';

const confirmWithinMs = 2_000;
const pageWithinMs = 10_000;
/** etcd reads the values of a page into its memory, even where it leaves them out. */
const keysPerPage = 1_000;
const valuesPerPage = 50;
/** What a page with values is to have. */
const pageBytes = 1024 * 1024;
/** Of more keys the member's file is read: there, nobody counts them with each page. */
const mostByPages = 20_000;
const pieceBytes = 64 * 1024;

export interface OpenKeys {
  readonly source: KeysSource;
  /** As core/protocol/key-records.ts writes them; each piece holds until the next is asked for. */
  readonly records: AsyncIterable<Buffer>;
}

export interface WantedKeys extends KeysQuery {
  /** Changes a KeyValue on its way. */
  readonly change?: (keyValue: Buffer) => Buffer;
}

/**
 * Lists keys of this node's member, ascending, all as of one revision: that of the first page, unless another is wanted. Where there are many they are
 * read from the member's own file, while etcd holds it still; else page by page, each when the one before has gone out.
 *
 * Right before, a linearizable read makes the member apply everything acknowledged so far. Where that fails (no quorum, a learner) the keys are
 * those that this member had applied, and `source` says why.
 * @throws {Failure} `etcd-silent`, `keys-refused`; from `records` also `keys-compacted`: what was listed then is of no use, since what
 * comes behind it can only be had as of another revision.
 */
export async function openLiveKeys(
  own: MemberEndpoint,
  { node, wanted = { prefixes: [''] }, signal }: { node: string; wanted?: WantedKeys; signal: AbortSignal },
): Promise<OpenKeys> {
  signal.throwIfAborted();
  const client = new MemberClient(own);
  // Whoever asked may be gone before the first record is asked for.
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
        ...defined({ members: listed?.members.filter(({ learner }) => !learner).length }),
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
  readonly #client: MemberClient;
  readonly #wanted: WantedKeys;
  readonly #signal: AbortSignal;
  readonly #writer = new KeyRecordWriter();
  #revision: number;
  #limit: number;
  /** What `begin` has read already. */
  #first: KeyPageReply | undefined;

  constructor(of: {
    readonly own: MemberEndpoint;
    readonly client: MemberClient;
    readonly wanted: WantedKeys;
    readonly signal: AbortSignal;
  }) {
    this.#own = of.own;
    this.#client = of.client;
    this.#wanted = of.wanted;
    this.#signal = of.signal;
    this.#revision = of.wanted.revision ?? 0;
    this.#limit = of.wanted.values === true ? valuesPerPage : keysPerPage;
  }

  /** The names, or beginnings of names, in the order of the keys. */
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

  /** Reads the first page: all others are of its revision. */
  async begin(): Promise<KeyPageReply> {
    const [part = { name: '', isPrefix: false }] = this.#parts;
    const first = await this.#page(rangeOf(part.name, part.isPrefix));
    if (this.#revision === 0) this.#revision = first.header.revision;
    return (this.#first = first);
  }

  async *records(): AsyncGenerator<Buffer, void, undefined> {
    for (const { name, isPrefix } of this.#parts) {
      const whole = rangeOf(name, isPrefix);
      let page = this.#first ?? (await this.#page(whole));
      this.#first = undefined;
      if (page.more && page.count > mostByPages && (yield* this.#fromFile(name))) continue;
      for (let range: KeyRange | undefined = whole; range !== undefined;) {
        const keys = page.kvs.map((keyValue) => this.#add(keyValue));
        yield this.#writer.take();
        this.#signal.throwIfAborted();
        range = nextRange(range, listedPage(page, keys), whole.end);
        if (range !== undefined) page = await this.#page(range);
      }
    }
  }

  /** @returns whether the file could be had. */
  async *#fromFile(prefix: string): AsyncGenerator<Buffer, boolean, undefined> {
    const [signal, revision, writer] = [this.#signal, this.#revision, this.#writer];
    await using held = await HeldDatabase.of(this.#own, signal);
    if (held === undefined) return false;
    const source = held.source();
    const database = await openDatabase(source);
    for await (const record of readKeys({ database, prefixes: [prefix], revision, signal })) {
      if (this.#wanted.values === true) this.#add(await readKeyValue(database, record));
      else writer.add(record);
      if (writer.filledBytes >= pieceBytes) yield writer.take();
    }
    await source.assertUnchanged();
    yield writer.take();
    return true;
  }

  /** @returns the key. */
  #add(keyValue: Buffer): string {
    const found = keyValueOf(keyValue);
    if (found === undefined) throw new Error('etcd sent a key that is not a KeyValue');
    if (this.#wanted.values === true) this.#writer.addWhole(this.#wanted.change?.(keyValue) ?? keyValue);
    else this.#writer.add(found);
    return found.key;
  }

  async #page(range: KeyRange): Promise<KeyPageReply> {
    const { values = false } = this.#wanted;
    for (;;)
      try {
        const asked = { ...range, revision: this.#revision, limit: this.#limit, values };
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

function listedPage({ more, count }: KeyPageReply, keys: readonly string[]): ListedPage | undefined {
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

/** @param revision that was asked for. */
function whyUnlisted(thrown: unknown, node: string, revision?: number): unknown {
  if (!(thrown instanceof GrpcError)) return thrown;
  switch (thrown.code) {
    case grpcStatus.unavailable:
    case grpcStatus.deadlineExceeded:
      return silentMember(thrown, node);
    case grpcStatus.outOfRange:
      if (revision !== undefined)
        return new Failure({
          reason: 'revision-compacted',
          what: `etcd does not have revision ${revision}`,
          node,
          why: thrown.message,
          cause: thrown,
          next: 'a snapshot may have it: kubectl etcd snapshot list',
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
        next: `kubectl etcd logs ${node}`,
        cause: thrown,
      });
  }
}
