import { expect, test } from '@jest/globals';
import { generatePemKeyPair } from '../../../../../core/cluster/access/certificates.ts';
import { refused, secret, taken, type Input } from './read.ts';

const url = 'gs://bucket/prod';
const account = {
  type: 'service_account',
  client_email: 'a@b',
  private_key: generatePemKeyPair().key,
  private_key_id: secret,
};
const keyWith = (more: object) => JSON.stringify({ ...account, ...more });
const key = keyWith({});

test.each<[string, Input]>([
  ['a JSON file', `${key}\n`],
  ['a base64-encoded file', Buffer.from(key).toString('base64')],
  ['a file of variables', `GOOGLE_CREDENTIALS='${key}'\n`],
  ['a Secret', { secret: { bucket: 'x', 'serviceaccount.json': key } }],
  ['the environment', { environment: { FIREBASE_KEY: keyWith({ client_email: 'c@d' }), GOOGLE_CREDENTIALS: key } }],
])('reads a service account key from %s', async (_what, input) => {
  expect((await taken(url, input)).credentials).toEqual({ kind: 'google', key });
});

test.each<[string, Input, string]>([
  ['external_account credentials', `{"type":"external_account","x":"${secret}"}`, 'JSON key'],
  ['a truncated key file', key.slice(0, -2), 'not valid JSON'],
  ['a damaged private key', keyWith({ private_key: secret }), 'private_key is damaged'],
  [
    'a custom universe_domain without an endpoint',
    keyWith({ universe_domain: 'x.example' }),
    'https://storage.x.example',
  ],
  ['a Secret with two different keys', { secret: { a: key, b: keyWith({ client_email: 'c@d' }) } }, 'a and b disagree'],
  ["another service's variable", { environment: { FIREBASE_KEY: key } }, 'JSON key'],
  ['a missing file', { environment: { GOOGLE_APPLICATION_CREDENTIALS: `/${secret}` } }, 'ENOENT'],
])('refuses %s without showing the secret', async (_what, input, why) => {
  expect(await refused(url, input)).toContain(why);
});
