import { afterAll, expect, test } from '@jest/globals';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { orFailure } from '../../../../core/failure.ts';
import { webhooksOf } from '../../../../plugin/commands/schedule/webhooks.ts';

const folder = mkdtempSync(join(tmpdir(), 'webhooks-'));
afterAll(() => rmSync(folder, { recursive: true }));
const url = 'https://hooks.example/T0/VERYSECRET?a=b#c';

function fileWith(text: string): string {
  writeFileSync(join(folder, 'webhook.txt'), text);
  return join(folder, 'webhook.txt');
}

test.each([
  [`# the channel #ops\r\n\r\n${url}  # since May\r\n`, [url]],
  [`"${url}"`, [url]],
  [`export SLACK_WEBHOOK="${url}"\n`, [url]],
  [`${url}\nexec://mail\n`, [url, 'exec://mail']],
])('reads the file %j', async (text, urls) => {
  expect(await webhooksOf([fileWith(text)])).toEqual(urls);
});

test.each<[() => string, string]>([
  [() => fileWith(`# ${url}\n`), 'the file has no URL'],
  [() => fileWith(`${url}\nhooks.example/VERYSECRET\n`), 'line 2 is not one URL'],
  [() => fileWith(`${url} ${url}`), 'line 1 is not one URL'],
  [() => fileWith('https://hooks.example/VERYSECRET/${TOKEN}'), 'line 1 refers to a variable'],
  [() => 'hooks.example/T0/VERYSECRET', '--notify hooks.example/... names no'],
  [() => 'htps://hooks.example/T0/VERYSECRET', '--notify hooks.example/... names no'],
  [() => 'secrets/webhook.txt', '--notify secrets/webhook.txt names no'],
])('rejects an invalid webhook without revealing it (%#)', async (given, words) => {
  const failure = await orFailure(webhooksOf([given()]));
  expect(failure).toMatchObject({ exit: 2, message: expect.stringContaining(words) as unknown });
  expect(inspect(failure)).not.toContain('VERYSECRET');
});
