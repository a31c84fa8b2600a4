/** Verifies issued certificates with OpenSSL, which stands in for etcd and the API server. */
import { beforeAll, describe, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { issueKeyPair, newCertificateExpiryMs } from '../../../../core/cluster/certificates/issue-pair.ts';
import { clientProfile, memberProfile } from '../../../../core/cluster/operation/certificate-profile.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const openssl = (...words: string[]) => execFileSync('openssl', words, { cwd: work, encoding: 'utf8', stdio: 'pipe' });
const read = (name: string) => readFileSync(join(work, name), 'utf8');
const authority = (kind: string) => ({ certificate: read(`${kind}-ca.crt`), key: read(`${kind}-ca.key`) });
const kinds = {
  rsa: ['rsa:2048'],
  'ec-256': ['ec', '-pkeyopt', 'ec_paramgen_curve:P-256'],
  'ec-384': ['ec', '-pkeyopt', 'ec_paramgen_curve:P-384'],
};
const profile = memberProfile('cp1', ['10.0.0.11', 'cp1.example']);

beforeAll(() => {
  for (const [kind, newKey] of Object.entries(kinds)) {
    openssl(
      'req',
      '-x509',
      '-nodes',
      '-newkey',
      ...newKey,
      '-subj',
      '/CN=etcd-ca',
      '-days',
      '3650',
      '-addext',
      'keyUsage=critical,keyCertSign',
      '-keyout',
      `${kind}-ca.key`,
      '-out',
      `${kind}-ca.crt`,
    );
  }
});

function verify(kind: string, certificate: string, ...words: string[]): string {
  writeFileSync(join(work, 'leaf.crt'), certificate);
  return openssl('verify', '-x509_strict', '-CAfile', `${kind}-ca.crt`, ...words, 'leaf.crt');
}

describe.each(Object.keys(kinds))('with an %s CA key', (kind) => {
  test('issues a member certificate that is valid for server and client use under its names', () => {
    const pair = issueKeyPair({ authority: authority(kind), profile });
    for (const words of [
      ['-purpose', 'sslserver', '-verify_ip', '10.0.0.11'],
      ['-purpose', 'sslserver', '-verify_ip', '::1'],
      ['-purpose', 'sslserver', '-verify_hostname', 'cp1.example'],
      ['-purpose', 'sslclient'],
    ]) {
      expect(verify(kind, pair.certificate, ...words)).toMatch(/OK/);
    }
    expect(() => verify(kind, pair.certificate, '-verify_ip', '10.0.0.12')).toThrow(/mismatch/);
    expect(new X509Certificate(pair.certificate).subject).toBe('CN=cp1');
  });

  test('issues a client certificate that is valid only for client use', () => {
    const pair = issueKeyPair({ authority: authority(kind), profile: clientProfile('kube-apiserver-etcd-client') });
    expect(verify(kind, pair.certificate, '-purpose', 'sslclient')).toMatch(/OK/);
    expect(() => verify(kind, pair.certificate, '-purpose', 'sslserver')).toThrow(/purpose/);
  });

  test("copies the old certificate's attributes on renewal", () => {
    writeFileSync(
      join(work, 'names'),
      'subjectAltName=DNS:a.example,IP:10.9.9.9,URI:spiffe://x\nextendedKeyUsage=clientAuth\n',
    );
    openssl(
      'req',
      '-nodes',
      '-newkey',
      ...kinds[kind as keyof typeof kinds],
      '-keyout',
      'old.key',
      '-out',
      'old.csr',
      '-subj',
      '/O=system:masters/OU=x/CN=old',
    );
    openssl(
      'x509',
      '-req',
      '-in',
      'old.csr',
      '-CA',
      `${kind}-ca.crt`,
      '-CAkey',
      `${kind}-ca.key`,
      '-out',
      'old.crt',
      '-extfile',
      'names',
      '-days',
      '90',
    );
    const original = new X509Certificate(read('old.crt'));
    const pair = issueKeyPair({ authority: authority(kind), old: read('old.crt'), profile });
    const renewed = new X509Certificate(pair.certificate);
    const said = ({ subject, subjectAltName, keyUsage, publicKey }: X509Certificate) => ({
      subject,
      subjectAltName,
      keyUsage,
      kind: publicKey.asymmetricKeyType,
      of: publicKey.asymmetricKeyDetails,
    });
    expect(said(renewed)).toEqual(said(original));
    // Same lifetime as the old certificate, but backdated by a day.
    const earlierMs = original.validToDate.getTime() - renewed.validToDate.getTime();
    expect(earlierMs / (24 * 3_600_000)).toBeCloseTo(1, 1);
    expect(renewed.publicKey.equals(original.publicKey)).toBe(false);
    expect(renewed.serialNumber).not.toBe(original.serialNumber);
    expect(verify(kind, pair.certificate, '-purpose', 'sslclient')).toMatch(/OK/);
  });

  test('returns a key that matches the certificate according to OpenSSL', () => {
    const pair = issueKeyPair({ authority: authority(kind), profile });
    writeFileSync(join(work, 'leaf.key'), pair.key);
    writeFileSync(join(work, 'leaf.crt'), pair.certificate);
    expect(openssl('pkey', '-in', 'leaf.key', '-pubout')).toBe(openssl('x509', '-in', 'leaf.crt', '-noout', '-pubkey'));
  });
});

test("issues a certificate for one year, but never beyond the CA's expiry", () => {
  const until = (nowMs?: number) => issueKeyPair({ authority: authority('rsa'), profile, nowMs }).notAfter.getTime();
  const dayMs = 24 * 3_600_000;
  expect((until() - Date.now()) / dayMs).toBeCloseTo(365, 1);
  const end = new X509Certificate(authority('rsa').certificate).validToDate.getTime();
  expect(until(end - 10 * dayMs)).toBe(end);
});

test.each([
  ['a mismatched key', () => ({ ...authority('rsa'), key: authority('ec-256').key }), /does not match/],
  [
    'a non-CA certificate',
    () => ({ ...authority('rsa'), certificate: issueKeyPair({ authority: authority('rsa'), profile }).certificate }),
    /not a CA certificate/,
  ],
  ['an unparsable certificate', () => ({ ...authority('rsa'), certificate: 'x' }), /./],
])('refuses a CA with %s', (_, given, why) => {
  expect(() => issueKeyPair({ authority: given(), profile })).toThrow(
    expect.objectContaining({ reason: 'authority-unusable', why: expect.stringMatching(why) }),
  );
});

test('refuses an expired CA', () => {
  const after = new X509Certificate(authority('rsa').certificate).validToDate.getTime() + 1000;
  expect(() => issueKeyPair({ authority: authority('rsa'), profile, nowMs: after })).toThrow(/expired/);
});

test.each([
  ['a one-year certificate', -345, 20, 364],
  ['a two-year certificate', -710, 20, 729],
  ['a one-month certificate', -25, 5, 29],
  ['a certificate that starts with its four-year-old CA', -1460, 20, 365],
  ['an expired certificate that starts with its CA', -1460, -100, 365],
  ['a long-lived certificate that starts with its CA', -1460, 1500, 1500],
])('renews %s, valid from day %i to day %i, until day %i', (_, start, end, expected) => {
  const dayMs = 24 * 3_600_000;
  const old = { startMs: start * dayMs, endMs: end * dayMs };
  const ca = { startMs: -1460 * dayMs, endMs: 2190 * dayMs };
  expect(newCertificateExpiryMs({ old, ca, fullYear: false, nowMs: 0 }) / dayMs).toBe(expected);
});
