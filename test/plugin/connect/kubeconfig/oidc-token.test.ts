/** Tests the `oidc` auth provider against an issuer on loopback that accepts each refresh-token only once. */
import { afterAll, beforeAll, beforeEach, expect, test } from '@jest/globals';
import { readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { stringify } from 'yaml';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../../core/cluster/access/certificates.ts';
import { readKubeconfig } from '../../../../plugin/connect/kubeconfig/kubeconfig-file.ts';
import { setImmediate } from 'node:timers/promises';
import { clearCachedLogins } from '../../../../plugin/connect/kubeconfig/logins.ts';
import { oidcToken } from '../../../../plugin/connect/kubeconfig/oidc-token.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const authority = createCertificateAuthority({ clusterName: 'issuer' });
const { key, publicKey } = generatePemKeyPair();
const { certificate } = issueCertificate({ authority, publicKey, name: 'i', role: 'agent', dnsName: 'localhost' });
const work = temporaryFolder();
let file: string;
/** Whether the issuer expects the client ID and secret in a header or in the form body. */
let takes: 'header' | 'form';
let refreshed: number;

const issuer = createServer({ key, cert: certificate }, (request, response) => {
  const answer = (status: number, body: object) => response.writeHead(status).end(JSON.stringify(body));
  const url = `https://localhost:${(issuer.address() as AddressInfo).port}`;
  if (request.url === '/x/.well-known/openid-configuration') {
    return void answer(200, { token_endpoint: `${url}/token` });
  }
  void text(request).then((body) => {
    const form = new URLSearchParams(body);
    const inForm = `${form.get('client_id')}:${form.get('client_secret')}`;
    const inHeader = Buffer.from((request.headers.authorization ?? '').replace('Basic ', ''), 'base64').toString();
    if ((takes === 'form' ? inForm : inHeader) !== 'me:s%3A') return answer(401, { error: 'invalid_client' });
    if (form.get('refresh_token') !== `r${refreshed}`) return answer(400, { error: 'invalid_grant' });
    refreshed += 1;
    return answer(200, { id_token: tokenFor(60), refresh_token: `r${refreshed}` });
  });
});

const tokenFor = (seconds: number) =>
  ['{}', JSON.stringify({ exp: Math.floor(Date.now() / 1000) + seconds, n: refreshed }), 's']
    .map((part) => Buffer.from(part).toString('base64url'))
    .join('.');

function kubeconfig(config: Readonly<Record<string, string>>): void {
  const port = (issuer.address() as AddressInfo).port;
  const known = {
    'idp-issuer-url': `https://localhost:${port}/x/`,
    'client-id': 'me',
    'idp-certificate-authority-data': Buffer.from(authority.certificate).toString('base64'),
  };
  const user = { 'auth-provider': { name: 'oidc', config: { ...known, ...config } } };
  const users = [
    { name: 'other', user: { token: 't' } },
    { name: 'u', user },
  ];
  writeFileSync(file, `# mine\n${stringify({ 'current-context': 'x', users })}`, { mode: 0o600 });
}
const inFile = () => readKubeconfig(file).users[1]?.authProvider?.config ?? {};
async function token(): Promise<string | undefined> {
  const user = readKubeconfig(file).users[1];
  if (user === undefined) throw new Error('no user');
  return (await oidcToken(user, { environment: {} })).token;
}

beforeAll(async () => {
  file = join(work, 'config');
  await listenLocally(issuer);
});
afterAll(() => {
  issuer.close();
  issuer.closeAllConnections();
});
beforeEach(() => {
  clearCachedLogins();
  [refreshed, takes] = [0, 'header'];
});

test('uses a valid id-token without refreshing it', async () => {
  const good = tokenFor(60);
  kubeconfig({ 'id-token': good });
  expect(await token()).toBe(good);
  expect(refreshed).toBe(0);
});

test.each(['header', 'form'] as const)(
  'refreshes an expired id-token once for concurrent callers, with the secret in the %s',
  async (how) => {
    takes = how;
    const secret = how === 'header' ? 's:' : 's%3A';
    kubeconfig({ 'id-token': tokenFor(5), 'refresh-token': 'r0', 'client-secret': secret });
    const [first, second] = await Promise.all([token(), token()]);
    expect(second).toBe(first);
    expect(inFile()).toMatchObject({ 'id-token': first, 'refresh-token': 'r1', 'client-id': 'me' });
    expect(readFileSync(file, 'utf8')).toMatch(/^# mine\n/);
    expect(statSync(file).mode & 0o777).toBe(0o600);
    // Simulate a later run of the program.
    kubeconfig({ ...inFile(), 'id-token': '' });
    clearCachedLogins();
    await token();
    expect(inFile()).toMatchObject({ 'refresh-token': 'r2' });
  },
);

test('uses the refresh-token only once if the cached login is cleared during a refresh', async () => {
  takes = 'header';
  kubeconfig({ 'id-token': tokenFor(5), 'refresh-token': 'r0', 'client-secret': 's:' });
  const first = token();
  await setImmediate();
  clearCachedLogins();
  expect(await token()).toBe(await first);
  expect(refreshed).toBe(1);
});

test.each([
  [{}, 'the id-token has expired, and renewing it requires refresh-token, client-id and idp-issuer-url'],
  [{ 'refresh-token': 'old', 'client-secret': 's:' }, /localhost:\d+\/token answers 400: invalid_grant$/],
  [{ 'id-token': 'x.y.z' }, 'the id-token is not a JSON Web Token'],
])('refuses the OIDC settings %j with: %s', async (config, message) => {
  kubeconfig(config);
  await expect(token()).rejects.toThrow(message);
});
