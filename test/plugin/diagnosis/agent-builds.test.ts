import { expect, test } from '@jest/globals';
import type { Cluster } from '../../../plugin/cluster/cluster.ts';
import { diagnose } from './checked.ts';
import { agentSilent, exits, inspected } from './inspections.ts';

const pluginVersion = '0.1.0+2.aaaa';
const builds = (...all: string[]) => ({ pluginVersion, ofNodes: all.map((agentVersion) => ({ agentVersion })) });
const found = (inspection: Cluster, name = 'agent-version') =>
  diagnose(inspection).diagnosis.findings.filter(({ rule }) => rule === name);
const allDown = [exits('no data'), exits('no data'), exits('no data')];

test('advises upgrading over SSH in an outage', () => {
  expect(found(inspected(allDown, builds('0.1.0', pluginVersion)))).toMatchObject([
    {
      what: 'the agent on cp1 is older than this plugin',
      commands: [expect.stringMatching(/kubectl etcd install --ssh root@[\d.]+,root@[\d.]+,root@[\d.]+$/)],
    },
  ]);
});

test('reuses the logins of --ssh', () => {
  const [finding] = found(inspected(allDown, { ...builds('0.1.0'), sshLogins: ['ops@a', 'ops@b'] }));
  expect(finding?.advice).toMatchObject([{ args: ['install', '--ssh', 'ops@a,ops@b'] }]);
});

test('advises a plain install while the API server works', () => {
  expect(found(inspected([], builds('0.1.0')))).toMatchObject([{ advice: [{ args: ['install'] }] }]);
});

test.each([
  ['declaration', /helm upgrade or in your Git repository$/],
  ['manifests', /^apply the manifests/],
  ['image', /kubectl etcd install --image IMAGE$/],
] as const)('advises the upgrade that fits pods from %s', (deployedBy, advice) => {
  const ofNodes = [{ agentVersion: '0.1.0', agent: { pod: 'a', ready: true, deployedBy } }];
  expect(found(inspected([], { pluginVersion, ofNodes }))).toMatchObject([
    { commands: [expect.stringMatching(advice)] },
  ]);
});

test('never advises an install that would downgrade an agent', () => {
  const findings = found(inspected([], builds('0.1.0', '0.1.0+3.bbbb')));
  expect(findings.map(({ where }) => where)).toEqual([['cp1'], ['cp2']]);
  for (const { commands } of findings) expect(commands).toEqual(["upgrade this plugin to the agents' build"]);
});

test('reports a failed search for backups', () => {
  const foundBackups = { nodes: [], clusterUids: [], unsearched: [{ node: 'cp2', failure: agentSilent }] };
  expect(found(inspected(allDown, { foundBackups }), 'backups-unsearched')).toMatchObject([{ where: ['cp2'] }]);
});
