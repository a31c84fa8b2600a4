/** What a joining machine takes over from the surviving node. test/e2e/reinstalled-node.test.ts runs the real kubeadm. */
import { expect, test } from '@jest/globals';
import {
  joiningKubeletFlags,
  joiningMarks,
  type JoinTemplate,
  type KubeadmJoin,
  kubeadmJoinCommands,
  kubeadmJoinStep,
  pathsForKubelet,
} from '../../../../core/cluster/operation/kubeadm-join.ts';
import { parseKubeletFlags } from '../../../../core/cluster/operation/node-registration.ts';
import { decode } from '../../../../core/base/protocol/decode.ts';
import { exampleJoin } from './example-join.ts';

function joinWith(changes: Partial<JoinTemplate>, addresses = ['10.0.2.15', '10.0.0.1', 'fd00::1']): KubeadmJoin {
  return { ...exampleJoin, addresses, template: { ...exampleJoin.template, ...changes } };
}
const withFlags = (text: string) => ({ kubeletFlags: Object.fromEntries(parseKubeletFlags(text)) });
const scriptOf = (join: KubeadmJoin) =>
  kubeadmJoinCommands(join)
    .map(({ run }) => run)
    .join('\n');

test.each([
  [
    '--cloud-provider=external --protect-kernel-defaults',
    '--cloud-provider=external --protect-kernel-defaults=true',
    '',
  ],
  ['--node-ip=10.0.0.2,fd00::2', '--node-ip=10.0.0.1,fd00::1', ''],
  ['--node-ip=::', '--node-ip=::', ''],
  ['--address 10.0.0.2', '--address=10.0.0.1', ''],
  ['--provider-id=aws:///i-1', '', '--provider-id=aws:///i-1'],
  [
    '--node-labels=a=b,topology.kubernetes.io/zone=z',
    '--node-labels=a=b',
    '--node-labels=a=b,topology.kubernetes.io/zone=z',
  ],
  ['--tls-cert-file=/var/lib/kubelet/pki/own.crt', '', '--tls-cert-file=/var/lib/kubelet/pki/own.crt'],
  ['--max-pods=$PODS', '', '--max-pods=$PODS'],
  ['--config=/var/lib/kubelet/config.yaml --hostname-override=cp2', '', ''],
])("the survivor's %s becomes '%s'", (text, expected, named) => {
  const { flags, dropped } = joiningKubeletFlags(joinWith(withFlags(`KUBELET_KUBEADM_ARGS="${text}"`)));
  expect([...flags].map(([name, value]) => `--${name}=${value}`).join(' ')).toBe(expected);
  expect(dropped.join(' ')).toBe(named);
});

test('a machine without an address in the second family gets one address, and the plan says so', () => {
  const { flags, dropped } = joiningKubeletFlags(joinWith(withFlags('--node-ip=10.0.0.2,fd00::2'), ['10.0.0.1']));
  expect([flags.get('node-ip'), dropped]).toEqual(['10.0.0.1', ['--node-ip=10.0.0.2,fd00::2']]);
});

test('the machine must have the files that its kubelet reads, unless the join copies them', () => {
  const flags = withFlags(
    '--cloud-config=/etc/cloud.conf --image-credential-provider-bin-dir=/opt/login --volume-plugin-dir=/opt/v --kubelet-cgroups=/a',
  );
  expect(pathsForKubelet(joinWith({ ...flags, files: ['/etc/cloud.conf'] }))).toEqual(['/opt/login']);
});

const tainted = {
  labels: { site: 'a' },
  taints: [{ key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' }],
};
const untainted = { labels: { site: 'b' }, taints: [] };

test.each([
  ["the old Node's labels and taints", { cp1: untainted, cp2: tainted }, untainted],
  [
    'those that the others share, if the old Node is gone',
    { cp2: untainted, cp3: tainted },
    { labels: {}, taints: [] },
  ],
  ["kubeadm's, if no Node is known", {}, undefined],
])('the new Node gets %s', (_, marks, expected) => {
  expect(joiningMarks(joinWith({ marks }))).toEqual(expected);
  expect(scriptOf(joinWith({ marks })).includes('"taints":[]')).toBe(expected !== undefined);
});

test("kubeadm gets the runtime's socket, etcd's image and flags, and time for a slow copy", () => {
  const join = joinWith({
    socket: '/run/crio/crio.sock',
    etcdImage: 'mirror.example/etcd:3.6.5',
    etcdFlags: ['--listen-metrics-urls=http://127.0.0.1:2381,http://10.0.0.2:2381'],
    ...withFlags('--eviction-hard=nodefs.available<5%'),
  });
  const script = scriptOf({ ...join, member: { ...join.member, sizeBytes: 2e9 } });
  expect(script).toContain('"criSocket":"unix:///run/crio/crio.sock"');
  expect(script).toContain('"path":"/spec/containers/0/image","value":"mirror.example/etcd:3.6.5"');
  expect(script).toContain('--listen-metrics-urls=http://127.0.0.1:2381,http://10.0.0.1:2381');
  expect(script).toContain('"controlPlaneComponentHealthCheck":"1240s"');
  // The configuration is a format for printf.
  expect(script).toMatch(/"tlsBootstrapToken":"%s".*nodefs.available<5%%"/);
});

test('a plan of 0.4.0 still opens', () => {
  const template = { ...exampleJoin.template, kubeletFlags: undefined, setsNodeIp: true };
  const stored: unknown = JSON.parse(JSON.stringify({ ...exampleJoin, template }));
  expect(decode(kubeadmJoinStep, stored, { what: 'the plan' })).toMatchObject({ name: 'cp1' });
});
