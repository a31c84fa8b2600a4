import { expect, test } from '@jest/globals';
import { changesBetweenValues } from '../../../plugin/objects/changed-fields.ts';

const json = (fields: object) => JSON.stringify(fields);
const secret = (data: object) => json({ apiVersion: 'v1', kind: 'Secret', data });

test.each<[title: string, before: string, after: string, resource: string | undefined, expected: string]>([
  ['a field', json({ spec: { a: 1 } }), json({ spec: { a: 2 } }), 'widgets.example.com', 'spec.a: 1 -> 2'],
  [
    'a rewrite',
    json({ metadata: { generation: 1 } }),
    json({ metadata: { generation: 2 } }),
    'pods',
    'only bookkeeping changed',
  ],
  ['plain text outside Kubernetes', 'on', 'off', undefined, 'value: "on" -> "off"'],
  ['binary data', '\0a', '\0bc', undefined, 'value: changed (2 -> 3 bytes)'],
  ['an encrypted value', 'k8s:enc:aescbc:v1:k:a', 'k8s:enc:aescbc:v1:k:b', 'secrets', 'its value is encrypted at rest'],
  ['a Secret under another prefix', secret({ a: 'x' }), secret({ a: 'y' }), undefined, 'data.a: changed'],
  ['a Secret without a kind', json({ data: { a: 'x' } }), json({ data: { a: 'y' } }), 'secrets', 'data.a: changed'],
  ['a Secret that became text', secret({ a: 'x' }), 'gone', undefined, 'value: changed (52 -> 4 bytes)'],
  ['a damaged Secret', 'hunter2', 'hunter3', 'secrets', 'value: changed (7 -> 7 bytes)'],
])('describes %s', (_, before, after, resource, expected) => {
  expect(changesBetweenValues(Buffer.from(before), Buffer.from(after), resource)).toEqual([expected]);
});
