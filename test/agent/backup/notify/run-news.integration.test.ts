/** An integration test, because the notification program really runs. */
import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { runNotifyProgram } from '../../../../agent/backup/notify/send-notification.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const message = { text: 'prod: it fails', event: 'failed', cluster: 'prod', schedule: 'main', store: 'eu', at: 'now' };
const folder = temporaryFolder();
const put = (name: string, script: string, mode = 0o755) => {
  writeFileSync(join(folder, name), `#!/bin/sh\n${script}\n`);
  chmodSync(join(folder, name), mode);
};
const run = (name: string) => runNotifyProgram(`exec://${name}`, message, { hostRoot: '/', folder });

test('passes the message to the notification program on standard input', async () => {
  put('mail', `cat > ${folder}/got`);
  await run('mail');
  expect(JSON.parse(readFileSync(join(folder, 'got'), 'utf8'))).toEqual(message);
});

test('reports the error output of a failing program, even if it reads no input', async () => {
  put('broken', 'echo no route to the mail server >&2; exit 3');
  await expect(run('broken')).rejects.toThrow('no route to the mail server (exit code 3)');
});

test('refuses a program that is missing or writable by others', async () => {
  put('open', 'true', 0o777);
  await expect(run('open')).rejects.toMatchObject({ reason: 'store-program-unsafe' });
  await expect(run('none')).rejects.toMatchObject({ reason: 'store-program-missing' });
});
