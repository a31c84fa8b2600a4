import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { checkBackupFlags, setUpBackups } from '../../../plugin/backups/set-up-backups.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { openScreen, type ScreenOptions } from '../report/screen.ts';

test.each([
  ['a directory on this machine', { backupTo: '/var/backups' }, /--backup-to node:\/\/\/var\/backups$/],
  ['--every without a destination', { every: '2h' }, /--backup-to/],
  ['a key file without encryption', { backupTo: 'node:///b', backupKey: 'key.txt', encryption: false }, /omit one/],
])('%s is refused before anything is installed', (_, flags, next) => {
  expect(() => {
    checkBackupFlags(flags);
  }).toThrow(expect.objectContaining({ exit: 2, next: expect.stringMatching(next) }));
});

test('accepts a node directory, or no backup flags', () => {
  checkBackupFlags({ backupTo: 'node:///var/backups', every: '2h' });
  checkBackupFlags({});
});

test("creates the backups' key only at a terminal, keeps it private, and never replaces it", async () => {
  const directory = temporaryFolder();
  const ask = ({ json }: { readonly json?: object }) =>
    json ? Promise.reject(new Error('the test ends here')) : Promise.resolve({ stores: [], schedules: [] });
  const openInPlugin = () => ({ ask, [Symbol.dispose]: () => undefined });
  const connection = { cluster: { name: 'prod' }, nodes: [{ name: 'cp1', agent: {} }], openInPlugin };
  const run = (terminals: ScreenOptions['terminals'] = []) => {
    const context = {
      terminal: openScreen({ terminals }).terminal,
      environment: {},
      signal: new AbortController().signal,
    };
    return setUpBackups({
      url: 'node:///backups',
      flags: {},
      clusterName: 'prod',
      connection,
      context,
      directory,
    } as never);
  };
  await expect(run()).rejects.toMatchObject({ reason: 'store-needs-key', exit: 5 });
  expect(readdirSync(directory)).toEqual([]);
  const setUp = async (terminals?: ScreenOptions['terminals']) => {
    await expect(run(terminals)).rejects.toThrow('the test ends here');
    const file = join(directory, readdirSync(directory).join());
    return { key: readFileSync(file, 'utf8'), isPrivate: (statSync(file).mode & 0o077) === 0 };
  };
  const { key } = await setUp(['stdin', 'stdout', 'stderr']);
  expect(await setUp()).toEqual({ key, isPrivate: true });
});
