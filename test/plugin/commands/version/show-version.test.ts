import { expect, test } from '@jest/globals';
import { programVersion } from '../../../../core/version.ts';
import { runPlugin } from '../../../local/run-plugin.ts';

test.each([
  [[], `plugin ${programVersion}\n`],
  [['-o', 'json'], `{\n  "plugin": "${programVersion}"\n}\n`],
  [['-o', 'yaml'], `plugin: ${programVersion}\n`],
])("version %j prints the plugin's version even without a cluster", async (flags, expected) => {
  const environment = { PATH: process.env['PATH'], HOME: '/nonexistent' };
  const { code, stdout, stderr } = await runPlugin(['version', ...flags], { environment });
  expect(stdout).toBe(expected);
  expect(stderr).toMatch(/^error: .*kubeconfig/);
  expect(code).not.toBe(0);
});
