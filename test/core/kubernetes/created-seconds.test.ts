import { expect, test } from '@jest/globals';
import { createdSecondsOf, onlyCreated } from '../../../core/kubernetes/created-seconds.ts';
import { KeyRecordWriter } from '../../../core/protocol/key-records.ts';
import { keyValueOf } from '../../../core/snapshot/keys/key-value-stream.ts';

const own = '"creationTimestamp":"1970-01-01T00:01:40Z"';
const other = '"creationTimestamp":"1970-01-01T00:00:07Z"';

test.each([
  ['its own time', `{"kind":"A","metadata":{${own}}}\n`, 100],
  ['no time of a template', `{"data":{"metadata":{${other}}},"metadata":{${own}}}`, 100],
  ['no time of a listed object', `{"items":[{"metadata":{${other}}}],"metadata":{${own}}}`, 100],
  ['no time of an annotation', `{"metadata":{"annotations":{${other}},${own}}}`, 100],
  ['no time inside a string', `{"a":${JSON.stringify(`}\\"metadata":{${other}\\`)},"metadata":{${own}}}`, 100],
  ['nothing after the metadata', `{"metadata":{},"spec":{${other}}}`, undefined],
  ['nothing in a null', '{"metadata":{"creationTimestamp":null}}', undefined],
  ['nothing in another format', '{"metadata":{"creationTimestamp":"1970-01-01T02:00:00+01:00"}}', undefined],
  ['nothing in a torn object', `{"metadata":{${own},"na`, undefined],
  ['what onlyCreated wrote', onlyCreated(1_700_000_000), 1_700_000_000],
])('finds the creation time in JSON: %s', (_, text, seconds) => {
  expect(createdSecondsOf(Buffer.from(`ab${text}}`), 2, 2 + text.length)).toBe(seconds);
});

test('encodes a key with a replaced value as a valid KeyValue message', () => {
  const key = { key: '/ÿ', createRevision: 127, modRevision: 2 ** 40, version: 128 };
  const writer = new KeyRecordWriter();
  writer.addWithValue(key, 'short');
  const bytes = writer.take();
  expect(bytes[0]).toBe(bytes.length - 1);
  expect(keyValueOf(bytes.subarray(1))).toEqual({ ...key, value: Buffer.from('short') });
});
