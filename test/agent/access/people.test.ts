/** Tests issuing and revoking access files, with agents on real disks that exchange their registers. */
import { join } from 'node:path';
import { beforeEach, expect, jest, test } from '@jest/globals';
import { AgentIdentity } from '../../../agent/access/agent-identity.ts';
import { AccessStateStore } from '../../../agent/access/store.ts';
import { issueUserCertificate, revokeCertificates, type Requester } from '../../../agent/access/routes.ts';
import { dayMs, createCertificateAuthority, generatePemKeyPair } from '../../../core/cluster/access/certificates.ts';
import { readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { emptyRegistry, type CertificateRecord, type RevocationRecord } from '../../../core/cluster/access/register.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const authority = createCertificateAuthority({ clusterName: 'prod' });
const root: Requester = { name: 'root on cp1' };
let directory: string;
beforeEach(() => void (directory = temporaryFolder()));

async function agent(node: string): Promise<AgentIdentity> {
  const access = new AgentIdentity({ node, store: new AccessStateStore(join(directory, node)) });
  await access.adopt({ ...authority, register: emptyRegistry });
  return access;
}

async function issue(access: AgentIdentity, name: string, asker = root, days = 365): Promise<CertificateRecord> {
  const request = {
    publicKey: generatePemKeyPair().publicKey,
    name,
    role: 'admin' as const,
    lifeSeconds: (days * dayMs) / 1000,
  };
  return (await issueUserCertificate(access, request, asker)).record;
}

function holderOf({ name, serial, expiresAt }: CertificateRecord): Requester {
  return { name, certificate: { serial, expiresAtMs: Date.parse(expiresAt) } };
}

test('reuses the credentials for forwarding only for the same user, role, CA and hour', async () => {
  const access = await agent('cp1');
  using clock = jest.spyOn(Date, 'now').mockReturnValue(Date.now());
  const anna = { name: 'anna', role: 'plugin' } as const;
  expect(access.credentialsFor(anna)).toEqual(access.credentialsFor(anna));
  for (const user of [{ name: 'anna', role: 'read-only' }, { name: 'ben', role: 'read-only' }, anna] as const) {
    expect(readCertificate(access.credentialsFor(user).certificate)).toMatchObject(user);
  }
  for (const jumpMs of [5 * dayMs, -5 * dayMs]) {
    clock.mockReturnValue(Date.now() + jumpMs);
    const { notBefore, notAfter } = readCertificate(access.credentialsFor(anna).certificate);
    expect([notBefore.getTime() < Date.now(), Date.now() < notAfter.getTime()]).toEqual([true, true]);
  }
  const otherCa = createCertificateAuthority({ clusterName: 'other' });
  await access.adopt({
    ...otherCa,
    register: emptyRegistry,
    replaces: readCertificate(authority.certificate).fingerprint,
  });
  expect(access.credentialsFor(anna).authority).toBe(otherCa.certificate);
});

test('a certificate expires no later than the access file that requested it', async () => {
  const access = await agent('cp1');
  const short = await issue(access, 'anna', root, 2);
  const issued = await issue(access, 'ben', holderOf(short), 365);
  expect(issued).toMatchObject({ expiresAt: short.expiresAt, issuedBy: 'anna', issuedWith: short.serial });
});

test('revoking an access file also revokes the files issued with it, even by an agent that missed the revocation', async () => {
  const [access, away] = [await agent('cp1'), await agent('cp2')];
  const stolen = await issue(access, 'anna');
  const second = await issue(access, 'ben', holderOf(stolen));
  const third = await issue(access, 'carl', holderOf(second));
  const other = await issue(access, 'dora');
  await away.merge(access.register);

  const revoked = await revokeCertificates(access, 'anna', 'dora');
  expect(revoked.map(({ certificate: { name } }) => name).sort()).toEqual(['anna', 'ben', 'carl']);
  expect([stolen, second, third, other].map(({ serial }) => access.isRevoked(serial))).toEqual([
    true,
    true,
    true,
    false,
  ]);

  const late = await issue(away, 'eve', holderOf(third));
  expect(away.isRevoked(late.serial)).toBe(false);
  await away.merge(access.register);
  await access.merge(away.register);
  expect([access, away].map((identity) => identity.isRevoked(late.serial))).toEqual([true, true]);
  expect(access.register).toEqual(away.register);
});

const serialOf = (at: number, of = 'a') => `${of}${String(at).padStart(15, '0')}`;
const recordsOf = (count: number, expiresAt: string, of: string): CertificateRecord[] =>
  Array.from({ length: count }, (_, at) => ({
    serial: serialOf(at, of),
    name: 'script',
    issuedAt: '2026-01-01T00:00:00.000Z',
    expiresAt,
    issuedBy: 'cp1',
  }));

test('can still issue, merge and revoke with ten thousand expired backup files in the register', async () => {
  const [access, other] = [await agent('cp1'), await agent('cp2')];
  const expiresAt = new Date(Date.now() - 5 * dayMs).toISOString();
  const revocationsOf = (records: readonly CertificateRecord[]): RevocationRecord[] =>
    records.map(({ serial }) => ({ serial, revokedAt: expiresAt, by: 'cp1', expiresAt }));
  for (const [each, of] of [
    [access, 'a'],
    [other, 'b'],
  ] as const) {
    const certificates = recordsOf(10_000, expiresAt, of).map((record) => ({ ...record, role: 'backup' }));
    await each.merge({ ...emptyRegistry, certificates, revocations: revocationsOf(certificates) });
  }
  const issued = await issue(access, 'anna');
  await other.merge(access.register);
  await revokeCertificates(other, 'anna', 'ben');
  await access.merge(other.register);
  expect(access.isRevoked(issued.serial)).toBe(true);
  expect(access.register.certificates.length).toBeLessThan(2_000);
  expect(access.register).toEqual(other.register);
});

test("keeps all revocations after their certificates expire, in case a node's clock is slow", async () => {
  const access = await agent('cp1');
  const expiresAt = new Date(Date.now() - dayMs / 2).toISOString();
  const revocations = recordsOf(3_000, expiresAt, 'a').map(({ serial }) => ({
    serial,
    revokedAt: expiresAt,
    by: 'cp1',
    expiresAt,
  }));
  await access.merge({ ...emptyRegistry, revocations });
  expect(access.register.revocations).toHaveLength(3_000);
});

test('refuses to issue more certificates than the limit', async () => {
  const access = await agent('cp1');
  const expiresAt = new Date(Date.now() + dayMs).toISOString();
  await access.merge({ ...emptyRegistry, certificates: recordsOf(1_000, expiresAt, 'a') });
  await expect(issue(access, 'anna')).rejects.toMatchObject({ reason: 'too-many-certificates', exit: 5 });
});

test("keeps every admin's revocation at the limit, and issues files again under a new CA", async () => {
  const access = await agent('cp1');
  const expiresAt = new Date(Date.now() - 500 * dayMs).toISOString();
  const certificates = recordsOf(5_000, expiresAt, 'a');
  const revocations = certificates.map(({ serial }) => ({ serial, revokedAt: expiresAt, by: 'cp1', expiresAt }));
  await access.merge({ ...emptyRegistry, certificates, revocations });
  await access.adopt({ ...authority, register: access.register });
  expect(access.register.revocations).toHaveLength(5_000);
  await expect(issue(access, 'anna')).rejects.toMatchObject({ next: expect.stringContaining('access replace-ca') });
  const replaces = readCertificate(authority.certificate).fingerprint;
  await access.adopt({ ...createCertificateAuthority({ clusterName: 'prod' }), register: access.register, replaces });
  await expect(issue(access, 'anna')).resolves.toMatchObject({ name: 'anna' });
});
