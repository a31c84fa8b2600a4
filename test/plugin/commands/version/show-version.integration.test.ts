import { expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { programBuild, programVersion } from '../../../../core/base/versions/version.ts';
import { showVersion } from '../../../../plugin/commands/version/show-version.ts';
import type { ClusterConnection } from '../../../../plugin/connect/agent/connection.ts';
import { runPlugin } from '../../../support/local/run-plugin.ts';
import { openScreen } from '../../report/screen.ts';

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

test("version exits 3 if an agent does not answer, although its pod has the plugin's version", async () => {
  const connection: ClusterConnection = {
    route: 'api-server',
    cluster: { name: 'demo', uid: undefined },
    nodes: [{ name: 'cp1', addresses: [], agent: { pod: 'agent-1', ready: true, version: programVersion } }],
    open: () => Promise.reject(new Failure({ reason: 'exec-refused', what: 'the kubelet is down' })),
  };
  const { terminal } = openScreen();
  const context = { terminal, environment: {}, signal: new AbortController().signal, run: () => Promise.resolve() };
  expect(await showVersion({ flags: {}, context, open: () => Promise.resolve(connection) })).toBe(3);
});
