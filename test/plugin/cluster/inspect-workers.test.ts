import { expect, test } from '@jest/globals';
import { assertWorkersAnswer } from '../../../plugin/cluster/inspect-workers.ts';

test('a silent machine stops only the repairs that include it', () => {
  const connection = { ssh: { nodes: ['cp1'], workers: [], unidentified: ['cp2'] } };
  expect(() => assertWorkersAnswer(connection)).toThrow('cannot reach cp2');
  expect(() => assertWorkersAnswer(connection, ['cp1', 'cp2'])).toThrow('cannot reach cp2');
  expect(() => assertWorkersAnswer(connection, ['cp1', 'w1'])).not.toThrow();
});
