import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import {
  dayMs,
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../../core/cluster/access/certificates.ts';
import type { Role } from '../../../../core/cluster/access/read-certificate.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { canonicalJson, checkSignature, signManifest } from '../../../../core/backups/seal/sign.ts';
import { serializeManifest, parseManifest, type SnapshotManifest } from '../../../../core/data/snapshot/manifest.ts';
import { manifestOf } from '../../data/snapshot/fixtures/manifest.ts';

const nowMs = Date.parse('2026-11-27T12:00:00Z');
const authority = createCertificateAuthority({ clusterName: 'prod', nowMs });
const other = createCertificateAuthority({ clusterName: 'prod', nowMs });

function issued(role: Role, name: string, by = authority, atMs = nowMs) {
  const { key, publicKey } = generatePemKeyPair();
  const { certificate, serial } = issueCertificate({
    authority: by,
    publicKey,
    role,
    name,
    nowMs: atMs,
    lifeMs: 30 * dayMs,
  });
  return { certificate, key, serial };
}

const manifest = manifestOf('prod-20261127T115900Z.db.zst', {
  cluster: { name: 'prod', uid: 'u', etcdClusterId: 'cdf8' },
  members: [{ id: '8e9e', name: 'cp1', learner: false, peerUrls: ['https://10.0.0.1:2380'], clientUrls: [] }],
});

function reasonOf(work: () => unknown): string {
  try {
    work();
    return 'good';
  } catch (error) {
    return error instanceof Failure ? error.reason : `not a Failure: ${String(error)}`;
  }
}

const node = issued('agent', 'cp1');
const signed = signManifest(manifest, node, nowMs);
const throughStore = (written: SnapshotManifest) => parseManifest(serializeManifest(written), 'x.json');
const check = (written: SnapshotManifest, authorities = [authority.certificate]) =>
  reasonOf(() => checkSignature(throughStore(written), authorities));

describe('a signed manifest', () => {
  test.each(['backup', 'read-only'] as const)('is rejected if an access file with the role %s signed it', (role) => {
    expect(check(signManifest(manifest, issued(role, 'job'), nowMs))).toBe('manifest-forged');
  });

  test('identifies its signer as a node or an access file holder', () => {
    expect(checkSignature(throughStore(signed), [other.certificate, authority.certificate])).toEqual({
      by: 'cp1',
      kind: 'node',
      serial: node.serial,
      at: new Date(nowMs),
    });
    const anna = issued('plugin', 'anna');
    expect(checkSignature(signManifest(manifest, anna, nowMs), [authority.certificate])).toMatchObject({
      by: 'anna',
      kind: 'access file',
    });
  });

  test('stays valid after its certificate expires, and in any field order', () => {
    const shuffled = Object.fromEntries(Object.entries(signed).reverse()) as SnapshotManifest;
    expect(check(shuffled)).toBe('good');
  });

  test('includes unknown fields from a newer version in the signature, and still verifies', () => {
    const newer = { ...manifest, cluster: { ...manifest.cluster, flavour: 'blue' }, later: [1, { x: null }] };
    const text = serializeManifest(signManifest(newer, node, nowMs));
    expect(reasonOf(() => checkSignature(parseManifest(text, 'x'), [authority.certificate]))).toBe('good');
    const changed = text.replace('"blue"', '"red"');
    expect(reasonOf(() => checkSignature(parseManifest(changed, 'x'), [authority.certificate]))).toBe(
      'manifest-forged',
    );
  });

  test('is rejected if any value changes', () => {
    const text = canonicalJson(signed);
    fc.assert(
      fc.property(fc.nat(text.length - 1), fc.constantFrom('0', '1', 'a', 'b', 'Z', '-'), (at, character) => {
        const changed = `${text.slice(0, at)}${character}${text.slice(at + 1)}`;
        fc.pre(changed !== text);
        const reason = reasonOf(() => checkSignature(parseManifest(changed, 'x'), [authority.certificate]));
        expect(['manifest-unreadable', 'manifest-forged', 'manifest-foreign-authority', 'manifest-unsigned']).toContain(
          reason,
        );
      }),
      { numRuns: 500 },
    );
  });

  test('is rejected if the signature is encoded differently, even though it decodes to the same bytes', () => {
    // Signatures have 70 to 72 bytes, and the last character has unused bits only if padding follows.
    let { signature } = signed;
    while (signature?.value.endsWith('=') !== true) ({ signature } = signManifest(manifest, node, nowMs));
    const letters = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';
    const value = signature.value.replace(/.(?==)/, (last) => letters[letters.indexOf(last) + 1] ?? '');
    expect(Buffer.from(value, 'base64')).toEqual(Buffer.from(signature.value, 'base64'));
    expect(check({ ...manifest, signature })).toBe('good');
    expect(check({ ...manifest, signature: { ...signature, value } })).toBe('manifest-forged');
  });

  test.each<[string, () => SnapshotManifest, string]>([
    ['is rejected without a signature', () => manifest, 'manifest-unsigned'],
    [
      'is rejected if it comes from another CA with the same name',
      () => signManifest(manifest, issued('agent', 'cp1', other), nowMs),
      'manifest-foreign-authority',
    ],
    ['is rejected if the CA itself signed it', () => signManifest(manifest, authority, nowMs), 'manifest-forged'],
    [
      'is rejected if it predates its certificate',
      () => signManifest(manifest, issued('agent', 'cp1', authority, nowMs + 9 * dayMs), nowMs),
      'manifest-forged',
    ],
    [
      'is rejected if its certificate had already expired',
      () => signManifest(manifest, node, nowMs + 31 * dayMs),
      'manifest-forged',
    ],
    [
      "is rejected if the key doesn't match the certificate",
      () => signManifest(manifest, { ...node, key: generatePemKeyPair().key }, nowMs),
      'manifest-forged',
    ],
    [
      'is rejected with an invalid certificate',
      () => ({ ...signed, signature: { certificate: 'x', at: manifest.time, value: '' } }),
      'manifest-forged',
    ],
    [
      "is rejected with another manifest's signature",
      () => ({ ...manifest, revision: 8, ...(signed.signature && { signature: signed.signature }) }),
      'manifest-forged',
    ],
    ['can be signed again', () => signManifest(signed, node, nowMs + 1000), 'good'],
  ])('%s', (_, made, expected) => {
    expect(check(made())).toBe(expected);
  });

  test('is rejected if no CA is trusted', () => {
    expect(check(signed, [])).toBe('manifest-foreign-authority');
  });
});
