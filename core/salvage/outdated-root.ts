/**
 * Detects a tree whose root is an old page, left in place by a lost write. The replay can't be relied on to notice: it
 * takes its state from that tree, and then goes wrong itself.
 */
import { readEntries } from '../wal/entries.ts';
import type { WalFolder } from '../wal/read-wal.ts';
import { possibleWrites } from '../wal/request.ts';
import { requestOf } from './inspect-log.ts';
import type { DatabaseRemains } from './read-database.ts';
import { hashOf } from './records.ts';

/**
 * Whether the file holds a put that is newer than its tree, although the tree claims to include that log entry. An
 * interrupted commit leaves newer puts too, but their entries come after the tree's index.
 */
export async function hasOutdatedRoot(
  { trees: [tree], laterPuts }: DatabaseRemains,
  log: WalFolder,
  onBytes: (count: number) => void,
): Promise<boolean> {
  if (tree === undefined || laterPuts.size === 0) return false;
  for await (const entry of readEntries(log)) {
    if (entry.kind !== 'entry') continue;
    if (entry.index > tree.index) break;
    onBytes(entry.data.length);
    const writes = possibleWrites(requestOf(entry));
    if (writes.some((write) => write.kind === 'put' && laterPuts.has(hashOf(write.key, write.value)))) return true;
  }
  return false;
}
