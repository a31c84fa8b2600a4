import { defined } from '../../defined.ts';
import { ifProtobuf } from '../../protobuf.ts';
import { readEntries } from '../../wal/entries.ts';
import type { WalFolder } from '../../wal/read-wal.ts';
import { decodeRequest } from '../../wal/request.ts';
import { segmentsAmong } from '../../wal/segments.ts';
import type { Changes } from './changes.ts';
import { LogWrites } from './log-writes.ts';

interface Place {
  readonly file: string;
  readonly offset: number;
  readonly lengthBytes: number;
}

/**
 * The changes in a member's write-ahead log, from the last gap or damage up to the last entry applied to the database.
 * Uses about 150 bytes of memory per write, and holds no values.
 * @param applied.knownAfter if the log has nothing from before this revision, it isn't read and no changes are returned.
 */
export async function changesInLog(
  folder: WalFolder,
  applied: { readonly index: number; readonly revision: number; readonly knownAfter?: number | undefined },
  signal: AbortSignal,
): Promise<Changes> {
  // Each entry creates at most one revision.
  const earliest = applied.revision - (applied.index - (segmentsAmong(folder.files)[0]?.firstIndex ?? 0));
  if (earliest > (applied.knownAfter ?? Infinity))
    return { span: { from: applied.revision, to: applied.revision, isWhole: false }, newestFirst: () => [] };
  let log = new LogWrites<Place>();
  let lastIndex = 0;
  for await (const entry of readEntries(folder)) {
    signal.throwIfAborted();
    if (entry.kind !== 'entry') continue;
    if (entry.index > applied.index) break;
    const { data, file } = entry;
    const request = ifProtobuf(() => decodeRequest(data));
    if (entry.index !== lastIndex + 1 || request === undefined) log = new LogWrites();
    lastIndex = entry.index;
    if (request !== undefined)
      log.add(request, ({ byteOffset, length }) => {
        return { file, offset: entry.offset + byteOffset - data.byteOffset, lengthBytes: length };
      });
  }
  const { from, writes } = (lastIndex === applied.index ? log : new LogWrites<Place>()).finish(applied.revision);
  async function read({ file, offset, lengthBytes }: Place): Promise<Buffer> {
    if (lengthBytes === 0) return Buffer.alloc(0);
    await using source = await folder.open(file);
    return await source.read(offset, lengthBytes);
  }
  function* newestFirst() {
    for (const { key = '', end, revision, expected, isEstimate, place } of writes.reverse())
      yield {
        key,
        revision,
        ...defined({ end: end || undefined, previous: expected, isEstimate: isEstimate || undefined }),
        read: place && (() => read(place)),
      };
  }
  return { span: { from: Math.max(from, 0), to: applied.revision, isWhole: false }, newestFirst };
}
