import { expect, test } from '@jest/globals';
import { parse } from 'yaml';
import { readConfiguration } from '../../../../agent/configuration.ts';
import daemonSetText from '../../../../manifests/daemonset.yaml';
import { extractAgentEnvVars, installedNameOf } from '../../../../plugin/repairs/rebuild/recorded-cluster.ts';

const daemonSet = (variables: Readonly<Record<string, string>>) => {
  const env = Object.entries(variables).map(([name, value]) => ({ name, value }));
  return { spec: { template: { spec: { containers: [{ env }] } } } };
};
const named = { KUBECTL_ETCD_CLUSTER_NAME: 'demo' };

test.each([
  ['keep the default port', { ...named, KUBECTL_ETCD_PORT: '2378' }, { ...named, KUBECTL_ETCD_PORT: '2378' }],
  ["don't keep another port", { ...named, KUBECTL_ETCD_PORT: '12378' }, named],
  ["don't keep variables that install didn't set", { ...named, NODE_OPTIONS: '--inspect' }, named],
])('the rebuilt agents %s', (_, recorded, kept) => {
  expect(extractAgentEnvVars(daemonSet(recorded))).toEqual(kept);
});

test("the rebuilt agents get every variable that the DaemonSet's pod passes on, so that it doesn't restart them", () => {
  const set = parse(daemonSetText) as ReturnType<typeof daemonSet>;
  const env = set.spec.template.spec.containers.flatMap((container) => container.env);
  const { variables } = readConfiguration(Object.fromEntries(env.map(({ name, value }) => [name, value])));
  expect(extractAgentEnvVars(set)).toEqual(variables);
});

test("the rebuilt agents get no variables if the DaemonSet can't be read", () => {
  expect(extractAgentEnvVars(undefined)).toEqual({});
});

test('the rebuilt agents of a cluster that is deployed from Git follow its declaration', () => {
  const variables = { KUBECTL_ETCD_DECLARED: 'true' };
  expect(extractAgentEnvVars(daemonSet(variables))).toEqual(variables);
});

test.each([
  [{ 'kubectl-etcd.io/cluster-name': 'demo' }, 'demo'],
  [{ 'kubectl-etcd.io/declaration': 'clusterName: declared' }, 'declared'],
  [{ 'kubectl-etcd.io/cluster-name': '../demo' }, undefined],
])("reads the cluster's name from the annotations %j", (annotations, name) => {
  expect(installedNameOf({ spec: { template: { metadata: { annotations } } } })).toBe(name);
});
