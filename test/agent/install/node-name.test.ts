import { expect, test } from '@jest/globals';
import { detectNodeName } from '../../../agent/install/node-name.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const flags = '/var/lib/kubelet/kubeadm-flags.env';

test.each<[string, Record<string, string>, string]>([
  ['the host name in lower case', { [flags]: '' }, 'cp1'],
  ["the kubelet's override", { [flags]: 'KUBELET_KUBEADM_ARGS="--hostname-override=Master-1"' }, 'master-1'],
  ['the unchanged host name if there is no kubelet', {}, 'CP1'],
])('without a client certificate, uses %s', async (_, files, name) => {
  await using host = await scratchRoot(files);
  expect(await detectNodeName(host.folder, 'CP1')).toBe(name);
});
