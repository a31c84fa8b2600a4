/** Finds out which nodes serve, and where the writes are. Uses none of the product's code, which it has to judge. */
import { randomInt } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { glob } from 'node:fs/promises';
import { base64, callEtcd, type Callable } from '../../../support/local/call-etcd.ts';
import { prefix, valueOf, type Scene } from '../scene.ts';
import type { Serving } from './judge.ts';

const answerTimeoutMs = 2_000;

interface Members {
  readonly memberOf: (node: string) => Callable;
  readonly range: readonly [from: string, to: string];
  /** Picks the test's writes from the keys and values in that range, which are in base64. */
  readonly writesAmong: (values: ReadonlyMap<string, string | undefined>) => readonly string[];
}

export function whoServes(scene: Scene, nodes: readonly string[]): Promise<Serving> {
  return probeMembers(nodes, {
    memberOf: (node) => scene.cluster.member(node),
    range: [`${prefix}k`, `${prefix}l`],
    writesAmong: (values) => [...scene.written].filter((key) => values.get(base64(key)) === base64(valueOf(key))),
  });
}

/**
 * Grants a lease through each node, and groups the nodes by the leases that they see. A grant goes through raft and
 * fails at the quota like any write, but changes neither the keys nor the revision. IDs can't tell clusters apart,
 * because a copied or forced member keeps them.
 */
export async function probeMembers(
  nodes: readonly string[],
  { memberOf, range: [from, to], writesAmong }: Members,
): Promise<Serving> {
  const call = <Reply>(node: string, method: string, body: object) =>
    callEtcd<Reply>(memberOf(node), method, body, answerTimeoutMs).catch(() => undefined);
  const granted = await Promise.all(
    nodes.map((node) => call<{ ID: string }>(node, 'lease/grant', { TTL: 3600, ID: randomInt(1, 2 ** 47) })),
  );
  const served = new Map<string, Set<string>>();
  const views = await Promise.all(
    nodes.map(async (node, at) => {
      const range = { key: base64(from), range_end: base64(to) };
      const reply = await call<{ kvs?: { key: string; value?: string }[] }>(node, 'kv/range', range);
      if (reply === undefined) return [];
      const values = new Map(reply.kvs?.map(({ key, value }) => [key, value]));
      served.set(node, new Set(writesAmong(values)));
      const { leases = [] } = (await call<{ leases?: { ID: string }[] }>(node, 'lease/leases', {})) ?? {};
      const sees = nodes.filter((_, other) => leases.some(({ ID }) => ID === granted[other]?.ID));
      // An etcd whose log is behind its database answers a grant, but doesn't apply it.
      return granted[at] !== undefined && sees.includes(node) ? [{ node, first: sees[0] }] : [];
    }),
  );
  const groups = Map.groupBy(views.flat(), ({ first }) => first);
  return { clusters: [...groups.values()].map((group) => group.map(({ node }) => node)), served };
}

/** The acknowledged writes whose values are in the databases and logs below these folders. */
export async function writesIn(scene: Pick<Scene, 'written'>, folders: readonly string[]): Promise<Set<string>> {
  const found = new Set<string>();
  for await (const file of glob(folders.map((folder) => `${folder}/{snap/db,wal/*.wal}`))) {
    const bytes = await usedPart(file);
    for (const key of scene.written) if (!found.has(key) && bytes.includes(valueOf(key))) found.add(key);
  }
  return found;
}

const zeros = Buffer.alloc(256 * 1024);

/** Skips the unused end of a log file, which is 64 MB long from the start. A file that has just gone is empty. */
async function usedPart(file: string): Promise<Buffer> {
  const pieces: Buffer[] = [];
  try {
    for await (const piece of createReadStream(file, { highWaterMark: zeros.length }) as AsyncIterable<Buffer>) {
      if (file.endsWith('.wal') && piece.equals(zeros)) break;
      pieces.push(piece);
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
  return Buffer.concat(pieces);
}
