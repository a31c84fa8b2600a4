/** Rules for agents of another build, and for the checks that an agent couldn't make. */
import { withCondition, type Advice } from '../../../core/base/errors/advice.ts';
import { factNames, facts } from '../../../core/api/facts.ts';
import { buildOrderText, upgradePluginAdvice } from '../../../core/base/versions/upgrade-advice.ts';
import { compareBuilds } from '../../../core/base/versions/version.ts';
import { isAgentTooOld } from '../../../core/base/protocol/older-agents.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { describeApiServerView, adviceWithoutAgents } from '../../cluster/not-installed.ts';
import type { Finding, Rule } from '../finding.ts';
import { upgradeSteps } from '../../cluster/upgrade-steps.ts';

export const agentVersionMismatchRule: Rule = (cluster) => {
  const { nodes, pluginVersion, unsupportedChecks = [] } = cluster;
  const agents = nodes.map(({ name, unread, agentVersion = pluginVersion }) => {
    const factChecks = factNames.flatMap((fact) => (isAgentTooOld(unread[fact]) ? (facts[fact].checks ?? []) : []));
    const otherChecks = unsupportedChecks.filter(({ node }) => node === name).map(({ check }) => check);
    const skippedChecks = [...new Set([...factChecks, ...otherChecks])].sort();
    const order = compareBuilds(agentVersion, pluginVersion);
    // An agent that doesn't support one of our requests must be older, even if its build ID doesn't show that.
    return {
      name,
      agentVersion,
      skippedChecks,
      order: skippedChecks.length > 0 && order !== 'newer' ? 'older' : order,
    };
  });
  const steps = upgradeAgentsSteps(cluster);
  const hasNewerAgent = agents.some(({ order }) => order === 'newer');
  return (['older', 'different', 'newer'] as const).flatMap((order): Finding[] => {
    const matchingAgents = agents.filter((agent) => agent.order === order);
    if (matchingAgents.length === 0) return [];
    const nodeNames = matchingAgents.map(({ name }) => name);
    const skippedChecks = [...new Set(matchingAgents.flatMap((agent) => agent.skippedChecks))];
    const subject =
      nodeNames.length === 1 ? `the agent on ${nodeNames.join('')} is` : `the agents on ${nodeNames.join(', ')} are`;
    const skippedChecksText =
      skippedChecks.length === 0 ? '' : `, so doctor could not check ${skippedChecks.join(' or ')}`;
    const agentSteps =
      order === 'older' ? steps : steps.map((step) => withCondition('if this plugin is the newer build', step));
    return [
      {
        severity: 'warning',
        rule: 'agent-version',
        what: `${subject} ${buildOrderText[order]} this plugin${skippedChecksText}`,
        where: nodeNames,
        evidence: matchingAgents.map(
          ({ name, agentVersion }) => `${name}: ${agentVersion}; this plugin: ${pluginVersion}`,
        ),
        commands: hasNewerAgent ? [upgradePluginAdvice] : agentSteps,
      },
    ];
  });
};

/** The steps that upgrade the agents that answer. */
export function upgradeAgentsSteps(cluster: Cluster): Advice[] {
  const nodes = reachableNodes(cluster);
  const mayHaveApiServer = nodes.length === 0 || nodes.some(hasReadyApiServer);
  return upgradeSteps({
    nodes: nodes.length === 0 ? cluster.nodes : nodes,
    hasApiServer: cluster.quorum === 'kept' && mayHaveApiServer,
    sshLogins: cluster.sshLogins,
  });
}

/** Reports nodes on which the search for backups failed. Otherwise it would look as if they had no backups. */
export const backupsUnsearchedRule: Rule = ({ foundBackups }) =>
  (foundBackups?.unsearched ?? []).map(({ node, failure }) => ({
    severity: 'warning',
    rule: 'backups-unsearched',
    what: `${node} could not be searched for backups`,
    where: [node],
    evidence: [failure.message],
    commands: failure.advice === undefined ? [{ note: 'in a moment', args: ['doctor'] }] : [failure.advice],
  }));

/**
 * Reports that the API server works, but no agents are installed. This isn't an outage, but we can't confirm that etcd
 * is healthy either.
 */
export const notInstalledRule: Rule = ({ apiServerView: view, nodes }) => {
  if (view === undefined) return [];
  return {
    severity: view.etcdCheckFails ? 'critical' : 'warning',
    rule: 'not-installed',
    what: 'etcd was not checked, because no agent is installed',
    where: [],
    evidence: describeApiServerView(view),
    commands: adviceWithoutAgents(['doctor'], view, nodes),
  };
};
