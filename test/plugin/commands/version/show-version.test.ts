import { expect, test } from '@jest/globals';
import { programBuild, programVersion } from '../../../../core/version.ts';
import { runPlugin } from '../../../local/run-plugin.ts';

test.each([
  [[], `plugin ${programBuild}.HASH\n`],
  [['-o', 'json'], `{\n  "plugin": "${programVersion}",\n  "build": "${programBuild}.HASH"\n}\n`],
  [['-o', 'yaml'], `plugin: ${programVersion}\nbuild: ${programBuild}.HASH\n`],
])("version %j prints the plugin's version even without a cluster", async (flags, expected) => {
  const environment = { PATH: process.env['PATH'], HOME: '/nonexistent' };
  const { code, stdout, stderr } = await runPlugin(['version', ...flags], { environment });
  expect(stdout.replace(/\.[\da-f]{8}\b/, '.HASH')).toBe(expected);
  expect(stderr).toMatch(/^error: .*kubeconfig/);
  expect(code).not.toBe(0);
});
