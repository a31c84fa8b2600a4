import { expect, test } from '@jest/globals';
import { asksForUser } from '../../../core/protocol/wants-user.ts';

test.each([
  ['etcdserver: user name is empty', true],
  ['etcdserver: user name not found', true],
  ['auth: user not found', true],
  ['etcdserver: permission denied', true],
  ['etcdserver: invalid auth token', true],
  ["EACCES: permission denied, open '/etc/kubernetes/pki/etcd/peer.key'", false],
  ['etcdserver: member not found', false],
  ['etcdserver: no leader', false],
])('whether "%s" is an authentication error: %s', (words, asks) => {
  expect(asksForUser(words)).toBe(asks);
});
