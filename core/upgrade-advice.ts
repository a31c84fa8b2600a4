/** What to do when the plugin and an agent are different builds. */
import { joinAdvice, type AdviceStep, type Message } from './advice.ts';
import type { BuildOrder } from './version.ts';

/** The upgrade that needs no API server. @param logins the values of --ssh. */
export function upgradeOverSshStep(logins: readonly string[]): AdviceStep {
  return { args: ['install', '--ssh', logins.join(',')] };
}

/** For messages that don't know whether the API server works. */
export const upgradeAgentsAdvice: Message = joinAdvice([
  { note: 'upgrade the agents', args: ['install'] },
  { when: 'if the API server is down', ...upgradeOverSshStep(['root@NODE', 'root@NODE']) },
]);

/** For a newer agent, which `install` would downgrade. */
export const upgradePluginAdvice = "upgrade this plugin to the agents' build";

/** Completes "the agent is ... this plugin". */
export const buildOrderText: Readonly<Record<BuildOrder, string>> = {
  older: 'older than',
  same: 'the same build as',
  newer: 'newer than',
  different: 'a different build from',
};
