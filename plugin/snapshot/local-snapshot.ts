import { createReadStream } from 'node:fs';
import { open } from 'node:fs/promises';
import { basename } from 'node:path';
import { layerOf } from '../../core/seal/magic.ts';
import type { Identities } from '../../core/seal/unseal.ts';
import { joinLinks } from '../../core/import/join-links.ts';
import { blamed, UnreadableLink } from '../../core/import/unreadable-link.ts';
import { joinedManifest } from '../../core/snapshot/chain.ts';
import { SnapshotHash } from '../../core/snapshot/checksum.ts';
import { readManifest, writeManifest, type SnapshotManifest } from '../../core/snapshot/manifest.ts';
import { isArchive, readForeign, telltaleBytes } from '../../core/import/read-foreign.ts';
import type { Progress } from '../report/progress.ts';
import type { Terminal } from '../report/terminal.ts';
import { parseSnapshotPlace } from '../store/place.ts';
import { PrivateFolder } from '../store/private-folder.ts';
import { findStore, reachStore, type StoreParts } from '../store/reach-store.ts';
import { snapshotAltered } from '../../core/snapshot/altered.ts';
import { withFallback } from './fall-back.ts';
import { identitiesFrom } from './identities.ts';
import { PartFile } from './part-file.ts';
import { clusterIfKnown, findStored, type StoredLink } from './stored-snapshot.ts';
import { admit, judge, judgeFile, trustOf, type Refused, type Verdict } from './trust.ts';

/** A snapshot as a plain file of this machine, with its manifest beside it. */
export interface LocalSnapshot extends AsyncDisposable {
  readonly file: string;
  /** As people know it: the file may have no name that says anything. */
  readonly title: string;
  /** The file of this machine that was named, else `file`: when it was written says when it was taken. */
  readonly writtenAs: string;
  /** For one out of a store that has no manifest it is this that says it: `file` was written just now. */
  readonly storedAt?: string | undefined;
  /** Of the manifest beside it; undefined where there is none, and where nobody has looked. */
  readonly verdict?: Verdict['verdict'] | undefined;
}

export interface LocalFlags {
  readonly store?: string;
  readonly identity?: readonly string[];
  /** Also what this installation has not signed. */
  readonly allowUnsigned?: boolean;
}

/**
 * What a person names as a snapshot, as a plain file: one of this machine as it is; a sealed or compressed one, and one out of a store, unsealed into a
 * private folder that is gone when this is disposed of. The key is used here, and goes nowhere.
 * @param options.refused what is not taken unless the person allows it; what is not signed, if nothing else is said.
 * @throws {Failure} `disk-full` before a byte was fetched; `snapshot-altered`; what `judge`, unsealing and the store throw.
 */
export async function localSnapshot(
  given: string,
  options: {
    readonly flags: LocalFlags;
    readonly parts: StoreParts;
    readonly progress: Progress;
    readonly refused?: Refused;
    /** Where they open something else as well; else those of the flags. */
    readonly identities?: Identities;
  },
): Promise<LocalSnapshot> {
  const { flags, parts, progress } = options;
  const refused = flags.allowUnsigned === true ? [] : (options.refused ?? ['unsigned']);
  const { signal, terminal } = parts.context;
  const identities = options.identities ?? (await identitiesFrom(flags.identity, { terminal, signal }));
  const place = parseSnapshotPlace(given, flags.store);
  if (place.kind === 'file') {
    const beside = await readManifest(place.file);
    if (beside?.signature !== undefined) progress.wait('checking the signature');
    const verdict = beside === undefined ? undefined : await judgeFile(place.file, beside, { parts, refused });
    return { ...(await ofFile(place.file, { identities, progress, signal })), verdict };
  }

  progress.wait('connecting to the store');
  await using stores = await reachStore(await findStore(place.place, parts), parts);
  const trust = await trustOf(parts);
  progress.wait('looking for the snapshot');
  const stored = await findStored(stores, place.name, {
    cluster: () => clusterIfKnown(parts),
    trust,
    terminal,
    signal,
  });
  const { store, name, manifest } = stored;
  const verdict = manifest === undefined ? undefined : admit(name, manifest, { trust, refused, terminal });
  if (verdict === undefined)
    terminal.note(`warning: ${name} has no manifest: nothing shows its origin or whether it was changed`);
  // Asked for before anything is fetched: a store does not wait for a person who looks for his key.
  if (typeof identities === 'function' && (manifest?.stored?.encryptTo ?? []).length > 0) await identities();
  progress.state(
    `fetching ${name} from ${store.url}${store.via === undefined ? '' : ` through the agent of ${store.via}`}`,
  );
  try {
    if (stored.links !== undefined && manifest !== undefined) {
      for (const link of stored.links)
        if (link.name !== name) judge(link.name, trust.of(link.manifest), trust.isKnown ? refused : []);
      return { ...(await joinedOf(stored.links, { manifest, title: name, identities, progress, signal })), verdict };
    }
    const bytes = store.read(name, signal);
    const plain = await plainOf({ bytes, name, manifest, identities, progress, title: name });
    return { ...plain, storedAt: stored.storedAt, verdict };
  } catch (thrown) {
    const failure = blamed(name, thrown);
    if (!(failure instanceof UnreadableLink) || manifest === undefined) throw failure;
    throw await withFallback(failure, { stores, wanted: manifest, trust, signal });
  }
}

/**
 * A file of this machine, as a plain snapshot: for the commands that look into one and need no store.
 * @throws {Failure} as `localSnapshot`.
 */
export async function plainFile(
  file: string,
  options: {
    readonly identity?: readonly string[] | undefined;
    readonly progress: Progress;
    readonly terminal: Terminal;
    readonly signal: AbortSignal;
  },
): Promise<LocalSnapshot> {
  return await ofFile(file, { ...options, identities: await identitiesFrom(options.identity, options) });
}

async function ofFile(
  file: string,
  options: { readonly identities: Identities; readonly progress: Progress; readonly signal: AbortSignal },
): Promise<LocalSnapshot> {
  const beginning = await beginningOf(file);
  if (beginning === undefined || (layerOf(beginning) === undefined && !isArchive(beginning)))
    return { file, title: file, writtenAs: file, [Symbol.asyncDispose]: () => Promise.resolve() };
  const manifest = await readManifest(file);
  options.progress.wait(`unpacking ${file}`);
  const bytes = createReadStream(file, { highWaterMark: 1024 * 1024, signal: options.signal });
  return await plainOf({ ...options, bytes, name: basename(file), title: file, writtenAs: file, manifest });
}

/** Undefined where it cannot be read: whoever opens it says why. */
async function beginningOf(file: string): Promise<Buffer | undefined> {
  try {
    await using handle = await open(file, 'r');
    if (!(await handle.stat()).isFile()) return undefined;
    const { buffer, bytesRead } = await handle.read(Buffer.alloc(telltaleBytes), 0, telltaleBytes, 0);
    return buffer.subarray(0, bytesRead);
  } catch {
    return undefined;
  }
}

/** An increment, as the snapshot that it is with what it continues. */
async function joinedOf(
  links: readonly StoredLink[],
  options: {
    readonly manifest: SnapshotManifest;
    readonly title: string;
    readonly identities: Identities;
    readonly progress: Progress;
    readonly signal: AbortSignal;
  },
): Promise<LocalSnapshot> {
  const { manifest, title, progress } = options;
  const totalBytes = links.reduce((sum, link) => sum + link.manifest.sizeBytes, 0);
  await using undo = new AsyncDisposableStack();
  // What is fetched, and what becomes of it.
  const folder = undo.use(await PrivateFolder.create(2 * totalBytes));
  const file = folder.file('snapshot.db');
  await using part = await PartFile.create(file, { expectedBytes: totalBytes, replace: false });
  const hash = new SnapshotHash();
  const joined = joinLinks(links, {
    ...{ ...options, folder: folder.path },
    read: ({ store, name }) => store.read(name, options.signal),
    onFetched: (doneBytes) => progress.bytes(doneBytes, totalBytes),
  });
  for await (const piece of joined) {
    if (hash.sizeBytes === 0) progress.state(`joining ${links[0]?.name ?? ''} and what has changed since`);
    await part.write(piece);
    hash.update(piece);
    progress.bytes(hash.sizeBytes, totalBytes);
  }
  await part.commit({ replace: false });
  await writeManifest(file, joinedManifest(manifest, hash.finish()));
  const kept = undo.move();
  return { file, title, writtenAs: file, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}

/** Unseals a snapshot into a private folder. @throws {Failure} `snapshot-altered` if it differs from its manifest. */
export async function plainOf(options: {
  readonly bytes: AsyncIterable<Buffer>;
  readonly name: string;
  readonly title: string;
  readonly writtenAs?: string;
  readonly manifest: SnapshotManifest | undefined;
  readonly identities: Identities;
  readonly progress: Progress;
}): Promise<LocalSnapshot> {
  const { bytes, name, title, manifest, identities, progress } = options;
  const stored = manifest?.stored;
  if (stored !== undefined && stored.name !== name)
    throw snapshotAltered(name, `its manifest belongs to ${stored.name}`);
  const expectedBytes = manifest?.sizeBytes ?? 0;
  await using undo = new AsyncDisposableStack();
  const folder = undo.use(await PrivateFolder.create(expectedBytes));
  const file = folder.file('snapshot.db');
  await using part = await PartFile.create(file, { expectedBytes, replace: false });
  const hash = new SnapshotHash();
  // Also what other tools leave: an archive that holds a database.
  const unsealed = readForeign(bytes, { identities });
  for await (const piece of unsealed.bytes) {
    await part.write(piece);
    hash.update(piece);
    progress.bytes(hash.sizeBytes, manifest?.sizeBytes);
  }
  const plain = hash.finish();
  if (stored !== undefined && unsealed.stored().sha256 !== stored.sha256)
    throw snapshotAltered(name, 'its content differs from what was stored');
  if (manifest !== undefined && plain.sha256 !== manifest.sha256)
    throw snapshotAltered(name, 'its unpacked content does not match its manifest');
  await part.commit({ replace: false });
  if (manifest !== undefined) await writeManifest(file, manifest);
  const kept = undo.move();
  return { file, title, writtenAs: options.writtenAs ?? file, [Symbol.asyncDispose]: () => kept.disposeAsync() };
}
