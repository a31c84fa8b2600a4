/** Searches the running etcd, the members' logs and the backups for changes, newest first. */
import { appendFileSync, closeSync, openSync, readSync } from 'node:fs';
import { readChangesFromIndex } from '../../../core/backups/backup-index.ts';
import { keyApi } from '../../../core/api/routes/keys.ts';
import type { Message } from '../../../core/base/errors/advice.ts';
import { advise, Failure, catchFailure, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { truncatedResponseFailure, parseJsonLines } from '../../../core/base/protocol/json-lines.ts';
import type { EncodedBackupFile } from '../../../core/backups/seal/open-appendix.ts';
import { FieldDecrypter } from '../../../core/backups/seal/sealed-field.ts';
import type { DecryptionKeys } from '../../../core/backups/seal/unseal.ts';
import {
  type ChangesQuery,
  type HistoryItem,
  type KeyPattern,
  type RevisionTime,
  decodeHistoryItem,
} from '../../../core/data/snapshot/history/changes.ts';
import { incrementalRevisionSpan, openDatabaseChanges } from '../../../core/data/snapshot/history/database-changes.ts';
import { mayContainChanges, selectChanges } from '../../../core/data/snapshot/history/select.ts';
import { KeyIndex } from '../../../core/data/snapshot/increment/key-index.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { openDecodedChainFile } from '../../../core/backups/unpack/join-links.ts';
import { openMemberSession } from '../../cluster/choose-member.ts';
import type { AgentSession } from '../../connect/agent/agent-session.ts';
import { isForbidden } from '../../connect/agent/ask-agents.ts';
import { nodesWithAgent, connectDirectlyIfAuthorized, openSession } from '../../connect/agent/connection.ts';
import type { CommandInput } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import type { SnapshotFlags } from '../../snapshot-source/flags.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import { belongsToCluster, isFromCopy } from '../../stores/catalog/latest.ts';
import { tryGetClusterHistory, readCatalog } from '../../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker, enforceSignatureVerdict } from '../../stores/catalog/trust.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import type { StoreConnection, StoreReader } from '../../stores/store-connection.ts';
import { findStore, toResolvedStore, connectToStore } from '../../stores/store-connections.ts';
import {
  isHistorySufficient,
  gaplessHistoryStartRevision,
  type MissingHistory,
  nextBackupsToSearch,
} from './missing-history.ts';
import { RemoteBackupSearch } from './node-search.ts';
import { KeyHistoryTimeline, type HistorySource, type KeyVersion } from './timeline.ts';

export type SearchFlags = SnapshotFlags & {
  readonly log: boolean;
  readonly backups: boolean;
  readonly etcdPrefix: string;
  /** The node whose member is searched. */
  readonly from?: string;
};

export interface HistoryQuery {
  readonly patterns: readonly KeyPattern[];
  readonly sinceMs: number;
  readonly findMissingHistory: (timeline: KeyHistoryTimeline) => MissingHistory;
  /**
   * Set if the caller lists all changes since `sinceMs`. Older deletions are then ignored. A listing needs the
   * increments anyway, so we read them before the write-ahead logs, which are slow and often add nothing.
   */
  readonly isListing?: boolean;
}

/**
 * The results of a history search. Values are kept in a private file until disposal, since a namespace's history may
 * not fit in memory.
 */
export class HistorySearch implements AsyncDisposable {
  readonly timeline = new KeyHistoryTimeline();
  /** The sources that could not be read, and why. */
  readonly skipped: string[] = [];
  /** The agent of the member that was asked first. */
  readonly session: AgentSession;
  readonly #valuesFd: number;
  readonly #resources: AsyncDisposableStack;
  #sizeBytes = 0;

  /**
   * @throws {Failure} if the running etcd cannot be read. Other sources are skipped, which is a doubt if history is
   * missing.
   */
  static async run(historyQuery: HistoryQuery, input: CommandInput<SearchFlags>): Promise<HistorySearch> {
    const { flags, context } = input;
    const { signal, terminal } = context;
    using progress = new Progress(terminal, 'searching etcd');
    await using resources = new AsyncDisposableStack();
    const connection = connectDirectlyIfAuthorized(await input.open());
    const session = resources.use(await openMemberSession(connection, flags.from, signal));
    const tempDirectory = resources.use(await PrivateTempDirectory.create(0));
    const valuesFd = resources.adopt(openSync(tempDirectory.file('values'), 'wx+', 0o600), closeSync);
    const query = { patterns: [...historyQuery.patterns], etcdPrefix: flags.etcdPrefix };
    const search = new HistorySearch(session, valuesFd, resources.move());
    await using cleanupOnFailure = new AsyncDisposableStack();
    cleanupOnFailure.use(search);
    const { timeline } = search;
    const warningCounts = new Map<string, number>();
    const skipNotices: Message[] = [];
    const skipSource = (what: string, error: unknown) => {
      signal.throwIfAborted();
      if (!(error instanceof Failure)) throw error;
      search.skipped.push(`${what}: ${formatFailureSummary(error)}`);
      const adviceSuffix = isForbidden(error) || error.advice === undefined ? '' : advise`\n  ${error.advice}`;
      // Limit repeated warnings. Otherwise one wrong key would print a warning for every increment of the day.
      const count = (warningCounts.get(error.reason) ?? 0) + 1;
      warningCounts.set(error.reason, count);
      if (count <= 3) skipNotices.push(advise`skipping ${search.skipped.at(-1) ?? ''}${adviceSuffix}`);
      if (count === 4) skipNotices.push('skipping more for the same reason; history -o json lists all of them');
    };
    await search.#add('etcd', session.node, streamChanges(session, { ...query, source: 'database' }, signal));
    const newestRevision = timeline.sources[0]?.span.to ?? 0;
    timeline.ticks.push({ revision: newestRevision + 0.5, timeMs: Date.now() });
    const isSearchComplete = () =>
      historyQuery.findMissingHistory(timeline) === 'nothing' || timeline.sources[0]?.span.from === 0;
    await using storeResources = new AsyncDisposableStack();
    const addSource = search.#add.bind(search);
    const nodeSearch = new RemoteBackupSearch(input, session.node);
    const getBackupSearch = once(() =>
      createBackupSearch(
        {
          ...input,
          ...historyQuery,
          query,
          timeline,
          newestRevision,
          progress,
          add: addSource,
          skip: skipSource,
          nodes: nodeSearch,
        },
        storeResources,
      ),
    );
    if (flags.backups && historyQuery.isListing === true && !isSearchComplete()) {
      await (
        await getBackupSearch()
      )('unbroken');
    }
    const missingHistory = historyQuery.findMissingHistory(timeline);
    if (
      flags.log &&
      !isSearchComplete() &&
      missingHistory !== 'nothing' &&
      !isHistorySufficient(missingHistory, timeline, historyQuery.sinceMs)
    ) {
      const knownAfter = gaplessHistoryStartRevision(timeline, missingHistory);
      progress.wait('searching the write-ahead logs');
      // Members rotate their log files at different times, so any of them may have the oldest entries.
      const nodes = nodesWithAgent(connection).filter(({ name }) => (flags.from ?? name) === name);
      const searchLogOnNode = async (node: (typeof nodes)[number]) => {
        using nodeSession = await openSession(connection, node, signal);
        await search.#add(
          'log',
          node.name,
          streamChanges(nodeSession, { ...query, source: 'log', knownAfter }, signal),
        );
      };
      const results = await Promise.allSettled(nodes.map(searchLogOnNode));
      for (const [index, result] of results.entries()) {
        if (result.status === 'rejected') skipSource(`the log on ${nodes[index]?.name ?? ''}`, result.reason);
      }
    }
    if (flags.backups && !isSearchComplete()) await (await getBackupSearch())();
    const mayLackHistory = () =>
      !isSearchComplete() &&
      !isHistorySufficient(historyQuery.findMissingHistory(timeline), timeline, historyQuery.sinceMs);
    for (const notice of skipNotices) terminal[mayLackHistory() ? 'doubt' : 'note'](notice);
    cleanupOnFailure.move();
    return search;
  }

  private constructor(session: AgentSession, valuesFd: number, resources: AsyncDisposableStack) {
    this.session = session;
    this.#valuesFd = valuesFd;
    this.#resources = resources;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#resources.disposeAsync();
  }

  /** Adds a source to the timeline, but only after it has been read completely. */
  async #add(kind: HistorySource['kind'], name: string, items: AsyncIterable<HistoryItem>): Promise<void> {
    const changes: Omit<KeyVersion, 'sources'>[] = [];
    const ticks: RevisionTime[] = [];
    for await (const item of items) {
      if ('tick' in item) ticks.push(item.tick);
      else if ('change' in item) changes.push({ ...item.change, value: item.value && this.#storeValue(item.value) });
      else {
        const isEmptyLog = kind === 'log' && item.span.from === item.span.to;
        if (!isEmptyLog) this.timeline.add({ kind, name, span: item.span }, changes);
        for (const tick of ticks) this.timeline.ticks.push(tick);
        return;
      }
    }
    throw truncatedResponseFailure('the history', name);
  }

  #storeValue(value: Buffer): () => Buffer {
    const [position, lengthBytes] = [this.#sizeBytes, value.length];
    appendFileSync(this.#valuesFd, value);
    this.#sizeBytes += lengthBytes;
    return this.#createValueReader(position, lengthBytes);
  }

  /**
   * Returns a function that reads a stored value back. This is separate from `#storeValue`, so that the closure doesn't
   * keep the value in memory.
   */
  #createValueReader(position: number, lengthBytes: number): () => Buffer {
    return () => {
      const bytes = Buffer.alloc(lengthBytes);
      readSync(this.#valuesFd, bytes, 0, lengthBytes, position);
      return bytes;
    };
  }
}

async function* streamChanges(
  session: AgentSession,
  body: ChangesQuery,
  signal: AbortSignal,
): AsyncGenerator<HistoryItem> {
  const { bytes } = await session.stream(keyApi.history.request({ body }), signal);
  for await (const line of parseJsonLines(bytes, keyApi.history.lines, { what: 'the history', node: session.node })) {
    yield decodeHistoryItem(line);
  }
}

interface BackupSearch extends CommandInput<SnapshotFlags>, Omit<HistoryQuery, 'patterns'> {
  readonly query: Omit<ChangesQuery, 'source'>;
  readonly timeline: KeyHistoryTimeline;
  /** The revision of the running etcd. */
  readonly newestRevision: number;
  readonly nodes: RemoteBackupSearch;
  readonly progress: Progress;
  readonly add: (kind: HistorySource['kind'], name: string, findings: AsyncIterable<HistoryItem>) => Promise<void>;
  readonly skip: (what: string, error: unknown) => void;
}

/**
 * Reads the increments and full backups that could add information, newest first. Skips any that are unreadable or
 * untrusted. With `unbroken`, stops at the first gap in the history; a later call continues from there.
 */
type SearchBackups = (mode?: 'unbroken') => Promise<void>;

/** Lists the backups. The connections to their stores are added to `resources`. */
async function createBackupSearch(search: BackupSearch, resources: AsyncDisposableStack): Promise<SearchBackups> {
  const { timeline, progress, query } = search;
  progress.wait('listing the backups');
  const unreadBackups = new Set(await listBackups(search, resources));
  if (unreadBackups.size === 0) return () => Promise.resolve();
  const awaitedKeys = new Set<string>();
  const patternsFor = ({ time }: SnapshotManifest) =>
    query.patterns.filter(({ deleted }) => !(deleted && search.isListing && Date.parse(time) < search.sinceMs));
  const openBackup = await createBackupOpener(search, resources, (index, manifest) =>
    mayContainChanges(index, patternsFor(manifest), awaitedKeys),
  );
  for (const { manifest } of unreadBackups) {
    timeline.ticks.push({ revision: manifest.revision, timeMs: Date.parse(manifest.time) });
  }

  async function searchBackup({ name, manifest }: StoredBackupChainFile, backup: BackupHandle): Promise<void> {
    const span = incrementalRevisionSpan(manifest);
    const kind = span ? 'increment' : 'backup';
    const items = backup.search({ ...query, patterns: patternsFor(manifest) }, awaitedKeys);
    if (items !== undefined) await search.add(kind, name, items);
    else if (span !== undefined) timeline.add({ kind, name, span }, []);
  }

  return async (mode) => {
    awaitedKeys.clear();
    for (const key of timeline.keys()) if (timeline.versionsOf(key)[0]?.value === undefined) awaitedKeys.add(key);
    // `findMissingHistory` is expensive and runs once per batch, so double the batch size each time.
    for (let maxBatchSize = 16; ; maxBatchSize *= 2) {
      const missingHistory = search.findMissingHistory(timeline);
      if (missingHistory === 'nothing') return;
      const batch = nextBackupsToSearch(unreadBackups, { ...search, missingHistory, maxBatchSize });
      const [firstBackup] = batch;
      if (
        firstBackup === undefined ||
        (mode && firstBackup.manifest.revision < gaplessHistoryStartRevision(timeline, missingHistory))
      ) {
        return;
      }
      progress.wait(`searching ${firstBackup.name}${batch.length > 1 ? ` and ${batch.length - 1} more` : ''}`);
      for await (const { link, pendingHandle } of openBackupsInOrder(batch, openBackup)) {
        try {
          unreadBackups.delete(link);
          await searchBackup(link, await pendingHandle);
        } catch (error) {
          search.skip(link.name, error);
          if (!(error instanceof Failure) || error.reason !== 'seal-identity-needed') continue;
          // We lack the key, so give up: the other backups are almost certainly encrypted to the same one.
          unreadBackups.clear();
          return;
        }
      }
    }
  };
}

/** This cluster's backups in `--store`, or else in all stores, newest first. */
async function listBackups(search: BackupSearch, resources: AsyncDisposableStack): Promise<StoredBackupChainFile[]> {
  const { flags, context, newestRevision, skip } = search;
  const knownStores = flags.store === undefined ? await catchFailure(loadKnownStores(search)) : undefined;
  if (knownStores instanceof Failure) skip('the backups', knownStores);
  const stores =
    knownStores === undefined
      ? [await findStore(parseStoreLocation(flags.store), search)]
      : (knownStores instanceof Failure ? [] : knownStores.stores).map(toResolvedStore);
  const [cluster, signatureChecker] = await Promise.all([tryGetClusterHistory(search), createSignatureChecker(search)]);
  const backups: StoredBackupChainFile[] = [];
  for (const resolvedStore of stores) {
    try {
      const connections = resources.use(await connectToStore(resolvedStore, search));
      search.nodes.add(connections);
      const { entries, failuresByNode } = await readCatalog(connections, context.signal);
      for (const [node, failure] of failuresByNode) skip(`the store ${resolvedStore.title} on ${node}`, failure);
      for (const { store, entry } of entries) {
        if (entry.kind === 'snapshot') backups.push({ store, name: entry.name, manifest: entry.manifest });
      }
    } catch (error) {
      if (flags.store !== undefined) throw error;
      skip(`the store ${resolvedStore.title}`, error);
    }
  }
  return (
    backups
      // Skip backups that are ahead of etcd: they come from a history that a restore has discarded.
      .filter(
        ({ manifest }) =>
          manifest.revision <= newestRevision && (cluster === undefined || belongsToCluster(manifest, cluster)),
      )
      .filter(({ manifest }) => !isFromCopy(manifest, cluster, signatureChecker))
      .sort((a, b) => b.manifest.revision - a.manifest.revision)
  );
}

interface BackupHandle extends AsyncDisposable {
  /** Undefined if the backup's index shows that it has nothing of interest. */
  readonly search: (query: Query, awaitedKeys: Set<string>) => AsyncIterable<HistoryItem> | undefined;
}
type Query = Omit<ChangesQuery, 'source'>;
type BackupOpener = (link: StoredBackupChainFile) => Promise<BackupHandle>;

/** How many backups to fetch in parallel. Increments are small, so the store's latency dominates. */
const prefetchCount = 16;
/** Larger backups are searched on a node, or else unpacked into a file. */
const maxInMemoryBytes = 4 * 1024 ** 2;

/**
 * Returns a function that checks a backup's signature, fetches it and opens it. Its connections are added to
 * `resources`.
 * @param isOfInterest called before prefetching a backup, and again before searching it, because the backups searched
 * in between may change the answer.
 */
async function createBackupOpener(
  input: CommandInput<SnapshotFlags> & { readonly nodes: RemoteBackupSearch },
  resources: AsyncDisposableStack,
  isOfInterest: (index: KeyIndex, manifest: SnapshotManifest) => boolean,
): Promise<BackupOpener> {
  const { flags, context } = input;
  const { signal } = context;
  const [signatureChecker, keys] = [
    await createSignatureChecker(input),
    await loadDecryptionKeys(flags.identity, context),
  ];
  const refusedVerdicts =
    signatureChecker.isKnown && flags.allowUnsigned !== true ? (['unsigned', 'foreign', 'revoked'] as const) : [];
  const readers = new Map<StoreConnection, Promise<StoreReader> | undefined>();
  const keysByRecipients = new Map<string, Promise<readonly string[]>>();
  const fieldDecrypter = new FieldDecrypter();
  return async (link) => {
    const { store, name, manifest } = link;
    enforceSignatureVerdict(
      name,
      signatureChecker.check(manifest),
      refusedVerdicts,
      'if you know where it came from: --allow-unsigned',
    );
    // Cache the matching decryption keys, because finding them costs as much as decrypting a small increment.
    const identities: DecryptionKeys = async (header) => {
      if (typeof keys !== 'function') return keys;
      const recipients = manifest.stored?.encryptTo.join() ?? name;
      const matchingKeys = keysByRecipients.get(recipients) ?? keys(header);
      keysByRecipients.set(recipients, matchingKeys);
      return await matchingKeys;
    };
    const encryptedIndex = manifest.stored?.keyIndex;
    const index = encryptedIndex && new KeyIndex(await fieldDecrypter.open(encryptedIndex, identities));
    const backupResources = new AsyncDisposableStack();
    const fetchDatabase = once(async () => {
      if (!readers.has(store)) {
        readers.set(
          store,
          store.openReader?.(signal).then((reader) => resources.use(reader)),
        );
      }
      const tempDirectory =
        manifest.sizeBytes > maxInMemoryBytes
          ? backupResources.use(await PrivateTempDirectory.create(manifest.sizeBytes))
          : undefined;
      const bytes = (await readers.get(store))?.read(name) ?? store.read(name, signal);
      return backupResources.use(
        await openDecodedChainFile(link, bytes, { file: tempDirectory?.file('backup'), identities, signal }),
      ).database;
    });
    const isSmall = manifest.sizeBytes <= maxInMemoryBytes;
    const isWanted = () => index === undefined || isOfInterest(index, manifest);
    async function* findHistoryItems(
      query: Query,
      awaitedKeys: Set<string>,
    ): AsyncGenerator<HistoryItem, void, undefined> {
      if (!isSmall && (yield* input.nodes.search(link, { identities, query, awaited: awaitedKeys }))) return;
      const file: EncodedBackupFile = { read: (range) => store.files.read(name, range, signal), identities };
      const indexedChanges = await readChangesFromIndex(manifest, file, { query, awaited: awaitedKeys });
      yield* selectChanges(
        indexedChanges ?? (await openDatabaseChanges(await fetchDatabase(), incrementalRevisionSpan(manifest))),
        query,
        awaitedKeys,
      );
    }
    // Prefetch small backups. Errors are ignored here, and surface when the caller searches the backup.
    if (isSmall && isWanted()) await fetchDatabase().catch(() => undefined);
    return {
      search: (query, awaitedKeys) => (isWanted() ? findHistoryItems(query, awaitedKeys) : undefined),
      [Symbol.asyncDispose]: () => backupResources.disposeAsync(),
    };
  };
}

/** Yields the backups in order, while the next ones are being fetched. Each stays open until the next is requested. */
async function* openBackupsInOrder(
  backups: readonly StoredBackupChainFile[],
  open: BackupOpener,
): AsyncGenerator<
  { readonly link: StoredBackupChainFile; readonly pendingHandle: Promise<BackupHandle> },
  void,
  undefined
> {
  const prefetchQueue: Promise<BackupHandle>[] = [];
  const close = async (pendingHandle: Promise<BackupHandle> | undefined) => {
    await using _handle = await pendingHandle?.catch(() => undefined);
  };
  try {
    for (const [index, link] of backups.entries()) {
      for (const nextBackup of backups.slice(index + prefetchQueue.length, index + prefetchCount)) {
        const pendingHandle = open(nextBackup);
        // The caller gets the error when it reaches this backup.
        pendingHandle.catch(() => undefined);
        prefetchQueue.push(pendingHandle);
      }
      yield { link, pendingHandle: prefetchQueue[0] as Promise<BackupHandle> };
      await close(prefetchQueue.shift());
    }
  } finally {
    await Promise.all(prefetchQueue.map(close));
  }
}
