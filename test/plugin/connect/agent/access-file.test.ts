import { expect, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { readAccessFile } from '../../../../plugin/connect/agent/access-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const directory = temporaryFolder();

const access = { formatVersion: 1, cluster: { name: 'prod' }, nodes: [{ name: 'cp1', socket: 'cp1.sock' }] };
const text = JSON.stringify(access, null, 2);

test.each([
  ['as we write it', Buffer.from(text)],
  ['with a BOM and CRLF line endings', Buffer.from(`\uFEFF${text.replaceAll('\n', '\r\n')}`)],
  ["in UTF-16, as PowerShell's > writes it", Buffer.from(`\uFEFF${text}`, 'utf16le')],
])('reads an access file %s', async (_how, bytes) => {
  const file = join(directory, 'access.json');
  writeFileSync(file, bytes, { mode: 0o600 });
  expect(await readAccessFile(file)).toMatchObject(access);
});

test('rejects an endless file', async () => {
  await expect(readAccessFile('/dev/zero')).rejects.toMatchObject({ reason: 'access-file-unreadable', exit: 2 });
});
