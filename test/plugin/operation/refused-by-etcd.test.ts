import { expect, test } from '@jest/globals';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { etcdAuthRefusal } from '../../../plugin/safety/refusals.ts';

const refusalOf = (reason: Reason, why: string) =>
  etcdAuthRefusal([{ node: 'cp1' }, { node: 'cp2', silent: { reason, what: '', why } }]);

test('stops the operation if etcd denies access to the agent', () => {
  const why = 'etcdserver: user name not found';
  expect(refusalOf('etcd-wants-user', why)).toMatchObject({ reason: 'etcd-wants-user', node: 'cp2', why, exit: 5 });
});

test('an etcd that is merely down does not stop the operation', () => {
  expect(refusalOf('etcd-silent', 'connect ECONNREFUSED 127.0.0.1:2379')).toBeUndefined();
});
