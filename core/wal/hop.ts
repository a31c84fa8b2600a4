import type { RandomAccess } from '../files/source.ts';
import { frameBytes, mostHeadBytes, readFrame, readHead, type RecordHead } from './record.ts';
import { Window } from './window.ts';

export interface HoppedRecord extends RecordHead {
  readonly offset: number;
  /** The beginning of its data: of an entry its head, of a state and of a raft snapshot all of it. */
  readonly start: Buffer;
  /** Nothing is behind it yet: etcd may be in the middle of writing it. */
  readonly isLast: boolean;
}

/** Steps over the records of a segment without checking their checksums, a thousand times faster than reading it. @throws {NotProtobuf} */
export async function* skipThroughRecords(
  source: RandomAccess,
  from = 0,
): AsyncGenerator<HoppedRecord, void, undefined> {
  const window = new Window(source);
  for (let offset = from, frame = await frameAt(window, offset); frame !== undefined;) {
    const { recordBytes, paddingBytes } = frame;
    const at = offset + frameBytes;
    const next = at + recordBytes + paddingBytes;
    if (next > window.sizeBytes) return;
    const first = Buffer.from(await window.upTo(at, 2 * mostHeadBytes));
    const following = await frameAt(window, next);
    const head = readHead(first, recordBytes);
    const start = first.subarray(head.dataOffset, Math.min(recordBytes, first.length));
    yield { ...head, offset, start, isLast: following === undefined };
    [offset, frame] = [next, following];
  }
}

async function frameAt(window: Window, offset: number) {
  return window.sizeBytes - offset < frameBytes ? undefined : readFrame(await window.bytes(offset, frameBytes));
}
