import { expect, test } from '@jest/globals';
import { KeysAtRest } from '../../../core/snapshot/keys/decrypt.ts';
import { whyUnreadable } from '../../../agent/keys/unreadable-objects.ts';

const sealed = `k8s:enc:aescbc:v1:old:${'x'.repeat(32)}`;

test.each([
  ['encrypted with a lost key', sealed, new KeysAtRest(''), true],
  ['encrypted with keys unknown to this node', sealed, undefined, false],
  ['encrypted by a KMS', `k8s:enc:kms:v2:vault:${'x'.repeat(32)}`, new KeysAtRest(''), false],
  ['CBOR', '\xd9\xd9\xf7\xa0', undefined, false],
  ['truncated protobuf', 'k8s\0\x0a\x7f', undefined, true],
])('decides whether a value is unreadable when it is %s', (_, value, atRest, isUnreadable) => {
  const why = whyUnreadable(Buffer.from('/registry/secrets/a/b'), Buffer.from(value, 'latin1'), atRest);
  expect(why !== undefined).toBe(isUnreadable);
});
