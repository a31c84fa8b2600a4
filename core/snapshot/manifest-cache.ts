/**
 * Manifests are written once, so only new or modified ones need to be read. A manifest stays cached for as long as
 * anyone holds a reference to it. A recurring job keeps its last listing, and so never reads a manifest twice, however
 * many it needs. A size limit alone would make a job that needs one more than the limit read them all each time.
 */
import type { SnapshotManifest } from './manifest.ts';

const cached = new Map<string, WeakRef<SnapshotManifest>>();
const collected = new FinalizationRegistry<string>((key) => {
  if (cached.get(key)?.deref() === undefined) cached.delete(key);
});

/** The most recently used manifests, held for one-off listings such as `snapshot list`. Each takes about 3 KB. */
const recent = new Set<SnapshotManifest>();
const mostRecent = 5_000;

/** @param key identifies one version of one file. */
export async function cachedManifest(key: string, read: () => Promise<SnapshotManifest>): Promise<SnapshotManifest> {
  let manifest = cached.get(key)?.deref();
  if (manifest === undefined) {
    manifest = await read();
    cached.set(key, new WeakRef(manifest));
    collected.register(manifest, key);
  }
  recent.delete(manifest);
  recent.add(manifest);
  if (recent.size > mostRecent) recent.delete(recent.values().next().value ?? manifest);
  return manifest;
}
