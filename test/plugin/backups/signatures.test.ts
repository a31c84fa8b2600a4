/** Which stored snapshots to trust. */
import { describe, expect, test } from '@jest/globals';
import type { Message } from '../../../core/base/errors/advice.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import {
  dayMs,
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../core/cluster/access/certificates.ts';
import { signManifest } from '../../../core/backups/seal/sign.ts';
import {
  enforceSnapshotSignature,
  enforceSignatureVerdict,
  signatureVerdictOf,
  type SignatureVerdictsToReject,
  type SignatureVerdict,
} from '../../../plugin/stores/catalog/trust.ts';
import { manifestOf, prod } from '../repairs/restore/facts.ts';

describe('manifest signatures', () => {
  const nowMs = Date.parse('2026-11-20T08:00:00Z');
  const [authority, other] = [
    createCertificateAuthority({ clusterName: 'prod', nowMs }),
    createCertificateAuthority({ clusterName: 'prod', nowMs }),
  ];
  const { key, publicKey } = generatePemKeyPair();
  const { certificate, serial } = issueCertificate({
    authority,
    publicKey,
    role: 'agent',
    name: 'cp1',
    nowMs,
    lifeMs: 30 * dayMs,
  });
  const signed = signManifest(manifestOf(prod), { certificate, key }, nowMs);
  const known = { authority: authority.certificate, revoked: new Set<string>() };
  test.each<
    [
      what: string,
      verdict: SignatureVerdict['verdict'],
      manifest: SnapshotManifest,
      grounds: Parameters<typeof signatureVerdictOf>[1],
    ]
  >([
    ['a valid signature', 'good', signed, known],
    ['a signature by a revoked certificate', 'revoked', signed, { ...known, revoked: new Set([serial]) }],
    ['a signature from another CA', 'foreign', signed, { ...known, authority: other.certificate }],
    ['a manifest without a signature', 'unsigned', manifestOf(prod), known],
    ['a manifest that was changed after signing', 'forged', { ...signed, sha256: '1'.repeat(64) }, known],
    ['a signature without a known CA', 'unchecked', signed, { ...known, authority: undefined }],
    ['a manifest without a signature or a known CA', 'unsigned', manifestOf(prod), { ...known, authority: undefined }],
  ])('reports %s as %s', (_, verdict, manifest, grounds) => {
    expect(signatureVerdictOf(manifest, grounds).verdict).toBe(verdict);
  });

  test('always rejects forged manifests, rejects unsigned, foreign and revoked ones unless allowed, and accepts good ones silently', () => {
    const of = (verdict: SignatureVerdict['verdict'], rejectedVerdicts: SignatureVerdictsToReject = []) =>
      enforceSignatureVerdict('x', { verdict, by: null, why: null }, rejectedVerdicts);
    expect(() => of('forged')).toThrow(expect.objectContaining({ reason: 'manifest-forged', exit: 5 }));
    for (const verdict of ['unsigned', 'foreign', 'revoked'] as const) {
      expect(of(verdict)).toMatch(/\bx\b/);
      expect(() => of(verdict, [verdict])).toThrow(
        expect.objectContaining({ exit: 5, next: expect.stringContaining('--allow-unsigned') }),
      );
    }
    expect(of('unchecked', ['unsigned'])).toMatch(/\bx\b/);
    expect(of('good', ['unsigned'])).toBeUndefined();
  });

  test("rejects an unsigned manifest only when the cluster's CA is known", () => {
    const admitted = (isKnown: boolean, rejectedVerdicts: SignatureVerdictsToReject) => {
      const notes: string[] = [];
      const terminal = {
        note: (text: Message) => void notes.push(String(text)),
        doubt: (text: Message) => void notes.push(`warning: ${String(text)}`),
      };
      const check = () => ({ verdict: 'unsigned', by: null, why: null }) as const;
      enforceSnapshotSignature('x', manifestOf(prod), { trust: { isKnown, check }, rejectedVerdicts, terminal });
      return notes;
    };
    expect(() => admitted(true, ['unsigned'])).toThrow(expect.objectContaining({ reason: 'manifest-unsigned' }));
    expect(admitted(true, [])).toEqual([expect.stringMatching(/^warning: x is not signed/)]);
    expect(admitted(false, ['unsigned'])).toEqual([expect.stringMatching(/^warning: x is not signed/)]);
  });
});
