import { expect, test } from '@jest/globals';
import { whyUnreadable } from '../../../agent/keys/bulk-routes.ts';
import { AtRestEncryptionKeys } from '../../../core/keyspace/decrypt.ts';

const sealed = `k8s:enc:aescbc:v1:old:${'x'.repeat(32)}`;

test.each([
  [
    'reports a value as unreadable if its encryption key is no longer configured',
    sealed,
    new AtRestEncryptionKeys(''),
    true,
  ],
  [
    "doesn't report an encrypted value if this node doesn't know the encryption configuration",
    sealed,
    undefined,
    false,
  ],
  [
    "doesn't report a value encrypted by a KMS as unreadable",
    `k8s:enc:kms:v2:vault:${'x'.repeat(32)}`,
    new AtRestEncryptionKeys(''),
    false,
  ],
  ["doesn't report a CBOR value as unreadable", '\xd9\xd9\xf7\xa0', undefined, false],
  ['reports truncated protobuf as unreadable', 'k8s\0\x0a\x7f', undefined, true],
])('%s', (_, value, atRest, isUnreadable) => {
  const why = whyUnreadable(Buffer.from('/registry/secrets/a/b'), Buffer.from(value, 'latin1'), atRest);
  expect(why !== undefined).toBe(isUnreadable);
});
