import { expect, test } from '@jest/globals';
import { once } from 'node:events';
import { PassThrough } from 'node:stream';
import { printLogs } from '../../../../plugin/commands/logs/print-logs.ts';
import { Terminal } from '../../../../plugin/report/terminal.ts';

test('shows progress while connecting', async () => {
  const stderr = Object.assign(new PassThrough(), { isTTY: true, columns: 80 });
  const terminal = new Terminal({ stdin: new PassThrough(), stdout: new PassThrough(), stderr, env: {} });
  const { signal } = new AbortController();
  let shown = '';
  const open = async () => {
    shown = String((await once(stderr, 'data'))[0]);
    throw new Error('that is enough');
  };
  const context = { terminal, environment: {}, signal, run: () => Promise.resolve() };
  await expect(printLogs({ node: 'cp1', flags: {}, context, open })).rejects.toThrow('that is enough');
  expect(shown).toContain('connecting to the cluster');
});
