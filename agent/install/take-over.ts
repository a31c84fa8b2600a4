import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { messageOf } from '../../core/failure.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { writeDurably } from '../host/fs/durable.ts';
import { OperationStore } from '../operation/store.ts';
import { installTimeFileName } from './places.ts';

type Keeper = Pick<AgentConfiguration, 'node' | 'stateDirectory' | 'installedAt'>;

/**
 * Why the installed agent must not be replaced, or undefined if it may be. After a restore, pods of an old DaemonSet
 * may start while the operation is still running.
 */
export async function whyAgentNotReplaceable({
  node,
  stateDirectory,
  installedAt,
}: Keeper): Promise<string | undefined> {
  const present = await readFile(join(stateDirectory, installTimeFileName), 'utf8').catch(() => undefined);
  // No agent is installed yet.
  if (present === undefined) return undefined;
  if (installedAt !== undefined && installedAt < present)
    return `it was installed at ${present}, and this pod's DaemonSet is older (${installedAt}); to update both: kubectl etcd install`;
  try {
    const open = await new OperationStore({ stateDirectory, node }).open();
    return open === undefined ? undefined : `operation ${open.plan.id} is not finished`;
  } catch (thrown) {
    // An unreadable operation may still be open.
    return messageOf(thrown);
  }
}

/** Records that this node's agent belongs to this keeper's installation. */
export async function adoptInstalledAgent({ stateDirectory, installedAt = '' }: Keeper): Promise<void> {
  await writeDurably(join(stateDirectory, installTimeFileName), installedAt);
}

/**
 * Dates an upgrade by hand just after the DaemonSet's installation. Otherwise, the DaemonSet's pod would put its own
 * program back the next time it starts.
 * @returns the new time, or undefined if no DaemonSet of ours has installed the agent.
 */
export async function supersedeDaemonSet(keeper: Keeper): Promise<string | undefined> {
  const present = await readFile(join(keeper.stateDirectory, installTimeFileName), 'utf8').catch(() => '');
  if (Number.isNaN(Date.parse(present))) return undefined;
  const installedAt = new Date(Date.parse(present) + 1).toISOString();
  await adoptInstalledAgent({ ...keeper, installedAt });
  return installedAt;
}
