/** Rules for agents of another build, and for the checks that an agent couldn't make. */
import { withCondition, type Advice } from '../../../core/base/errors/advice.ts';
import { buildOrderText, upgradePluginAdvice } from '../../../core/base/versions/upgrade-advice.ts';
import { compareBuilds } from '../../../core/base/versions/version.ts';
import { reachableNodes, type Cluster } from '../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { describeApiServerView, adviceWithoutAgents } from '../../cluster/not-installed.ts';
import type { Finding, Rule } from '../finding.ts';
import { upgradeSteps } from '../../cluster/upgrade-steps.ts';

export const agentVersionMismatchRule: Rule = (cluster) => {
  const { nodes, pluginVersion } = cluster;
  const agents = nodes.map(({ name, agentVersion = pluginVersion }) => ({
    name,
    agentVersion,
    order: compareBuilds(agentVersion, pluginVersion),
  }));
  const steps = upgradeAgentsSteps(cluster);
  const hasNewerAgent = agents.some(({ order }) => order === 'newer');
  return (['older', 'different', 'newer'] as const).flatMap((order): Finding[] => {
    const matchingAgents = agents.filter((agent) => agent.order === order);
    if (matchingAgents.length === 0) return [];
    const nodeNames = matchingAgents.map(({ name }) => name);
    const subject =
      nodeNames.length === 1 ? `the agent on ${nodeNames.join('')} is` : `the agents on ${nodeNames.join(', ')} are`;
    const agentSteps =
      order === 'older' ? steps : steps.map((step) => withCondition('if this plugin is the newer build', step));
    return [
      {
        severity: 'warning',
        rule: 'agent-version',
        what: `${subject} ${buildOrderText[order]} this plugin`,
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
function upgradeAgentsSteps(cluster: Cluster): Advice[] {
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
