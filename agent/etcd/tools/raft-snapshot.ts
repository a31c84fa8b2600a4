import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { readFields, wire, WireReader } from '../../../core/protobuf.ts';
import { HostRoot } from '../../host/fs/root.ts';

export interface RaftMember {
  /** Hexadecimal. */
  readonly id: string;
  readonly peerUrls: readonly string[];
}

/** Size limit for the file. In a freshly built data directory, the raft snapshot is only a few KB. */
const limitBytes = 16 * 1024 * 1024;

const children = <Entries extends v.ObjectEntries>(entries: Entries) => v.object({ Children: v.object(entries) });
const member = children({ raftAttributes: v.object({ Value: v.string() }) });
const v2Store = v.object({
  Root: children({ 0: children({ members: v.object({ Children: v.record(v.string(), member) }) }) }),
});
const raftAttributes = v.object({ peerURLs: v.array(v.string()) });

export interface RaftSnapshot {
  /** The voters' IDs in hexadecimal. This is the authoritative member list. */
  readonly voters: readonly string[];
  /** The v2 store as JSON, where etcd up to 3.4 keeps the members' addresses. Empty in versions without one. */
  readonly store: Uint8Array;
}

/**
 * Reads raft's own snapshot (`member/snap/TERM-INDEX.snap`): a checksum and a raftpb.Snapshot.
 * @throws {Error} if it is malformed.
 */
export async function readRaftSnapshot(snapFolder: string): Promise<RaftSnapshot> {
  const newest = (await readdir(snapFolder))
    .filter((name) => name.endsWith('.snap'))
    .sort()
    .at(-1);
  if (newest === undefined) throw new Error(`there is no raft snapshot in ${snapFolder}`);
  const file = await new HostRoot('/').readFile(join(snapFolder, newest), limitBytes);
  const snapshot = bytesOf(file, 2);
  const configuration = bytesOf(bytesOf(snapshot, 2), 1);
  return {
    voters: [...numbersOf(configuration, 1)].map((id) => id.toString(16)),
    store: [...readFields(snapshot)].find(({ number }) => number === 1)?.bytes ?? new Uint8Array(0),
  };
}

/** Reads a repeated integer field, packed or not. */
function* numbersOf(message: Uint8Array, number: number): Generator<bigint, void, undefined> {
  for (const field of readFields(message)) {
    if (field.number !== number) continue;
    if (field.wire !== wire.bytes) yield field.value;
    for (const packed = new WireReader(field.bytes); !packed.atEnd();) yield packed.varint();
  }
}

/** @throws {Error} if the snapshot has no valid v2 store. */
export function membersOf({ store }: RaftSnapshot): readonly RaftMember[] {
  const { Root } = v.parse(v2Store, JSON.parse(Buffer.from(store).toString('utf8')));
  return Object.entries(Root.Children[0].Children.members.Children).map(([id, { Children }]) => ({
    id,
    peerUrls: v.parse(raftAttributes, JSON.parse(Children.raftAttributes.Value)).peerURLs,
  }));
}

function bytesOf(message: Uint8Array, number: number): Uint8Array {
  for (const found of readFields(message)) if (found.number === number) return found.bytes;
  throw new Error(`the raft snapshot has no field ${number}`);
}
