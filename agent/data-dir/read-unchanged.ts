import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { fallbackOn } from '../../core/failure.ts';
import { scaledDelayMs } from '../../core/time-scale.ts';

/**
 * How long the files must be unchanged for etcd to count as idle. With a quorum and an API server, etcd writes every
 * second or two as leases are renewed.
 */
const quietForMs = scaledDelayMs(3_000);

/**
 * Runs `read` on a member's database, provided that nothing writes to the database meanwhile. If etcd has the database
 * open, etcd must also have been idle for a few seconds, as it is while waiting for a quorum.
 * @returns undefined if the database was written to, even if `read` failed.
 */
export async function readIfUnchanged<Value>(
  snap: string,
  { isOpen }: { readonly isOpen: boolean },
  read: () => Promise<Value>,
): Promise<Value | undefined> {
  const before = await fingerprint(snap);
  if (isOpen && before.changedAgoMs < quietForMs) return undefined;
  const isUnwritten = async () => (await fingerprint(snap)).text === before.text;
  try {
    const value = await read();
    return (await isUnwritten()) ? value : undefined;
  } catch (thrown) {
    if (await isUnwritten()) throw thrown;
    return undefined;
  }
}

/**
 * The sizes and mtimes of all files; any write changes one of them. A missing directory is left for `read` to report.
 */
async function fingerprint(folder: string): Promise<{ readonly text: string; readonly changedAgoMs: number }> {
  const names = (await unlessGone(readdir(folder))) ?? [];
  const files = await Promise.all(
    names.sort().map(async (name) => {
      const found = await unlessGone(stat(join(folder, name), { bigint: true }));
      // Deleted since the listing.
      if (found === undefined) return { text: `${name} gone`, changedMs: Date.now() };
      return { text: `${name} ${found.size} ${found.mtimeNs}`, changedMs: Number(found.mtimeMs) };
    }),
  );
  return {
    text: files.map(({ text }) => text).join('\n'),
    changedAgoMs: Date.now() - Math.max(...files.map(({ changedMs }) => changedMs)),
  };
}

async function unlessGone<Value>(reading: Promise<Value>): Promise<Value | undefined> {
  return await reading.catch(fallbackOn(['ENOENT', 'ENOTDIR'], undefined));
}
