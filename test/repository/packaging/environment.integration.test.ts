import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';

const atExit = `process.on('exit', () => console.log('at exit:', process.env.NODE_TLS_REJECT_UNAUTHORIZED))`;

test.each([
  ['plugin/main.ts', ['--help']],
  ['agent/main.ts', ['nonsense']],
])('%s verifies certificates even with NODE_TLS_REJECT_UNAUTHORIZED=0', (program, words) => {
  const probe = `data:text/javascript,${encodeURIComponent(atExit)}`;
  const { stdout } = spawnSync(
    process.execPath,
    ['--import', probe, join(import.meta.dirname, '../../..', program), ...words],
    { encoding: 'utf8', env: { ...process.env, NODE_TLS_REJECT_UNAUTHORIZED: '0' } },
  );
  expect(stdout).toMatch(/^at exit: undefined$/m);
});
