import { expect, test } from '@jest/globals';
import type { Installer } from '../../../core/protocol/messages.ts';
import { adviceFor } from '../../../plugin/distributions/advice.ts';
import { guides } from '../../../plugin/distributions/guides.ts';

const advised = (installer: Installer | undefined, command: string, rule = 'member-down') =>
  adviceFor(installer, { rule, commands: [command] }).flatMap(({ commands }) => commands);

test.each([
  ['kubectl etcd snapshot save --node cp1', 'kubectl etcd snapshot save --node cp1'],
  ['kubectl etcd member rejoin cp3', "RKE2's own commands: kubectl etcd member rejoin cp3"],
  [
    'make sure that cp2 is off, then: kubectl etcd recover',
    "make sure that cp2 is off, then: RKE2's own commands: kubectl etcd recover",
  ],
  [
    "on cp1: put etcd's manifest back, if it was moved away; else: kubectl etcd member rejoin cp1",
    'RKE2 writes these files itself: systemctl restart rke2-server',
  ],
  [
    'raise --quota-backend-bytes, to at most 8 GiB',
    "RKE2 takes etcd's flags from etcd-arg in /etc/rancher/rke2/config.yaml; then: systemctl restart rke2-server",
  ],
  ['on cp1: journalctl -u kubelet -n 50', 'on cp1: journalctl -u rke2-server -n 50'],
])('adapts the advice "%s" for RKE2 where needed', (command, expected) => {
  expect(advised('rke2', command)).toEqual([expected]);
  // Without an installer, the advice is unchanged.
  expect(advised(undefined, command)).toEqual([command]);
});

test('drops findings about flags in files that the installer regenerates', () => {
  for (const installer of Object.keys(guides) as Installer[])
    expect(advised(installer, 'edit it', 'initial-cluster-alone')).toEqual([]);
  expect(advised(undefined, 'edit it', 'initial-cluster-alone')).toEqual(['edit it']);
});
