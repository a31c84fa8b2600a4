/** Decides whether a keeper may replace the agent on its node. See DESIGN.md. */
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { followedObject } from '../../core/cluster/access/declaration.ts';
import { declaredClusterName } from '../../core/cluster/access/declared-name.ts';
import { messageOf } from '../../core/base/errors/failure.ts';
import { writeDurably } from '../../core/base/files/durable.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';
import { AccessStateStore } from '../access/store.ts';
import { AgentsNamespace, type PodTemplateVersion } from '../api-server/agents-namespace.ts';
import { followObject, isRestored } from '../api-server/follow-object.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { pathExists } from '../host/fs/paths.ts';
import { OperationStore } from '../operation/store.ts';
import { agentAccessStateFolder, installTimeFileName, templatesFileName } from './paths.ts';

const readTimeoutMs = 15_000;

const templatesRecordSchema = v.object({ templates: followedObject, installedAt: v.string() });

export interface TakeOverDecision {
  /** Why the installed agent must not be replaced. Undefined if it may be. */
  readonly whyUnchanged: string | undefined;
  /** The installation time to record for the agent. */
  readonly installedAt?: string | undefined;
}

/**
 * Decides whether this keeper may replace the installed agent. Never throws: an error becomes a reason to leave the
 * agent unchanged.
 */
export async function decideTakeOver(configuration: AgentConfiguration): Promise<TakeOverDecision> {
  const { pod } = configuration;
  const { whyUnchanged, installedAt } =
    pod === undefined
      ? { whyUnchanged: undefined, installedAt: configuration.installedAt }
      : await followPodTemplate(configuration, () =>
          new AgentsNamespace(configuration).templateOf(pod, AbortSignal.timeout(readTimeoutMs)),
        ).catch((error: unknown): TakeOverDecision => ({ whyUnchanged: messageOf(error) }));
  return {
    whyUnchanged: whyUnchanged ?? (await whyAgentNotReplaceable({ ...configuration, installedAt })),
    installedAt,
  };
}

/**
 * Decides whether this pod's settings are current, or came from a restored snapshot. A Helm chart can't put the
 * installation time into its pods, so the node remembers which pod templates it has seen. A new template gets an
 * installation time just after that of any agent installed by `install` or `reside`.
 */
export async function followPodTemplate(
  { stateDirectory }: Pick<KeeperConfiguration, 'stateDirectory'>,
  readTemplate: () => Promise<PodTemplateVersion | undefined>,
): Promise<TakeOverDecision> {
  const path = join(stateDirectory, templatesFileName);
  const record = await readTemplates(stateDirectory);
  const template =
    (await readTemplate().catch(messageOf)) ?? 'the API server does not have this pod or its ControllerRevision';
  // If the template is unreadable, block the update only if this node has read a template before. Some nodes can never
  // read their pod from the API, and must still get updates.
  if (typeof template === 'string') {
    return { whyUnchanged: record && `cannot check whether this pod came from a restored snapshot: ${template}` };
  }
  if (record !== undefined && record.templates.last.uid !== template.uid) {
    const whyUnchanged = await whyOtherCluster(stateDirectory, declaredClusterName(template.declaration));
    if (whyUnchanged !== undefined) return { whyUnchanged };
  }
  const templateHistory = followObject(record?.templates, template);
  const currentInstallTime = await readFile(join(stateDirectory, installTimeFileName), 'utf8').catch(() => '');
  const isNewTemplate =
    !isRestored(templateHistory) && record?.templates.seen.includes(templateHistory.last.id) !== true;
  const installedAt =
    (isNewTemplate && currentInstallTime !== record?.installedAt
      ? addOneMillisecond(currentInstallTime)
      : record?.installedAt) ?? '';
  if (templateHistory !== record?.templates) {
    await writeDurably(path, JSON.stringify({ templates: templateHistory, installedAt }));
  }
  if (!isRestored(templateHistory) && installedAt >= currentInstallTime) {
    return { whyUnchanged: undefined, installedAt };
  }
  return {
    whyUnchanged:
      "this pod's settings are older than the agent's, probably because of a restore. Apply your current values again. To go back to the older values, apply them with a new backups.revision",
  };
}

/**
 * Whether the keeper's pod was restored from a snapshot of this or another cluster. Such a pod must never delete the
 * agent's keys.
 */
export async function isRestoredPod({
  stateDirectory,
  variables,
}: Pick<AgentConfiguration, 'stateDirectory' | 'variables'>): Promise<boolean> {
  const record = await readTemplates(stateDirectory);
  if (record !== undefined && isRestored(record.templates)) return true;
  return (await whyOtherCluster(stateDirectory, variables['KUBECTL_ETCD_CLUSTER_NAME'])) !== undefined;
}

async function whyOtherCluster(stateDirectory: string, podClusterName = ''): Promise<string | undefined> {
  const { cluster } = (await new AccessStateStore(join(stateDirectory, agentAccessStateFolder)).read()).register;
  if (cluster === undefined || podClusterName === '' || podClusterName === cluster.name) return undefined;
  return `this pod is for the cluster ${podClusterName}, but the agent belongs to ${cluster.name}`;
}

async function readTemplates(stateDirectory: string) {
  const text = await readFile(join(stateDirectory, templatesFileName), 'utf8').catch(() => '');
  return tryDecodeJson(templatesRecordSchema, text);
}

export function isInstalledOnHost({ stateDirectory }: KeeperConfiguration): Promise<boolean> {
  return pathExists(join(stateDirectory, installTimeFileName));
}

function addOneMillisecond(time: string): string | undefined {
  return Number.isNaN(Date.parse(time)) ? undefined : new Date(Date.parse(time) + 1).toISOString();
}

type KeeperConfiguration = Pick<AgentConfiguration, 'node' | 'stateDirectory' | 'installedAt'>;

/**
 * Explains why the installed agent must not be replaced, or returns undefined if it may be. This guards against pods of
 * an old DaemonSet that a restore brings back, which may start while the restore is still running.
 */
export async function whyAgentNotReplaceable({
  node,
  stateDirectory,
  installedAt,
}: KeeperConfiguration): Promise<string | undefined> {
  const currentInstallTime = await readFile(join(stateDirectory, installTimeFileName), 'utf8').catch(() => undefined);
  // No agent is installed yet.
  if (currentInstallTime === undefined) return undefined;
  if (installedAt !== undefined && installedAt < currentInstallTime) {
    return `it was installed at ${currentInstallTime}, and this pod's DaemonSet is older (${installedAt}); to update both: kubectl etcd install`;
  }
  try {
    const openOperation = await new OperationStore({ stateDirectory, node }).open();
    return openOperation === undefined ? undefined : `operation ${openOperation.plan.id} is not finished`;
  } catch (error) {
    // Leave the agent unchanged, because an operation that we can't read may still be open.
    return messageOf(error);
  }
}

/** Records that this node's agent belongs to this keeper's installation. */
export async function adoptInstalledAgent({ stateDirectory, installedAt = '' }: KeeperConfiguration): Promise<void> {
  await writeDurably(join(stateDirectory, installTimeFileName), installedAt);
}

/**
 * After a manual upgrade, moves the recorded installation time to just after the DaemonSet's. Otherwise, the
 * DaemonSet's pod would reinstall its own version the next time it starts.
 * @returns the new time, or undefined if the agent wasn't installed by our DaemonSet.
 */
export async function supersedeDaemonSet(keeper: KeeperConfiguration): Promise<string | undefined> {
  const currentInstallTime = await readFile(join(keeper.stateDirectory, installTimeFileName), 'utf8').catch(() => '');
  const installedAt = addOneMillisecond(currentInstallTime);
  if (installedAt !== undefined) await adoptInstalledAgent({ ...keeper, installedAt });
  return installedAt;
}
