import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { expect, test } from '@jest/globals';
import { resolveWebhookUrls } from '../../../../core/backups/flags/schedule-flags.ts';
import { catchFailure } from '../../../../core/base/errors/failure.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const folder = temporaryFolder();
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
])('reads the webhook URLs from a file that contains %j', async (text, urls) => {
  expect(await resolveWebhookUrls([fileWith(text)])).toEqual(urls);
});

test.each<[string, () => string, string]>([
  ['a file with only a comment', () => fileWith(`# ${url}\n`), 'the file has no URL'],
  [
    'a file with a URL that has no scheme',
    () => fileWith(`${url}\nhooks.example/VERYSECRET\n`),
    'line 2 is not one URL',
  ],
  ['a file with two URLs on one line', () => fileWith(`${url} ${url}`), 'line 1 is not one URL'],
  [
    'a file with an unexpanded variable',
    () => fileWith('https://hooks.example/VERYSECRET/${TOKEN}'),
    'line 1 refers to a variable',
  ],
  ['a URL without a scheme', () => 'hooks.example/T0/VERYSECRET', '--notify hooks.example/... names no'],
  ['a URL with a misspelled scheme', () => 'htps://hooks.example/T0/VERYSECRET', '--notify hooks.example/... names no'],
  ['the path of a missing file', () => 'secrets/webhook.txt', '--notify secrets/webhook.txt names no'],
])('--notify rejects %s without revealing the secret', async (_, given, words) => {
  const failure = await catchFailure(resolveWebhookUrls([given()]));
  expect(failure).toMatchObject({ exit: 2, message: expect.stringContaining(words) as unknown });
  expect(inspect(failure)).not.toContain('VERYSECRET');
});
