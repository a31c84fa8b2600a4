import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { systemCode } from '../../core/failure.ts';
import { scaled } from '../../core/time-scale.ts';

/** Where there is a quorum and an API server, etcd writes every second or two: leases are renewed. */
const quietForMs = scaled(3_000);

/**
 * Reads a member's database if nothing writes to it meanwhile and, while etcd has it open, has not for some seconds. An etcd that waits for its
 * quorum does not write there. @returns undefined if it was written to, even if `read` failed.
 */
export async function readUnchanged<Value>(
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

/** By sizes and times of all files: what etcd writes changes the one or the other. Of a folder that is not there nothing: that is for `read` to say. */
async function fingerprint(folder: string): Promise<{ readonly text: string; readonly changedAgoMs: number }> {
  const names = (await unlessGone(readdir(folder))) ?? [];
  const files = await Promise.all(
    names.sort().map(async (name) => {
      const found = await unlessGone(stat(join(folder, name), { bigint: true }));
      // Deleted between the two looks, just now.
      if (found === undefined) return { text: `${name} gone`, changedMs: Date.now() };
      return { text: `${name} ${found.size} ${found.mtimeNs}`, changedMs: Number(found.mtimeMs) };
    }),
  );
  return {
    text: files.map(({ text }) => text).join('\n'),
    changedAgoMs: Date.now() - Math.max(...files.map(({ changedMs }) => changedMs)),
  };
}

async function unlessGone<Value>(looking: Promise<Value>): Promise<Value | undefined> {
  try {
    return await looking;
  } catch (thrown) {
    if (systemCode(thrown) === 'ENOENT' || systemCode(thrown) === 'ENOTDIR') return undefined;
    throw thrown;
  }
}
