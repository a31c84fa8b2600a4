import { expect, test } from '@jest/globals';
import { catchFailure } from '../../../core/base/errors/failure.ts';
import type { AgentReport } from '../../../core/base/protocol/messages.ts';
import { programBuild } from '../../../core/base/versions/version.ts';
import type { AgentDeployer } from '../../../plugin/connect/agent/connection.ts';
import { assertAnyAgentUpgraded } from '../../../plugin/deliver/not-upgraded.ts';

const older = { version: '0.3.0', build: '0.3.0+1.aaaa' };
const busy = { ...older, openOperation: { id: 'r-7kq2', title: 'restore', by: 'anna' } };

async function outcomeOf(deployedBy: AgentDeployer, agents: readonly Partial<AgentReport>[]) {
  const reports = new Map(
    agents.map((agent, index) => [`cp${index}`, { node: `cp${index}`, protocol: 1, version: '', ...agent }]),
  );
  const nodes = [...reports.keys()].map((name) => ({
    name,
    addresses: [],
    agent: { pod: name, ready: true, deployedBy },
  }));
  const open = () => Promise.reject(new Error('no agent is asked'));
  const connection = { route: 'api-server', cluster: { name: 'demo', uid: undefined }, nodes, open } as const;
  return await catchFailure(Promise.resolve().then(() => assertAnyAgentUpgraded({ connection, reports })));
}

test.each([
  ['Helm has deployed them', 'declaration', older, 5, /helm upgrade or in your Git repository/],
  ['plain manifests have deployed them', 'manifests', older, 5, /apply the manifests/],
  ['the image is an older one', 'image', older, 3, /install --image IMAGE/],
  ['an operation is open', 'install', busy, 3, /current\/kubectl-etcd operation resume r-7kq2/],
] as const)('install fails if the agents stay older because %s', async (_, deployedBy, agent, exit, advice) => {
  const failure = await outcomeOf(deployedBy, [agent, agent]);
  expect(failure).toMatchObject({ reason: 'agent-too-old', exit, next: expect.stringMatching(advice) });
});

test.each([
  ['an agent has its build', [older, { build: programBuild }]],
  ['the agents are newer', [{ build: '999.0.0+1' }]],
  ['no agent answers', []],
])('install goes on to enroll if %s', async (_, agents) => {
  expect(await outcomeOf('declaration', agents)).toBeUndefined();
});
