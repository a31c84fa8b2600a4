import { expect, test } from '@jest/globals';
import { runPlugin } from '../../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const home = temporaryFolder();

test("a list of names isn't passed off as YAML", async () => {
  const argv = ['get', '/a/', '--prefix', '--keys-only', '-o', 'yaml'];
  const ran = await runPlugin(argv, { environment: { PATH: process.env['PATH'], HOME: home } });
  expect(ran).toMatchObject({ code: 2, stderr: expect.stringContaining('use -o json') });
});
