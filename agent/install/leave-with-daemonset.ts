/** Removes an agent that was deployed from Git when its DaemonSet is deleted, since nobody will run `uninstall`. See DESIGN.md. */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { activeStoresOrSchedules, type AgentRegistry } from '../../core/cluster/access/register.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { messageOf } from '../../core/base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import { AccessStateStore } from '../access/store.ts';
import { AgentsNamespace } from '../api-server/agents-namespace.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { isSocketListening } from '../runtime/socket.ts';
import { askAgentOnSocket } from '../http/ask-agent.ts';
import { agentAccessStateFolder } from './paths.ts';
import { removeEndedAgent } from './remove.ts';
import { isRestoredPod } from './take-over.ts';
import { isUninstalling } from './uninstall-marker.ts';

/** How long to wait for the DaemonSet to reappear, since a tool that replaces it deletes it first. */
const replacementGraceMs = 5_000;
/** Must be shorter than the kubelet's grace period of 30 s. */
const removalTimeoutMs = 25_000;

/**
 * Removes the agent if its DaemonSet was deleted. Call this when the keeper's pod is told to stop. Never throws: if in
 * doubt, the agent stays installed.
 * @param pod.isInPod true if the agent ran in this pod, and has therefore already exited.
 */
export async function removeAgentIfUndeployed(
  configuration: AgentConfiguration,
  pod: { readonly name: string; readonly uid: string; readonly isInPod: boolean },
  log: (line: string) => void,
): Promise<void> {
  const { socketPath, stateDirectory } = configuration;
  const api = new AgentsNamespace(configuration);
  const signal = AbortSignal.timeout(removalTimeoutMs);
  // Check that the pod is really being deleted. The kubelet also stops it after restoring a snapshot that lacks the
  // DaemonSet. In that case the pod is missing from the API, whereas a deleted pod stays in the API until it has
  // exited.
  const isUndeployed = async () =>
    (await api.isPodBeingDeleted(pod, signal)) &&
    // Check the namespace too: when a namespace is deleted, its DaemonSet is deleted only after the pods have exited.
    ((await api.daemonSet(signal))?.isBeingDeleted !== false || (await api.isNamespaceBeingDeleted(signal)));
  try {
    if ((await isUninstalling(socketPath)) || !(await isUndeployed())) return;
    await sleep(replacementGraceMs);
    if (!(await isUndeployed())) return;
    if (!(await mayRemoveAgent(configuration))) {
      throw new Error('its keys and settings did not come from this DaemonSet');
    }
    const keepKeys = shouldKeepKeys(configuration) || (await isRestoredPod(configuration));
    if (pod.isInPod && !(await isSocketListening(socketPath))) await removeEndedAgent(configuration, log, { keepKeys });
    else {
      // Wait for the agent's socket, because the agent may be restarting.
      await pollUntil({ timeoutMs: removalTimeoutMs, intervalMs: 200, signal }, async () =>
        (await isSocketListening(socketPath)) ? undefined : keepPolling,
      );
      await requestAgentRemoval(socketPath, keepKeys, signal);
    }
    const keysNote = keepKeys ? `; its keys stay in ${stateDirectory} for the next deployment` : ', with its keys';
    log(`the DaemonSet was deleted, so the agent is removed from this node${keysNote}`);
  } catch (error) {
    log(`the agent stays on this node: ${messageOf(error)}`);
  }
}

/**
 * Called by the agent itself when it notices that its DaemonSet was deleted.
 * @returns false if the agent stays.
 * @throws {Failure} `operation-open`.
 */
export async function removeOwnAgent(configuration: AgentConfiguration): Promise<boolean> {
  if (!(await mayRemoveAgent(configuration))) return false;
  await requestAgentRemoval(
    configuration.socketPath,
    shouldKeepKeys(configuration),
    AbortSignal.timeout(removalTimeoutMs),
  );
  return true;
}

async function mayRemoveAgent({ stateDirectory, variables }: AgentConfiguration): Promise<boolean> {
  const { register: registry } = await new AccessStateStore(join(stateDirectory, agentAccessStateFolder)).read();
  return belongsToDaemonSet(registry, variables['KUBECTL_ETCD_CLUSTER_NAME']);
}

async function requestAgentRemoval(socketPath: string, keepKeys: boolean, signal: AbortSignal): Promise<void> {
  await askAgentOnSocket(socketPath, agentApi.remove.request({ query: { keepKeys }, body: undefined }), signal);
}

/** Only the DaemonSet can allow deleting the keys. One that a restore has brought back may lack the variable. */
function shouldKeepKeys({ variables }: AgentConfiguration): boolean {
  return variables['KUBECTL_ETCD_KEEP_KEYS'] !== 'false';
}

/**
 * Whether the agent may be removed along with the deleted DaemonSet. True if the agent follows that DaemonSet's
 * declaration, or has no certificates, stores or schedules to lose. Otherwise, the DaemonSet came from another
 * cluster's snapshot, or failed to adopt the agent.
 * @param podClusterName the cluster's name according to the keeper's pod.
 */
export function belongsToDaemonSet(registry: AgentRegistry, podClusterName = ''): boolean {
  const { cluster, declaration, certificates, stores, schedules } = registry;
  if (declaration?.inForce !== undefined) {
    return podClusterName === cluster?.name || declaration.otherNames?.includes(podClusterName) !== true;
  }
  return [certificates, activeStoresOrSchedules(stores), activeStoresOrSchedules(schedules)].flat().length === 0;
}
