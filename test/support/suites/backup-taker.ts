import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { openIncrementalBackupStream } from '../../../agent/etcd/increment.ts';
import { openSnapshot } from '../../../core/cluster/etcd/snapshot.ts';
import { SnapshotHasher } from '../../../core/data/database/checksum.ts';
import { readSummary } from '../../../core/data/database/summary.ts';
import { inMemorySource } from '../../../core/base/files/source.ts';
import type { NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import { buildSnapshotManifest } from '../../../core/data/snapshot/new-snapshot.ts';

const { signal } = new AbortController();

/**
 * Returns a function that takes a backup as an agent does, into a file in `folder`. Its `data` is the name of etcd's
 * data directory in that folder. Without `before`, it takes a full snapshot.
 */
export function backupTaker(folder: string) {
  return async (
    etcd: { readonly clientUrl: string },
    data: string,
    before: NamedBackup | undefined,
    merge?: { readonly since: NamedBackup | undefined },
  ): Promise<NamedBackup> => {
    const findDatabase = () => Promise.resolve(join(folder, data, 'member/snap/db'));
    const endpoint = { url: etcd.clientUrl, credentials: {}, findDatabase };
    const time = new Date();
    const opened =
      before === undefined
        ? await openSnapshot(endpoint, 'n1', signal)
        : await openIncrementalBackupStream(
            endpoint,
            'n1',
            before,
            signal,
            merge && { earlier: merge.since ? [merge.since] : [], isMerged: true },
          );
    const name = join(folder, `link-${time.getTime()}`);
    await writeFile(name, opened.bytes);
    const [bytes, hash] = [await readFile(name), new SnapshotHasher()];
    hash.update(bytes);
    const { source, increment } = opened;
    const summary = increment?.summary ?? (await readSummary(inMemorySource(name, bytes)));
    const manifest = buildSnapshotManifest({ source, hashes: hash.finish(), summary, cluster: { name: 'prod' }, time });
    return { name, manifest: { ...manifest, ...opened.fingerprint?.(), ...increment?.facts } };
  };
}
