import { open } from 'node:fs/promises';
import { Database } from '../../../core/bbolt/database.ts';
import { openFile } from '../../../core/files/source.ts';

/**
 * Makes etcd forget the leases (which would expire and delete events), alarms and the authentication switch (which would
 * lock out the API server) of a scratch copy, while it keeps every key. Each bucket's name gets the preceding last
 * letter, which keeps the names in order; etcd then creates an empty bucket under the old name.
 */
export async function hideBuckets(scratchDatabase: string): Promise<void> {
  const letters = new Map<number, number>();
  {
    await using source = await openFile(scratchDatabase);
    const { root } = await Database.open(source);
    for (const name of ['alarm', 'auth', 'lease']) {
      const found = await root.find(Buffer.from(name));
      if (found !== undefined)
        letters.set(found.page.place.offset + found.page.keyEnd(found.first) - 1, name.charCodeAt(name.length - 1));
    }
  }
  await using file = await open(scratchDatabase, 'r+');
  for (const [offset, letter] of letters) await file.write(Buffer.of(letter - 1), 0, 1, offset);
}
