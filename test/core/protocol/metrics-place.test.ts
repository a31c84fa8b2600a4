import { expect, test } from '@jest/globals';
import { metricsPlace } from '../../../core/protocol/metrics-place.ts';

test.each([
  ['127.0.0.1:2382', { host: '127.0.0.1', port: 2382 }],
  ['[::1]:2382', { host: '::1', port: 2382 }],
  [':9100', { host: '::', port: 9100 }],
  ['cp1.example:1', { host: 'cp1.example', port: 1 }],
  ['', undefined],
  ['2382', undefined],
  ['127.0.0.1', undefined],
  ['127.0.0.1:0', undefined],
  ['127.0.0.1:65536', undefined],
  ['::1:2382', undefined],
  ['a b:1', undefined],
])('parses the metrics address %s as %j', (text, place) => {
  expect(metricsPlace(text)).toEqual(place);
});
