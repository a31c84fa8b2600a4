import { execFile } from 'node:child_process';
import { cp, mkdir, rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { beforeAll, expect, test } from '@jest/globals';
import type { TlsFiles } from '../../../agent/config-files/options.ts';
import { chooseCredentials } from '../../../agent/etcd/credentials.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const run = promisify(execFile);
const model = temporaryFolder();

/** Real certificates from openssl, in kubeadm's layout. */
beforeAll(async () => {
  await mkdir(join(model, 'pki/etcd'), { recursive: true });
  await authority('pki/etcd/ca');
  await authority('other-ca');
  await issue('pki/etcd/server', 'serverAuth,clientAuth', 'DNS:cp1,IP:127.0.0.1');
  await issue('pki/etcd/peer', 'serverAuth,clientAuth', 'DNS:cp1');
  await issue('pki/etcd/healthcheck-client', 'clientAuth');
  await issue('pki/apiserver-etcd-client', 'clientAuth');
  await issue('server-only', 'serverAuth', 'DNS:cp1');
  await issue('stranger', 'clientAuth', undefined, 'other-ca');
  await issue('one-day', 'clientAuth', undefined, undefined, 1);
}, 60_000);

async function openssl(...words: string[]): Promise<void> {
  await run('openssl', words, { cwd: model });
}
async function authority(stem: string): Promise<void> {
  await openssl(
    ...`req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=${stem.replaceAll('/', '-')} -days 30`.split(
      ' ',
    ),
    '-keyout',
    `${stem}.key`,
    '-out',
    `${stem}.crt`,
  );
}
async function issue(stem: string, uses: string, names?: string, ca = 'pki/etcd/ca', validDays = 10): Promise<void> {
  await writeFile(
    join(model, 'ext'),
    `extendedKeyUsage=${uses}\n${names === undefined ? '' : `subjectAltName=${names}\n`}`,
  );
  await openssl(
    ...'req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=x -out request'.split(' '),
    '-keyout',
    `${stem}.key`,
  );
  await openssl(
    'x509',
    '-req',
    '-in',
    'request',
    '-CA',
    `${ca}.crt`,
    '-CAkey',
    `${ca}.key`,
    '-CAcreateserial',
    '-days',
    String(validDays),
    '-extfile',
    'ext',
    '-out',
    `${stem}.crt`,
  );
}

const tls: TlsFiles = {
  certFile: '/pki/etcd/server.crt',
  keyFile: '/pki/etcd/server.key',
  trustedCaFile: '/pki/etcd/ca.crt',
  clientCertAuth: true,
  peer: { certFile: '/pki/etcd/peer.crt', keyFile: '/pki/etcd/peer.key' },
};
const days = (count: number) => new Date(Date.now() + count * 86_400_000);

/** Chooses credentials from a copy of the certificates, after applying `change` to it. */
async function choose(
  change: (folder: string) => Promise<unknown>,
  options: { readonly tls?: Partial<TlsFiles>; readonly now?: Date; readonly clientUrl?: string } = {},
) {
  const folder = temporaryFolder();
  await cp(model, folder, { recursive: true });
  await change(folder);
  return await chooseCredentials({
    clientUrl: 'https://127.0.0.1:2379',
    root: new HostFilesystem(folder),
    ...options,
    tls: { ...tls, ...options.tls },
  });
}
const remove =
  (...stems: string[]) =>
  async (folder: string) =>
    Promise.all(stems.map((stem) => rm(join(folder, `pki/${stem}.crt`))));
const replace = (stem: string, by: string) => async (folder: string) => {
  await rename(join(folder, `${by}.crt`), join(folder, `pki/${stem}.crt`));
  await rename(join(folder, `${by}.key`), join(folder, `pki/${stem}.key`));
};

test.each([
  ['prefers the health check client certificate', async () => Promise.resolve(), '/pki/etcd/healthcheck-client.crt'],
  [
    "uses the API server's client certificate if the health check certificate is missing",
    remove('etcd/healthcheck-client'),
    '/pki/apiserver-etcd-client.crt',
  ],
  [
    'uses the peer certificate if both client certificates are missing',
    remove('etcd/healthcheck-client', 'apiserver-etcd-client'),
    '/pki/etcd/peer.crt',
  ],
  [
    'uses the server certificate if it is the only one',
    remove('etcd/healthcheck-client', 'apiserver-etcd-client', 'etcd/peer'),
    '/pki/etcd/server.crt',
  ],
  [
    'skips a certificate that is valid only for servers',
    replace('etcd/healthcheck-client', 'server-only'),
    '/pki/apiserver-etcd-client.crt',
  ],
  [
    'skips a certificate from another CA',
    replace('etcd/healthcheck-client', 'stranger'),
    '/pki/apiserver-etcd-client.crt',
  ],
  [
    "skips a certificate whose key doesn't match",
    async (folder: string) => cp(join(folder, 'stranger.key'), join(folder, 'pki/etcd/healthcheck-client.key')),
    '/pki/apiserver-etcd-client.crt',
  ],
  [
    "skips a certificate that can't be parsed",
    async (folder: string) => writeFile(join(folder, 'pki/etcd/healthcheck-client.crt'), 'x'),
    '/pki/apiserver-etcd-client.crt',
  ],
])('to connect to etcd, %s', async (_, change, chosen) => {
  const { certificateFile, certificate, key, ca } = await choose(change);
  expect(certificateFile).toBe(chosen);
  expect([certificate, key, ca].map((pem) => pem?.toString().includes('-----BEGIN'))).toEqual([true, true, true]);
});

test('names the file and date of an expired certificate', async () => {
  await expect(choose(async () => Promise.resolve(), { now: days(11) })).rejects.toMatchObject({
    reason: 'certificate-expired',
    what: expect.stringContaining('/pki/etcd/server.crt'),
    why: expect.stringContaining(days(10).toISOString().slice(0, 10)),
  });
});

test('skips an expired client certificate, and names it if no other is usable', async () => {
  const expire = replace('etcd/healthcheck-client', 'one-day');
  expect((await choose(expire, { now: days(2) })).certificateFile).toBe('/pki/apiserver-etcd-client.crt');
  const changes = [expire, remove('apiserver-etcd-client', 'etcd/peer'), replace('etcd/server', 'server-only')];
  const leaveNone = (folder: string) => Promise.all(changes.map((change) => change(folder)));
  await expect(choose(leaveNone, { now: days(2) })).rejects.toMatchObject({
    what: 'the certificate /pki/etcd/healthcheck-client.crt has expired',
  });
});

test("fails if the server certificate can't be parsed", async () => {
  await expect(choose((folder) => writeFile(join(folder, 'pki/etcd/server.crt'), 'x'))).rejects.toMatchObject({
    what: 'cannot use /pki/etcd/server.crt',
    why: 'it contains no certificate',
  });
});

test('rejects a certificate that is not valid yet', async () => {
  await expect(choose(async () => Promise.resolve(), { now: days(-1) })).rejects.toMatchObject({
    reason: 'certificate-not-yet-valid',
  });
});

test.each([
  ['the CA certificate', remove('etcd/ca'), 'certificate-unreadable', '/pki/etcd/ca.crt'],
  ['the server certificate', remove('etcd/server'), 'certificate-unreadable', '/pki/etcd/server.crt'],
])('fails if %s is missing', async (_, change, reason, file) => {
  await expect(choose(change)).rejects.toMatchObject({ reason, what: expect.stringContaining(file) });
});

test('fails if no certificate is usable as a client certificate, unless etcd requires none', async () => {
  const change = async (folder: string) => {
    await remove('etcd/healthcheck-client', 'apiserver-etcd-client', 'etcd/peer')(folder);
    await replace('etcd/server', 'server-only')(folder);
  };
  await expect(choose(change)).rejects.toMatchObject({
    reason: 'certificate-unfit',
    what: expect.stringContaining('server.crt'),
  });
  const plain = await choose(change, { tls: { clientCertAuth: false } });
  expect(plain.certificate).toBeUndefined();
});

test('verifies a server certificate without 127.0.0.1 against one of its own names', async () => {
  expect((await choose(async () => Promise.resolve())).serverName).toBeUndefined();
  expect((await choose(replace('etcd/server', 'server-only'))).serverName).toBe('cp1');
});

test('chooses a certificate for one of the names that etcd allows, or says that there is none', async () => {
  const chooseFor = (...allowedClientNames: string[]) => choose(remove(), { tls: { allowedClientNames } });
  expect((await chooseFor('api', 'cp1')).certificateFile).toBe('/pki/etcd/peer.crt');
  // etcd ignores the common name, which is x in all of these certificates.
  await expect(chooseFor('x')).rejects.toMatchObject({ reason: 'certificate-unfit' });
});
