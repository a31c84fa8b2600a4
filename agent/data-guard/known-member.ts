import { open, readFile, rename } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { decodeJson } from '../../core/protocol/decode.ts';
import { setBack } from '../../core/protocol/messages.ts';
import { SerialQueue } from '../../core/serial-queue.ts';
import { isThere, removeDurably } from '../host/fs/durable.ts';

const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
/** Relative to the state directory. */
export const memoryFile = 'member.json';

/** What the agent remembers about its node's member, to compare with after a restart. Paths are host paths. */
const knownMember = v.object({
  memberId: v.string(),
  clusterId: v.string(),
  dataDir: v.string(),
  walDir: v.optional(v.string()),
  /** The mount point of the data's file system; `owner` is the data directory's owner. */
  mountPoint: v.string(),
  owner: v.object({ uid: count, gid: count, mode: count }),
  seenAt: v.string(),
  /**
   * A committed log entry, and a record that identifies this log. Absent until the member has been observed long
   * enough.
   */
  log: v.optional(
    v.object({ term: count, index: count, mark: v.object({ file: v.string(), offset: count, crc: count }) }),
  ),
  /** The latest revision that etcd reported. */
  revision: v.optional(count),
  otherPeerUrls: v.array(v.string()),
  setBack: v.optional(setBack),
});
export type KnownMember = v.InferOutput<typeof knownMember>;

/** One queue per state directory, so that a check in progress can't rewrite a record that a step has just dropped. */
const queues = new Map<string, SerialQueue>();

export function serially<Value>(stateDirectory: string, action: () => Promise<Value>): Promise<Value> {
  const queue = queues.get(stateDirectory) ?? new SerialQueue();
  queues.set(stateDirectory, queue);
  return queue.run(action);
}

/** Undefined if the file is missing or invalid. */
export async function readKnown(stateDirectory: string): Promise<KnownMember | undefined> {
  return parseKnown(await readFile(join(stateDirectory, memoryFile), 'utf8').catch(() => ''));
}

export function parseKnown(text: string): KnownMember | undefined {
  try {
    return decodeJson(knownMember, text, { what: memoryFile });
  } catch {
    return undefined;
  }
}

/**
 * Writes the record with a single flush, because etcd's log may share this disk. A power cut leaves either this version
 * or the previous one.
 */
export async function writeKnown(stateDirectory: string, known: KnownMember): Promise<void> {
  const path = join(stateDirectory, memoryFile);
  {
    await using file = await open(`${path}.part`, 'w', 0o600);
    await file.writeFile(JSON.stringify(known));
    await file.datasync();
  }
  await rename(`${path}.part`, path);
}

export async function dropKnown(stateDirectory: string): Promise<void> {
  const path = join(stateDirectory, memoryFile);
  if (await isThere(path)) await removeDurably(path);
}
