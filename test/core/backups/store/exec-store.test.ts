/** The store's own checks, in front of a scripted program. program-store.integration.test.ts runs a real one. */
import { beforeAll, describe, expect, jest, test } from '@jest/globals';
import { chmodSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough, Readable } from 'node:stream';
import { findExecStoreProgram } from '../../../../core/backups/store/exec/find-program.ts';
import * as programs from '../../../../core/backups/store/exec/run-program.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { inPieces, listed, readAll } from '../../../support/suites/store.ts';

/** What the program prints in each run. After a `!` it fails. */
let outputs: string[] = [];
/** The input of the last `put`. The program saves the file when its input ends. */
let upload: PassThrough | undefined;
function runProgram([command]: readonly string[]): programs.RunningProgram {
  const [output = '', error] = (outputs.shift() ?? '').split('!');
  const input = new PassThrough().resume();
  if (command === 'put') upload = input;
  const bytes = Readable.from(output === '' ? [] : [Buffer.from(output)]);
  return { input, output: bytes, exitError: Promise.resolve(error), stop: () => Promise.resolve() };
}
jest.unstable_mockModule('../../../../core/backups/store/exec/run-program.ts', () => ({ ...programs, runProgram }));
const { ExecStore } = await import('../../../../core/backups/store/exec/exec-store.ts');

const { signal } = new AbortController();
const store = new ExecStore({ url: 'exec://scripted', argv: [], environment: {} });
const write = () => store.write('one', inPieces(Buffer.alloc(9)), {}, signal);
const read = () => readAll(store, 'one');
const one = '9 0 one';

test.each([
  ['before the upload', [one]],
  ['during the upload', ['', '', one, one]],
])('saves nothing if the name is taken %s', async (_, script) => {
  [outputs, upload] = [script, new PassThrough()];
  await expect(write()).rejects.toMatchObject({ reason: 'store-file-exists' });
  expect(upload.writableEnded).toBe(false);
});

test.each<[string, () => Promise<unknown>, string[], string]>([
  ['stores fewer bytes than it received', write, ['', '', '', '5 0 one'], 'store-interrupted'],
  ['fails after it received everything', write, ['', '!', '', one], 'store-failed'],
  ['lists a malformed line', () => listed(store), ['-rw------- 1 root 5 Nov 21 one.db'], 'store-failed'],
  ['fails midway through a listing', () => listed(store), [`${one}!`], 'store-failed'],
  ['fails midway through a read', read, ['half!'], 'store-failed'],
  ['reports success for a missing file', read, ['', ''], 'store-file-missing'],
  ['fails to delete a file', () => store.delete('one', signal), ['!', one], 'store-failed'],
])('fails if the program %s', async (_, action, script, reason) => {
  outputs = script;
  await expect(action()).rejects.toMatchObject({ reason });
});

describe('findExecStoreProgram', () => {
  const find = (program: string) =>
    findExecStoreProgram({ url: `exec://${program}`, program }, { folder: join(work, 'etc') });
  const work = temporaryFolder();
  beforeAll(() => {
    mkdirSync(join(work, 'etc'), { mode: 0o755 });
    for (const name of ['good', 'open', 'plain']) writeFileSync(join(work, 'etc', name), '');
    chmodSync(join(work, 'etc/good'), 0o755);
    chmodSync(join(work, 'etc/open'), 0o777);
    chmodSync(join(work, 'etc/plain'), 0o644);
  });

  test('accepts only an executable that other users cannot replace', async () => {
    await expect(find('good')).resolves.toBe(join(work, 'etc/good'));
    await expect(find('open')).rejects.toMatchObject({ reason: 'store-program-unsafe', exit: 5 });
    await expect(find('plain')).rejects.toMatchObject({ reason: 'store-program-missing' });
    await expect(find('none')).rejects.toMatchObject({ reason: 'store-program-missing' });
  });

  test('rejects a folder that other users can write to', async () => {
    chmodSync(join(work, 'etc'), 0o777);
    await expect(find('good')).rejects.toMatchObject({ reason: 'store-program-unsafe' });
  });
});
