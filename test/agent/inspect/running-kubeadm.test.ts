import { expect, test } from '@jest/globals';
import { findRunningKubeadm } from '../../../agent/inspect/running-kubeadm.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

test.each<[string, { uid?: number; pids?: string; state?: string }, string | undefined]>([
  ['kubeadm --v 5 upgrade apply v1.34.3', {}, 'upgrade apply'],
  ['kubeadm join cp1:6443 --token secret', {}, 'join'],
  ['kubeadm certs renew all', {}, 'certs renew'],
  ['kubeadm reset', { state: 'T' }, 'reset'],
  ['kubeadm upgrade plan', {}, undefined],
  ['kubeadm upgrade node --dry-run', {}, undefined],
  ['man kubeadm init', {}, undefined],
  ['kubeadm init', { state: 'Z' }, undefined],
  ['kubeadm init', { uid: 1000 }, undefined],
  ['kubeadm init', { pids: '42\t7' }, undefined],
])('%s %j: %s', async (line, { uid = 0, pids = '42', state = 'S' }, command) => {
  const [name = ''] = line.split(' ');
  await using host = await scratchRoot({
    '/proc/stat': 'btime 1000\n',
    '/proc/42/comm': `${name}\n`,
    '/proc/42/cmdline': `${line.replaceAll(' ', '\0')}\0`,
    '/proc/42/status': `Uid:\t${uid}\t${uid}\nNSpid:\t${pids}\n`,
    '/proc/42/stat': `42 (${name}) ${state}${' 0'.repeat(30)}`,
  });
  expect((await findRunningKubeadm(host.root))?.command).toBe(command);
});
