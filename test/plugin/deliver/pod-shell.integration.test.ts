import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempDisposable, readdir } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { createLocalShell } from '../../../plugin/deliver/machines/this-machine.ts';
import { waitForAgent, keepPodRunning } from '../../../plugin/deliver/pods/before-install.ts';

test('a pod without a temporary agent runs for as long as the command needs it', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'pod-'));
  const kept = await keepPodRunning(createLocalShell(), folder.path);
  while ((await readdir(folder.path)).length === 0) await sleep(10);
  const ended = once(spawn('/bin/sh', ['-c', waitForAgent, 'sh', '0.02', folder.path, folder.path]), 'exit');
  const early = await Promise.race([ended, sleep(300, 'running')]);
  await kept[Symbol.asyncDispose]();
  expect(early).toBe('running');
  expect(await ended).toEqual([0, null]);
});
