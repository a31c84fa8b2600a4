/** Ends an `install` that has upgraded none of the older agents, before it writes a credential for them. */
import { exitCode, Failure } from '../../core/base/errors/failure.ts';
import type { AgentReport } from '../../core/base/protocol/messages.ts';
import { compareBuilds, programBuild } from '../../core/base/versions/version.ts';
import { isAgentReport } from '../cluster/inspect-cluster.ts';
import { finishOperationStep, upgradeSteps } from '../cluster/upgrade-steps.ts';
import type { AgentRolloutStatus } from './wait-for-agents.ts';

export function isOlderThanPlugin({ build, version }: AgentReport): boolean {
  return compareBuilds(build ?? version, programBuild) === 'older';
}

/** @throws {Failure} `agent-too-old`: exit code 5 if another tool chooses the agents' version, and otherwise 3. */
export function assertAnyAgentUpgraded({ connection: { nodes }, reports }: AgentRolloutStatus): void {
  const answers = [...reports.values()].filter(isAgentReport);
  if (answers.length === 0 || !answers.every(isOlderThanPlugin)) return;
  const isForeign = nodes.some(({ agent }) => agent?.deployedBy === 'declaration' || agent?.deployedBy === 'manifests');
  const finishStep = finishOperationStep(answers);
  const isOnlyWaiting = finishStep !== undefined && !isForeign;
  throw new Failure({
    reason: 'agent-too-old',
    what: isForeign ? 'install cannot upgrade agents that another tool has deployed' : 'the agents were not upgraded',
    why: `this plugin is ${programBuild}, but ${answers.map(({ node, build, version }) => `${node} has ${build ?? version}`).join(', ')}`,
    next: [
      'no access file was written',
      ...(finishStep === undefined ? [] : [finishStep]),
      ...(isOnlyWaiting ? ['then run this command again'] : upgradeSteps({ nodes, hasApiServer: true })),
      { when: 'if you only need an access file', args: ['access', 'save'] },
    ],
    exit: isForeign ? exitCode.refused : exitCode.degraded,
  });
}
