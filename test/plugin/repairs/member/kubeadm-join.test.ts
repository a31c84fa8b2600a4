import { expect, test } from '@jest/globals';
import { kubeadmJoinCommands } from '../../../../core/cluster/operation/kubeadm-join.ts';
import { chooseAddress, outageWarnings } from '../../../../plugin/repairs/member/kubeadm-join.ts';
import { exampleJoin } from '../../../core/cluster/operation/example-join.ts';

test.each([
  ["the old member's address", ['10.0.2.15', '10.1.0.7', '10.1.0.1'], '10.1.0.1'],
  ["a new address in the survivor's network", ['10.0.2.15', '10.1.0.7'], '10.1.0.7'],
  ['the old address if the machine is not reached', [], '10.1.0.1'],
])('a reinstalled node gets %s', (_, own, expected) => {
  expect(chooseAddress(own, ['10.1.0.1'], '10.1.0.2')).toBe(expected);
});

test.each([
  [21, 'v1beta2', '{"node-ip":"10.0.0.1"}', true],
  [30, 'v1beta3', '{"node-ip":"10.0.0.1"}', true],
  [33, 'v1beta4', '[{"name":"node-ip","value":"10.0.0.1"}]', false],
])(
  "kubeadm 1.%d gets its own format, and no kubelet is left with the survivor's address",
  (minor, api, args, isMoved) => {
    const commands = kubeadmJoinCommands({ ...exampleJoin, template: { ...exampleJoin.template, minor } });
    const script = commands.map(({ run }) => run).join('\n');
    expect(script).toMatch(/enable --quiet kubelet[^]*kubeadm join --config/);
    expect(script).toMatch(`kubeadm.k8s.io/${api}`);
    expect(script).toMatch(`"kubeletExtraArgs":${args}`);
    expect(script.includes("https://10.0.0.1:6443|' /etc/kubernetes/kubelet.conf")).toBe(isMoved);
  },
);

test.each([
  [true, ['cp2'], 1],
  [true, ['cp1', 'cp2'], 1],
  [true, ['cp2', 'cp3'], 0],
  [false, ['cp2'], 0],
])('with addsVoter %s and members on %s, the join has %d warnings of an outage', (addsVoter, nodes, count) => {
  const members = nodes.map((node) => ({
    node,
    id: node,
    name: node,
    peerUrls: [],
    clientUrls: [],
    learner: false,
    isHealthy: true,
  }));
  const join = { ...exampleJoin, template: { ...exampleJoin.template, addsVoter } };
  expect(outageWarnings(join, { members })).toHaveLength(count);
});
