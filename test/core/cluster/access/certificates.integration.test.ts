import { describe, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync, X509Certificate } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import {
  dayMs,
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../../core/cluster/access/certificates.ts';
import { readCertificate } from '../../../../core/cluster/access/read-certificate.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const authority = createCertificateAuthority({ clusterName: 'prod-eu1' });
const { publicKey } = generatePemKeyPair();
const agent = (options: { lifeMs?: number; nowMs?: number } = {}) =>
  issueCertificate({
    authority,
    publicKey,
    role: 'agent',
    name: 'cp1',
    dnsName: 'cp1.agents.kubectl-etcd',
    ...options,
  });

/** Runs OpenSSL's strictest verification and returns its output. */
function openssl(purpose: string, certificate: string, ca = authority.certificate): string {
  const work = temporaryFolder();
  try {
    writeFileSync(join(work, 'ca'), ca);
    writeFileSync(join(work, 'certificate'), certificate);
    const argv = [
      'verify',
      '-x509_strict',
      '-purpose',
      purpose,
      '-CAfile',
      join(work, 'ca'),
      join(work, 'certificate'),
    ];
    return execFileSync('openssl', argv, { encoding: 'utf8', stdio: 'pipe' });
  } catch (error) {
    return String((error as { stderr?: unknown }).stderr);
  }
}

describe('verification by OpenSSL', () => {
  const plugin = issueCertificate({ authority, publicKey, role: 'plugin', name: 'anna@laptop' });
  test.each([
    ['accepts an agent as a server', 'sslserver', agent().certificate, /OK/],
    ['accepts an agent as a client', 'sslclient', agent().certificate, /OK/],
    ['accepts a user as a client', 'sslclient', plugin.certificate, /OK/],
    ['rejects a user as a server', 'sslserver', plugin.certificate, /unsuitable certificate purpose/],
    ['accepts the CA itself', 'any', authority.certificate, /OK/],
  ])('%s', (_, purpose, certificate, says) => {
    expect(openssl(purpose, certificate)).toMatch(says);
  });

  test('rejects a certificate from another installation with the same name', () => {
    const other = createCertificateAuthority({ clusterName: 'prod-eu1' });
    expect(openssl('sslserver', agent().certificate, other.certificate)).toMatch(/unable to get local issuer|failed/);
  });

  test('rejects a certificate signed by a non-CA', () => {
    const keys = generatePemKeyPair();
    const own = issueCertificate({ authority, publicKey: keys.publicKey, role: 'plugin', name: 'mallory' });
    const forged = issueCertificate({
      authority: { certificate: own.certificate, key: keys.key },
      publicKey,
      role: 'agent',
      name: 'cp1',
    });
    expect(openssl('sslserver', forged.certificate, `${authority.certificate}${own.certificate}`)).toMatch(/error/);
  });
});

test('a certificate names its owner, and is valid from one day before it was issued until its lifetime ends', () => {
  const nowMs = Date.parse('2026-11-21T12:00:00Z');
  const { certificate, serial } = agent({ nowMs, lifeMs: 10 * dayMs });
  expect(readCertificate(certificate)).toMatchObject({
    role: 'agent',
    name: 'cp1',
    serial,
    notBefore: new Date('2026-11-20T12:00:00Z'),
    notAfter: new Date('2026-12-01T12:00:00Z'),
  });
  expect(new X509Certificate(certificate).checkHost('cp1.agents.kubectl-etcd')).toBeDefined();
  expect(new X509Certificate(certificate).checkHost('cp2.agents.kubectl-etcd')).toBeUndefined();
});

test('a certificate never outlives its CA', () => {
  const { notAfter } = agent({ lifeMs: 100 * 365 * dayMs });
  expect(notAfter.getTime()).toBeLessThanOrEqual(readCertificate(authority.certificate).notAfter.getTime());
});

test('handles dates after 2049, when the time encoding changes', () => {
  const old = createCertificateAuthority({ clusterName: 'old', nowMs: Date.parse('2048-01-01T00:00:00Z') });
  expect(readCertificate(old.certificate).notAfter.toISOString().slice(0, 4)).toBe('2057');
});

test('uses unique serial numbers of constant length', () => {
  const serials = Array.from({ length: 50 }, () => agent().serial);
  expect(new Set(serials).size).toBe(50);
  for (const serial of serials) expect(serial).toMatch(/^[4-7][0-9a-f]{31}$/);
});

test.each(['rsa', 'ed25519'] as const)(
  'refuses to issue a certificate for an %s key, because only P-256 is supported',
  (kind) => {
    const pair = kind === 'rsa' ? generateKeyPairSync('rsa', { modulusLength: 2048 }) : generateKeyPairSync('ed25519');
    const pem = pair.publicKey.export({ type: 'spki', format: 'pem' }).toString();
    expect(() => issueCertificate({ authority, publicKey: pem, role: 'plugin', name: 'x' })).toThrow('P-256');
  },
);

test("reading a certificate doesn't break later TLS connections", () => {
  const module = join(import.meta.dirname, '../../../../core/cluster/access/read-certificate.ts');
  const program = `
    const { readCertificate } = await import(${JSON.stringify(module)});
    readCertificate(${JSON.stringify(authority.certificate)});
    console.log(typeof process.getBuiltinModule('node:tls').createSecureContext);`;
  const argv = ['--no-warnings', '--input-type=module', '--eval', program];
  // Use a new process, because this one has already loaded TLS.
  expect(execFileSync(process.execPath, argv, { encoding: 'utf8' })).toBe('function\n');
});
