import { open, readFile, rename, rm } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { decodeJson } from '../../core/protocol/decode.ts';
import { setBack } from '../../core/protocol/messages.ts';
import { SerialQueue } from '../../core/serial-queue.ts';
import { isThere } from '../host/fs/durable.ts';

const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
/** Within the state directory. */
export const memoryFile = 'member.json';

/** What the agent remembers of its node's member, and compares with what comes back. Paths are the host's own. */
const knownMember = v.object({
  memberId: v.string(),
  clusterId: v.string(),
  dataDir: v.string(),
  walDir: v.optional(v.string()),
  /** The file system of its data, by where it is mounted; and whom the directory belongs to. */
  mountPoint: v.string(),
  owner: v.object({ uid: count, gid: count, mode: count }),
  seenAt: v.string(),
  /** What its log had: an entry that was committed, and a record by which the log is known again. Absent until it has been seen for long enough. */
  log: v.optional(
    v.object({ term: count, index: count, mark: v.object({ file: v.string(), offset: count, crc: count }) }),
  ),
  /** The newest that etcd itself has told. */
  revision: v.optional(count),
  /** Where the other members hear each other. */
  otherPeerUrls: v.array(v.string()),
  setBack: v.optional(setBack),
});
export type KnownMember = v.InferOutput<typeof knownMember>;

/** By state directory. One after the other: a look that has begun must not write down again what a step has just had forgotten. */
const queues = new Map<string, SerialQueue>();

export function serially<Value>(stateDirectory: string, action: () => Promise<Value>): Promise<Value> {
  const queue = queues.get(stateDirectory) ?? new SerialQueue();
  queues.set(stateDirectory, queue);
  return queue.run(action);
}

/** Undefined where nothing is known; a file that makes no sense is nothing known either. */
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

/** One flush, as it may lie on the disk that etcd flushes its log to. After a power cut it is this or the one before. */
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
  if (await isThere(path)) await rm(path);
}
