/** What to do when the plugin and an agent are different builds. */
import { joinAdvice, type AdviceStep, type Message } from '../errors/advice.ts';
import type { BuildOrder } from './version.ts';

/**
 * Advice to upgrade the agents over SSH, which needs no API server.
 * @param sshDestinations the values of --ssh.
 */
export function upgradeOverSshStep(sshDestinations: readonly string[]): AdviceStep {
  return { args: ['install', '--ssh', sshDestinations.join(',')] };
}

/** For callers that don't know what has deployed the agents, or whether the API server works. */
export const upgradeAgentsAdvice: Message = joinAdvice([{ note: 'see how to upgrade the agents', args: ['version'] }]);

/** Advice for when the agents are newer than the plugin. Running `install` would downgrade them. */
export const upgradePluginAdvice = "upgrade this plugin to the agents' build";

/** Every installed agent comes with the plugin of its own build. */
export const matchingPluginPath = '/var/lib/kubectl-etcd/program/current/kubectl-etcd';

export const matchingPluginAdvice: Message = joinAdvice([
  { note: 'or use the matching plugin, which is on each node', run: `sudo ${matchingPluginPath} COMMAND` },
]);

/** Completes "the agent is ... this plugin". */
export const buildOrderText: Readonly<Record<BuildOrder, string>> = {
  older: 'older than',
  same: 'the same build as',
  newer: 'newer than',
  different: 'a different build from',
};
