import { readChangesFromIndex } from '../../../core/backup/backup-index.ts';
import { once } from '../../../core/once.ts';
import type { EncodedBackupFile } from '../../../core/seal/open-appendix.ts';
import { FieldDecrypter } from '../../../core/seal/sealed-field.ts';
import type { DecryptionKeys } from '../../../core/seal/unseal.ts';
import type { ChangesQuery, HistoryItem } from '../../../core/snapshot/history/changes.ts';
import { openDatabaseChanges, incrementalRevisionSpan } from '../../../core/snapshot/history/database-changes.ts';
import { selectChanges } from '../../../core/snapshot/history/select.ts';
import { KeyIndex } from '../../../core/snapshot/increment/key-index.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { openDecodedChainFile } from '../../../core/unpack/join-links.ts';
import type { CommandInput } from '../../connect/context.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import type { SnapshotFlags } from '../../snapshot-source/flags.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import type { StoredBackupChainFile } from '../../stores/catalog/catalog.ts';
import { enforceSignatureVerdict, createSignatureChecker } from '../../stores/catalog/trust.ts';
import type { StoreConnection, StoreReader } from '../../stores/reached-store.ts';
import type { RemoteBackupSearch } from './node-search.ts';

export interface BackupHandle extends AsyncDisposable {
  /** Undefined if the backup's index shows that it has nothing of interest. */
  readonly search: (query: Query, awaited: Set<string>) => AsyncIterable<HistoryItem> | undefined;
}
type Query = Omit<ChangesQuery, 'source'>;
export type BackupOpener = (link: StoredBackupChainFile) => Promise<BackupHandle>;

/** Increments are small, so the latency of the store dominates. */
const fetchedAtOnce = 16;
/** Larger backups are searched on a node, or else unpacked into a file. */
const mostInMemoryBytes = 4 * 1024 ** 2;

/**
 * Returns a function that checks a backup's signature, fetches it and opens it. Its connections are added to `undo`.
 * @param isOfInterest is asked again when the backup is searched, because the search has moved on by then.
 */
export async function createBackupOpener(
  input: CommandInput<SnapshotFlags> & { readonly nodes: RemoteBackupSearch },
  undo: AsyncDisposableStack,
  isOfInterest: (index: KeyIndex, manifest: SnapshotManifest) => boolean,
): Promise<BackupOpener> {
  const { flags, context } = input;
  const { signal } = context;
  const [trust, keys] = [await createSignatureChecker(input), await loadDecryptionKeys(flags.identity, context)];
  const refused = trust.isKnown && flags.allowUnsigned !== true ? (['unsigned', 'foreign', 'revoked'] as const) : [];
  const readers = new Map<StoreConnection, Promise<StoreReader> | undefined>();
  const keysByRecipients = new Map<string, Promise<readonly string[]>>();
  const fields = new FieldDecrypter();
  return async (link) => {
    const { store, name, manifest } = link;
    enforceSignatureVerdict(name, trust.of(manifest), refused, 'if you know where it came from: --allow-unsigned');
    // Cache the matching decryption keys, because finding them costs as much as decrypting a small increment.
    const identities: DecryptionKeys = async (header) => {
      if (typeof keys !== 'function') return keys;
      const recipients = manifest.stored?.encryptTo.join() ?? name;
      const found = keysByRecipients.get(recipients) ?? keys(header);
      keysByRecipients.set(recipients, found);
      return await found;
    };
    const sealedIndex = manifest.stored?.keyIndex;
    const index = sealedIndex && new KeyIndex(await fields.open(sealedIndex, identities));
    const own = new AsyncDisposableStack();
    const fetch = once(async () => {
      if (!readers.has(store))
        readers.set(
          store,
          store.openReader?.(signal).then((reader) => undo.use(reader)),
        );
      const folder =
        manifest.sizeBytes > mostInMemoryBytes
          ? own.use(await PrivateTempDirectory.create(manifest.sizeBytes))
          : undefined;
      const stored = (await readers.get(store))?.read(name) ?? store.read(name, signal);
      return own.use(await openDecodedChainFile(link, stored, { file: folder?.file('backup'), identities, signal }))
        .database;
    });
    const isSmall = manifest.sizeBytes <= mostInMemoryBytes;
    const isWanted = () => index === undefined || isOfInterest(index, manifest);
    async function* findings(query: Query, awaited: Set<string>): AsyncGenerator<HistoryItem, void, undefined> {
      if (!isSmall && (yield* input.nodes.search(link, { identities, query, awaited }))) return;
      const file: EncodedBackupFile = { read: (range) => store.files.read(name, range, signal), identities };
      const indexed = await readChangesFromIndex(manifest, file, { query, awaited });
      yield* selectChanges(
        indexed ?? (await openDatabaseChanges(await fetch(), incrementalRevisionSpan(manifest))),
        query,
        awaited,
      );
    }
    // Fetch ahead. The caller gets any error when it searches.
    if (isSmall && isWanted()) await fetch().catch(() => undefined);
    return {
      search: (query, awaited) => (isWanted() ? findings(query, awaited) : undefined),
      [Symbol.asyncDispose]: () => own.disposeAsync(),
    };
  };
}

/** Yields the backups in order, while the next ones are being fetched. Each stays open until the next is requested. */
export async function* openBackupsInOrder(
  links: readonly StoredBackupChainFile[],
  open: BackupOpener,
): AsyncGenerator<{ readonly link: StoredBackupChainFile; readonly opening: Promise<BackupHandle> }, void, undefined> {
  const ahead: Promise<BackupHandle>[] = [];
  const close = async (opening: Promise<BackupHandle> | undefined) => {
    await using _opened = await opening?.catch(() => undefined);
  };
  try {
    for (const [at, link] of links.entries()) {
      for (const next of links.slice(at + ahead.length, at + fetchedAtOnce)) {
        const opening = open(next);
        // The caller gets the error when it reaches this backup.
        opening.catch(() => undefined);
        ahead.push(opening);
      }
      yield { link, opening: ahead[0] as Promise<BackupHandle> };
      await close(ahead.shift());
    }
  } finally {
    await Promise.all(ahead.map(close));
  }
}
