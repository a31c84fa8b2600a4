import { expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdtempDisposable, readdir } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { receiveFile } from '../../../../agent/host/fs/receive-file.ts';

test('reports a full disk as ENOSPC, and frees the space again', async () => {
  await using disk = await mkdtempDisposable(join(tmpdir(), 'full-'));
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64k', 'tmpfs', disk.path]);
  using _ = { [Symbol.dispose]: () => void execFileSync('umount', [disk.path]) };
  const bytes = Buffer.alloc(100_000);
  const expected = { file: 'snapshot.db', sizeBytes: bytes.length, sha256: '' };
  const received = receiveFile(expected, Readable.from([bytes]), { folder: disk.path, node: 'n1' }, () => undefined);
  await expect(received).rejects.toThrow('ENOSPC');
  expect(await readdir(disk.path)).toEqual([]);
});
