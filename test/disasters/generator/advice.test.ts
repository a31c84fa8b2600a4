import { expect, test } from '@jest/globals';
import { adviceIn } from './advice.ts';

test.each<[string, string | undefined]>([
  ['kubectl etcd member rejoin n1', 'member rejoin n1'],
  ['if that does not help: kubectl etcd recover', 'recover'],
  ['kubectl etcd salvage --restore shows what the files hold', 'salvage --restore'],
  ['kubectl etcd restore SNAPSHOT, with your newest one', 'restore SNAPSHOT'],
  ['make sure that n3 is off, then: kubectl etcd recover --dead n3', 'recover --dead n3'],
  ['kubectl etcd recover --dead n2,n3', undefined],
  ['kubectl etcd member add NODE', undefined],
  ['kubectl etcd snapshot save --node n1', undefined],
])('reads "%s"', (line, words) => {
  const findings = [{ severity: 'critical', rule: 'any', what: '', evidence: [], commands: [line] }];
  expect(adviceIn({ findings }, new Set(['n3']))).toEqual(words === undefined ? [] : [[{ args: words.split(' ') }]]);
});
