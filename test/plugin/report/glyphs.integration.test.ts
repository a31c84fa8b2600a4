/** The locale is read at startup, so each test runs its own process. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { expect, test } from '@jest/globals';

const folder = new URL('../../../plugin/report/', import.meta.url).href;
const program = `
  const { Terminal } = await import('${folder}terminal.ts');
  const { Progress } = await import('${folder}progress.ts');
  const { renderTable } = await import('${folder}table.ts');
  const { renderFailure } = await import('${folder}failure.ts');
  const { glyphs } = await import('${folder}glyphs.ts');
  process.stderr.isTTY = true;
  const { stdin, stdout, stderr, env } = process;
  const terminal = new Terminal({ stdin, stdout, stderr, env });
  const columns = [{ header: 'a', cell: (text) => text, canShrink: true }];
  for (const line of renderTable(columns, ['what does not fit at all, an agent’s word…'], { widthColumns: 20 })) terminal.print(line + '\\n');
  terminal.note(renderFailure(new Error('the server’s “word”…'), { verbose: false }));
  using bytes = new Progress(terminal, 'moving');
  bytes.bytes(50, 100);
  using waiting = new Progress(terminal, 'waiting');
  await new Promise((done) => setTimeout(done, 900));
  terminal.print(glyphs.full + 'größe…\\n');
`;

async function shown(locale: Readonly<Record<string, string>>): Promise<string> {
  const { PATH = '' } = process.env;
  const parameters = ['--no-warnings', '--input-type=module', '-e', program];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, parameters, { env: { PATH, ...locale } });
  return stdout + stderr;
}

test.each([{ LC_ALL: 'POSIX', LANG: 'C.UTF-8' }, { LC_CTYPE: 'de_DE.ISO-8859-1' }])(
  'prints only ASCII under %j, except in data',
  async (locale) => {
    const text = await shown(locale);
    expect(text).toContain('größe…');
    expect(text.replace('größe…', '')).toMatch(/^[\x00-\x7f]*$/);
    expect(text).toContain('what does not fit...');
    expect(text).toContain('##################------------------');
  },
);

test('prints non-ASCII glyphs under UTF-8', async () => {
  expect(await shown({ LC_ALL: 'C.utf8', LANG: 'C' })).toMatch(/fit a…[^]*█░/);
});
