/** Tests a kubeconfig that names no CA and whose exec plugin prompts at the terminal. */
import { expect, test } from '@jest/globals';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { runAtTerminal } from '../support/local/run-at-terminal.ts';
import { SmallApiServer } from '../plugin/connect/kubeconfig/small-api-server.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

test("keeps an exec plugin's prompt on screen, passes on the answer, and trusts the system's CAs", async () => {
  await using server = await SmallApiServer.start();
  const work = temporaryFolder();
  const credential = { kind: 'ExecCredential', status: { token: "'$code'" } };
  // The sleep gives a progress display time to draw over the prompt.
  const script = `printf 'Enter the code ' >&2; sleep 1; read code; printf 'Thanks\\n' >&2; echo '${JSON.stringify(credential)}'`;
  const exec = { apiVersion: 'client.authentication.k8s.io/v1', command: 'sh', args: ['-c', script] };
  const config = {
    clusters: [{ name: 'c', cluster: { server: `https://127.0.0.1:${server.tlsPort}`, 'tls-server-name': 'api' } }],
    users: [{ name: 'u', user: { exec: { ...exec, interactiveMode: 'Always' } } }],
    contexts: [{ name: 'x', context: { cluster: 'c', user: 'u' } }],
    'current-context': 'x',
  };
  mkdirSync(join(work, '.kube'));
  writeFileSync(join(work, '.kube/config'), JSON.stringify(config));
  writeFileSync(join(work, 'ca.crt'), server.authority.certificate);
  const ran = await runAtTerminal(['install'], {
    // An empty variable counts as unset.
    environment: { ...process.env, HOME: work, KUBECONFIG: '', SSL_CERT_FILE: join(work, 'ca.crt') },
    cwd: work,
    types: [{ when: /Enter the code /, type: '1234\r' }],
  });
  // Later output did not overwrite the prompt.
  expect(ran.screen).toMatch(/Enter the code 1234\r\nThanks\r\n/);
  expect(ran.screen).toContain('no control-plane');
  expect(new Set(server.asked.flatMap(({ headers }) => headers))).toEqual(new Set(['authorization: Bearer 1234']));
});
