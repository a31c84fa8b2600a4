/** An integration test, because these tests run real login programs. */
import { beforeEach, expect, test } from '@jest/globals';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { runExecCredentialPlugin } from '../../../../plugin/connect/kubeconfig/exec-plugin.ts';
import { clearCachedLogins } from '../../../../plugin/connect/kubeconfig/logins.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const work = temporaryFolder();
beforeEach(() => {
  clearCachedLogins();
  writeFileSync(join(work, 'runs'), '');
});

const apiVersion = 'client.authentication.k8s.io/v1';
const cluster = { name: 'c', server: 'https://api.example:6443', skipTLSVerify: false };
const environment = { PATH: process.env['PATH'] };
const runs = () => readFileSync(join(work, 'runs'), 'utf8').length;
/** An exec plugin that runs the shell command `prints`, and counts its runs. */
function plugin(prints: string, more: object = {}) {
  const args = ['-c', `printf x >> ${work}/runs; ${prints}`];
  const standard = { command: 'sh', args, env: [], apiVersion, interactiveMode: 'Never', installHint: '' };
  return { ...standard, provideClusterInfo: false, ...more };
}
const printing = (status: object) => `echo '${JSON.stringify({ kind: 'ExecCredential', apiVersion, status })}'`;

test("passes KUBERNETES_EXEC_INFO, and lets the plugin's variables override the environment", async () => {
  const prints = `echo "$KUBERNETES_EXEC_INFO $STAGE" > ${work}/told; ${printing({ token: 't' })}`;
  const env = [{ name: 'STAGE', value: 'prod' }];
  const context = { environment: { ...environment, STAGE: 'test', HTTPS_PROXY: 'proxy.example:3128' } };
  expect(await runExecCredentialPlugin(plugin(prints, { env }), cluster, context)).toEqual({ token: 't' });
  const told = () => readFileSync(join(work, 'told'), 'utf8');
  expect(told()).toBe(`{"kind":"ExecCredential","apiVersion":"${apiVersion}","spec":{"interactive":false}} prod\n`);
  writeFileSync(join(work, 'ca.crt'), 'CA');
  const wholly = { ...cluster, caFile: join(work, 'ca.crt'), tlsServerName: 'api', execConfig: { audience: 'x' } };
  await runExecCredentialPlugin(plugin(prints, { provideClusterInfo: true }), wholly, context);
  expect(JSON.parse(told().replace(' test', ''))).toMatchObject({
    spec: {
      cluster: {
        server: 'https://api.example:6443',
        'tls-server-name': 'api',
        'certificate-authority-data': 'Q0E=',
        'proxy-url': 'http://proxy.example:3128',
        config: { audience: 'x' },
      },
    },
  });
});

test('runs the plugin once, and again only after its credentials expire or are rejected', async () => {
  const good = plugin(printing({ token: 't', expirationTimestamp: new Date(Date.now() + 60_000).toISOString() }));
  await Promise.all([1, 2, 3].map(async () => runExecCredentialPlugin(good, cluster, { environment })));
  await runExecCredentialPlugin(good, cluster, { environment });
  expect(runs()).toBe(1);
  clearCachedLogins();
  await runExecCredentialPlugin(good, cluster, { environment });
  expect(runs()).toBe(2);
  const expired = plugin(printing({ token: 't', expirationTimestamp: '2020-01-01T00:00:00Z' }));
  await runExecCredentialPlugin(expired, cluster, { environment });
  await Promise.all([1, 2].map(async () => runExecCredentialPlugin(expired, cluster, { environment })));
  expect(runs()).toBeGreaterThan(3);
});

test.each([
  ['exit 3', {}, 'sh failed with exit code 3'],
  ['kill -9 $$', {}, 'sh failed with SIGKILL'],
  ['', { command: 'no-such-login', installHint: 'brew install it' }, 'no-such-login is not installed: brew install it'],
  ['', { interactiveMode: 'Always' }, 'sh needs your input, but standard input is not a terminal'],
  ['echo secret', {}, 'sh printed no ExecCredential'],
  [printing({}), {}, 'sh returned neither a token nor a certificate'],
  [printing({ clientCertificateData: 'x' }), {}, 'sh returned only half of a certificate and its key'],
])('reports a failing credential plugin (%s, %j) as: %s', async (prints, more, message) => {
  await expect(runExecCredentialPlugin(plugin(prints, more), cluster, { environment })).rejects.toThrow(message);
  // Failures are not cached.
  await expect(runExecCredentialPlugin(plugin(prints, more), cluster, { environment })).rejects.toThrow(message);
});

test('stops waiting for the plugin when interrupted', async () => {
  const signal = AbortSignal.timeout(100);
  await expect(runExecCredentialPlugin(plugin('exec sleep 20'), cluster, { environment, signal })).rejects.toThrow(
    'aborted',
  );
});
