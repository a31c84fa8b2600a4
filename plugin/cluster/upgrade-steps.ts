/** How to upgrade the agents, which depends on what has deployed them. Pure. */
import type { AdviceStep } from '../../core/base/errors/advice.ts';
import type { AgentReport } from '../../core/base/protocol/messages.ts';
import { matchingPluginPath, upgradeOverSshStep } from '../../core/base/versions/upgrade-advice.ts';
import { programVersion } from '../../core/base/versions/version.ts';
import type { AgentDeployer, ClusterNodeInfo } from '../connect/agent/connection.ts';
import { guessSshDestinations } from '../connect/ssh/guess-destinations.ts';

export interface UpgradeScene {
  /** The nodes whose agents need the upgrade. */
  readonly nodes: readonly (Pick<ClusterNodeInfo, 'name' | 'addresses' | 'isExternal'> & {
    readonly agent?: ClusterNodeInfo['agent'];
  })[];
  /** Whether an API server can accept writes, which every way but --ssh needs. */
  readonly hasApiServer: boolean;
  /** The control-plane machines in --ssh, if the user has named any. */
  readonly sshLogins?: readonly string[] | undefined;
}

const stepByDeployer: Readonly<Record<AgentDeployer, AdviceStep>> = {
  install: { note: 'upgrade the agents', args: ['install'] },
  image: { note: `upgrade the agents, with your image of ${programVersion}`, args: ['install', '--image', 'IMAGE'] },
  manifests: { note: `apply the manifests and the image of ${programVersion}, since yours have deployed the agents` },
  declaration: {
    note: `upgrade the chart or component and its image to ${programVersion}, with helm upgrade or in your Git repository`,
  },
};

export function upgradeSteps({ nodes, hasApiServer, sshLogins }: UpgradeScene): AdviceStep[] {
  if (!hasApiServer) {
    const destinations = sshLogins ?? [guessSshDestinations(nodes)];
    return [{ note: 'upgrade the agents without the API server', ...upgradeOverSshStep(destinations) }];
  }
  const etcdMachines = nodes.filter(({ isExternal }) => isExternal === true);
  const [deployer = 'install'] = nodes.flatMap(({ agent }) => agent?.deployedBy ?? []);
  const machinesStep = {
    note: "upgrade the agents of etcd's machines",
    ...upgradeOverSshStep([guessSshDestinations(etcdMachines)]),
  };
  return [
    ...(etcdMachines.length < nodes.length ? [stepByDeployer[deployer]] : []),
    ...(etcdMachines.length > 0 ? [machinesStep] : []),
  ];
}

/** The step that must come before an upgrade, because no agent is replaced while it has an open operation. */
export function finishOperationStep(reports: readonly AgentReport[]): AdviceStep | undefined {
  const { node, openOperation } = reports.find((report) => report.openOperation !== undefined) ?? {};
  if (node === undefined || openOperation === undefined) return undefined;
  return {
    on: node,
    note: `resume or roll back operation ${openOperation.id} with the plugin that matches the agents`,
    run: `sudo ${matchingPluginPath} operation resume ${openOperation.id}`,
  };
}
