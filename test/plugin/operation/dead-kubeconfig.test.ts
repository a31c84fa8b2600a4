import { expect, test } from '@jest/globals';
import { mkdtempDisposable, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { adviceForDeadKubeconfig } from '../../../plugin/operation/dead-kubeconfig.ts';

const advice = /points to cp1.*kubectl config set-cluster prod --server https:\/\/10.0.0.3:6443$/;

test.each([
  ["a dead node's address", 'https://10.0.0.1:6443', advice],
  ["a dead node's name", 'https://cp1:6443', advice],
  ['a node that remains', 'https://10.0.0.3:6443', /^$/],
  ['a load balancer', 'https://api.example:6443', /^$/],
  ['nothing', undefined, /^$/],
])('names a working API server only if needed: the kubeconfig has %s', async (_, server, expected) => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'kubeconfig-'));
  const file = join(folder.path, 'config');
  const config = {
    clusters: [{ name: 'prod', cluster: { server } }],
    users: [{ name: 'anna', user: { token: 'a' } }],
    contexts: [{ name: 'prod', context: { cluster: 'prod', user: 'anna' } }],
    'current-context': 'prod',
  };
  if (server !== undefined) await writeFile(file, JSON.stringify(config));
  const input = { flags: {}, context: { environment: { KUBECONFIG: file } } };
  const message = await adviceForDeadKubeconfig(
    [{ name: 'cp1', addresses: ['10.0.0.1'] }],
    ['https://10.0.0.3:6443'],
    input,
  );
  expect(String(message ?? '')).toMatch(expected);
});
