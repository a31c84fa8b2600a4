import { expect, test } from '@jest/globals';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import {
  adviceForDeadKubeconfig,
  adviceForMovedKubeconfig,
  adviceForReaddressedKubeconfig,
} from '../../../plugin/operation/dead-kubeconfig.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

async function withKubeconfig(server: string | undefined) {
  const file = join(temporaryFolder(), 'config');
  const config = {
    clusters: [{ name: 'prod', cluster: { server } }],
    users: [{ name: 'anna', user: { token: 'a' } }],
    contexts: [{ name: 'prod', context: { cluster: 'prod', user: 'anna' } }],
    'current-context': 'prod',
  };
  if (server !== undefined) await writeFile(file, JSON.stringify(config));
  return { flags: {}, context: { environment: { KUBECONFIG: file } } };
}

const advice = /points to cp1.*kubectl config set-cluster prod --server https:\/\/10.0.0.3:6443$/;

test.each([
  ["a dead node's address", 'https://10.0.0.1:6443', advice],
  ["a dead node's name", 'https://cp1:6443', advice],
  ['a node that remains', 'https://10.0.0.3:6443', /^$/],
  ['a load balancer', 'https://api.example:6443', /^$/],
  ['nothing', undefined, /^$/],
])('names a working API server only if needed: the kubeconfig has %s', async (_, server, expected) => {
  const input = await withKubeconfig(server);
  const message = await adviceForDeadKubeconfig(
    [{ name: 'cp1', addresses: ['10.0.0.1'] }],
    ['https://10.0.0.3:6443'],
    input,
  );
  expect(String(message ?? '')).toMatch(expected);
});

test.each([
  ['the old address', 'https://old.example:6443', true],
  ['a lost machine', 'https://10.0.0.1:6443', true],
  ['the new address', 'https://new.example:6443', false],
  ["another cluster's address", 'https://staging.example:6443', false],
])('decides whether to correct a kubeconfig that has %s after a rebuild', async (_, server, isCorrected) => {
  const move = { from: 'old.example:6443', to: 'new.example:6443', formerHosts: ['10.0.0.1'] };
  const message = String(await adviceForMovedKubeconfig(move, await withKubeconfig(server)));
  expect(message.endsWith('kubectl config set-cluster prod --server https://new.example:6443')).toBe(isCorrected);
});

test.each([
  ['https://10.0.0.1:8443', /kubectl config set-cluster prod --server https:\/\/10.0.1.1:8443$/],
  ['https://10.0.0.11:6443', /^undefined$/],
])('after readdress, a kubeconfig with %s gets the whole command, if it needs one', async (server, expected) => {
  const moves = [{ from: '10.0.0.1', to: '10.0.1.1' }];
  expect(String(await adviceForReaddressedKubeconfig(moves, await withKubeconfig(server)))).toMatch(expected);
});
