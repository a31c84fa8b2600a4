import { expect, test } from '@jest/globals';
import { withExtraArgs } from '../../../../agent/operation/steps/record-settings.ts';

const config = (version: string, local: string) =>
  `apiVersion: kubeadm.k8s.io/${version}\netcd:\n  local:\n    dataDir: /d\n${local}kind: ClusterConfiguration\n`;
const list = (value: string) => `    extraArgs:\n    - name: snapshot-count\n      value: "${value}"\n`;

test.each([
  ['v1beta3', '', '    extraArgs:\n      snapshot-count: "500"\n'],
  ['v1beta4', '', list('500')],
  ['v1beta4', list('9'), list('500')],
])(
  'sets an etcd flag as a string in a kubeadm %s configuration whose existing extraArgs are %j',
  (version, before, after) => {
    const flags = { 'snapshot-count': '500', 'log-level': null };
    expect(withExtraArgs(config(version, before), flags)).toBe(config(version, after));
  },
);

test("removes an etcd flag from kubeadm's extraArgs", () => {
  expect(withExtraArgs(config('v1beta4', list('9')), { 'snapshot-count': null })).not.toContain('snapshot-count');
});
