import { sealBundle, type BundleFile } from '../../core/backup/bundle/bundle.ts';
import { lacksOf } from '../../core/backup/bundle/lacks.ts';
import { readBack } from '../../core/backup/read-back.ts';
import type { SnapshotManifest } from '../../core/snapshot/manifest.ts';
import { bundleNameOf } from '../../core/snapshot/store-names.ts';
import type { Store } from '../../core/store/store.ts';
import type { HostRoot } from '../host/fs/root.ts';
import { collectBundle } from './collect-bundle.ts';

/**
 * Puts the recovery bundle of this node beside a snapshot, encrypted, and reads it back. It is part of the snapshot: named and summed up in its manifest, copied
 * and deleted with it.
 * @returns as the manifest has it, and what it lacks for a rebuild from nothing.
 * @throws {Failure} `bundle-not-encrypted`, `bundle-incomplete`; what the store says. Nothing of it is left then.
 */
export async function keepBundle(options: {
  readonly store: Store;
  /** Of the snapshot. */
  readonly name: string;
  readonly encryptTo: readonly string[];
  readonly at: Date;
  readonly root: HostRoot;
  readonly node: string;
  readonly signal: AbortSignal;
}): Promise<{ readonly bundle: NonNullable<SnapshotManifest['bundle']>; readonly lacks: readonly string[] }> {
  const { store, encryptTo, at, root, node, signal } = options;
  const name = bundleNameOf(options.name);
  const files = new Map<string, Buffer>();
  const sealed = sealBundle(remembering(files, collectBundle({ root, node, signal })), { encryptTo, at });
  await store.write(name, sealed.bytes, {}, signal);
  try {
    const { stored } = sealed.end();
    await readBack({ store, name, expected: stored, alteredReason: 'backup-altered', signal });
    return { bundle: { name, ...stored }, lacks: lacksOf(files) };
  } catch (thrown) {
    await store.delete(name, AbortSignal.timeout(10_000)).catch(() => undefined);
    throw thrown;
  }
}

/** They are a few hundred KiB. */
async function* remembering(
  into: Map<string, Buffer>,
  files: AsyncIterable<BundleFile>,
): AsyncGenerator<BundleFile, void, undefined> {
  for await (const file of files) {
    into.set(file.path, file.bytes);
    yield file;
  }
}
