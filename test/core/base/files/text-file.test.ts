import { expect, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readTextFile } from '../../../../core/base/files/text-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const directory = temporaryFolder();

const written = (bytes: Buffer) => {
  const file = join(directory, 'file');
  writeFileSync(file, bytes);
  return file;
};
const text = 'schlüssel = 1\nzwei = 2\n';

test.each([
  ['UTF-8', Buffer.from(text)],
  ['UTF-8 with a BOM', Buffer.from(`\uFEFF${text}`)],
  ['UTF-8 with Windows line endings', Buffer.from(text.replaceAll('\n', '\r\n'))],
  ["PowerShell's UTF-16", Buffer.from(`\uFEFF${text}`, 'utf16le')],
  ['big-endian UTF-16', Buffer.from(`\uFEFF${text}`, 'utf16le').swap16()],
])('reads a text file in %s', async (_how, bytes) => {
  expect(await readTextFile(written(bytes), 1024)).toBe(text);
});

test("refuses a file that isn't text, is too large or never ends", async () => {
  await expect(readTextFile(written(Buffer.from(text, 'latin1')), 1024)).rejects.toThrow(/UTF-8/);
  // Without a byte-order mark, the encoding would be a guess.
  await expect(readTextFile(written(Buffer.from('a = 1', 'utf16le')), 1024)).rejects.toThrow(/UTF-8/);
  await expect(readTextFile(written(Buffer.alloc(1025, 'a')), 1024)).rejects.toThrow(/larger than 1 KiB/);
  await expect(readTextFile('/dev/zero', 1024)).rejects.toThrow(/larger than 1 KiB/);
  expect(await readTextFile(written(Buffer.alloc(1024, 'a')), 1024)).toHaveLength(1024);
  await expect(readTextFile(join(directory, 'none'), 1024)).rejects.toMatchObject({ code: 'ENOENT' });
});
