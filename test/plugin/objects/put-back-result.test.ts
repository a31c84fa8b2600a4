import { expect, test } from '@jest/globals';
import { summarizeObjectRestore, type ObjectRestoreResult } from '../../../plugin/objects/put-back-result.ts';

const created: ObjectRestoreResult = { object: 'deployments/cart', outcome: 'created', changes: [] };

test.each<[string, Partial<ObjectRestoreResult>]>([
  ['Put back 2 objects.', { outcome: 'rebound' }],
  ['Put back 1 object (1 already there).', { outcome: 'unchanged' }],
  ['Put back 1 object. Kubernetes recreates 1 other as needed (pods).', { outcome: 'left out', isRecreated: true }],
  ['Put back 1 object (1 left out).', { outcome: 'left out', notes: ['it was already being deleted'] }],
  ['Put back 1 of 2 objects (1 failed).', { outcome: 'failed' }],
  ['Put back 1 of 2 objects (1 different).', { outcome: 'differs' }],
  ['Put back 2 objects (1 incomplete).', { incomplete: ['its volume is gone'] }],
])('the summary says: %s', (summary, second) => {
  const results = [created, { ...created, object: 'pods/cart-1', ...second }];
  expect(summarizeObjectRestore(results, false)).toBe(summary);
  expect(summarizeObjectRestore(results, true)).toBe(summary.replace('Put', 'Would put'));
});
