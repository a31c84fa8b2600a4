import { expect, test } from '@jest/globals';
import fc from 'fast-check';
import { listKeys } from '../../../plugin/keys/list-keys.ts';
import { openScreen } from '../report/screen.ts';

async function lineOf(key: Buffer, value: Buffer): Promise<string> {
  const { terminal, written } = openScreen();
  const reader = { keysWithValues: () => ReadableStream.from([{ key: key.toString('latin1'), value }]) };
  await listKeys({ reader: reader as never, prefix: '', withValues: true, isJson: false, terminal });
  await terminal.flush();
  return written.stdout;
}

function parseField(text: string): Buffer {
  if (text.startsWith('base64:')) return Buffer.from(text.slice('base64:'.length), 'base64');
  return Buffer.from(text.startsWith('"') ? String(JSON.parse(text)) : text);
}

test('prints ordinary text as it is', async () => {
  expect(await lineOf(Buffer.from('/app/grün 1'), Buffer.from('{"a": 1}'))).toBe('/app/grün 1\t{"a": 1}\n');
});

test('prints every key and value in a form that can be reversed', async () => {
  const pieces = ['a', '/', ' ', '\n', '\r', '\t', '\0', '"', '\\', 'ü', 'base64:', '\u001b[31m', '\u202e', '\ufffd'];
  const piece = fc.constantFrom(Buffer.from([0xff]), ...pieces.map((text) => Buffer.from(text)));
  const bytes = fc.array(piece, { maxLength: 4 }).map((parts) => Buffer.concat(parts));
  await fc.assert(
    fc.asyncProperty(bytes, bytes, async (key, value) => {
      const line = await lineOf(key, value);
      expect(line).toMatch(/^[^\t\n]*\t[^\t\n]*\n$/);
      expect(line.slice(0, -1).split('\t').map(parseField)).toEqual([key, value]);
    }),
    { numRuns: 500 },
  );
});
