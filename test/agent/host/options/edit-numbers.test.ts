import { expect, test } from '@jest/globals';
import { setConfigFile } from '../../../../agent/host/options/edit-config-file.ts';

test('a number stays unquoted, because etcd refuses a string there', () => {
  const edited = setConfigFile('snapshot-count: 100 # few\n', new Map([['snapshot-count', '500']]), 'etcd.yaml');
  expect(edited).toBe('snapshot-count: 500 # few\n');
});
