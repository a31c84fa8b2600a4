/** Runs scripts that hang forever, each in its own process. */
import { expect, test } from '@jest/globals';
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';

const watchdog = join(import.meta.dirname, 'watchdog.ts');

function hang(how: string) {
  const script = `
    const { execFileSync } = require('node:child_process');
    const { Worker } = require('node:worker_threads');
    const worker = new Worker(${JSON.stringify(watchdog)}).once('online', function hangs() { ${how} });
    worker.postMessage({ file: 'some.test.ts', silentForMs: 300 });`;
  const { signal, stderr } = spawnSync(process.execPath, ['-e', script], { encoding: 'utf8', timeout: 20_000 });
  return { signal, lines: stderr.split('\n') };
}

test.each([
  ['waits for a command', `execFileSync('sleep', ['5'])`, '  it runs sleep 5 '],
  ['loops forever', 'for (;;);', expect.stringMatching(/^ {2}at hangs /)],
  ['sits idle', '', undefined],
])('kills a process that %s, and reports what it was doing', (_, how, line) => {
  const { signal, lines } = hang(how);
  expect(signal).toBe('SIGKILL');
  expect(lines[0]).toBe('some.test.ts: no test has begun or ended for 0.3 s, so its process is killed');
  expect(lines[1]).toEqual(line ?? '');
});
