/** Puts together one node's new configuration, and describes the node as it would be with it. */
import { posix } from 'node:path';
import { inPlaceApi } from '../../../core/api/routes/in-place.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { kubeadmComponents } from '../../../core/base/protocol/in-place.ts';
import type { StaticPod } from '../../../core/data/kubernetes/mirror-pods.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import type { PlanningContext } from '../../operation/propose.ts';
import { generateKubeadmFiles, pkiFolderOf } from './kubeadm-files.ts';
import {
  type FileChanges,
  fileOf,
  kubeletCredentials,
  kubeletKubeconfigPath,
  kubeletSettings,
} from './kubelet-files.ts';
import { manifestPathOf } from './manifests.ts';
import { type Components, filesOf, findWorkingComponents, manifestsOf, type RehearsalInput } from './rehearse.ts';
import { addressMovesOf, manifestFolder, type Remains } from './remains.ts';

export interface NodeConfiguration {
  readonly remains: Remains;
  readonly components: Components;
  /** The files that change. The four manifests are set aside here, and the plan starts the new ones. */
  readonly changes: FileChanges;
  /** The paths in `changes` that exist. */
  readonly existing: readonly string[];
  readonly state: NodeState;
}

const superAdminPath = '/etc/kubernetes/super-admin.conf';

export async function configureNode(
  input: Omit<RehearsalInput, 'kubeadmFiles'>,
  planningContext: Pick<PlanningContext, 'progress' | 'signal'>,
): Promise<NodeConfiguration> {
  const { connection, remains, allRemains, recorded, withData } = input;
  const { signal } = planningContext;
  const kubeadmFiles = await generateKubeadmFiles(remains, input, signal);
  const components = await findWorkingComponents({ ...input, kubeadmFiles }, planningContext);
  const files = new Map(filesOf(components, kubeadmFiles));
  // kubeadm keeps this file, which no role binding limits, on the first node only.
  const hasSuperAdmin = (node: Remains) => node.files.has(superAdminPath);
  if (allRemains.some(hasSuperAdmin) ? !hasSuperAdmin(remains) : !withData) files.delete(superAdminPath);
  const kubeletKubeconfig = String(files.get(kubeletKubeconfigPath));
  files.delete(kubeletKubeconfigPath);
  const oldManifests = [...remains.manifests.map(({ path }) => path), ...kubeadmComponents.map(manifestPathOf)];
  const lostPods = findLostPods(remains, input.isFromBackup);
  const settings = { storedConfig: recorded.kubelet, moves: addressMovesOf(allRemains), pki: pkiFolderOf(recorded) };
  const allChanges: FileChanges = new Map([
    ...oldManifests.map((path) => [path, undefined] as const),
    ...[...files].map(([path, bytes]) => [path, fileOf(bytes, /\.(?:crt|pub)$/.test(path) ? 0o644 : 0o600)] as const),
    ...lostPods.map(({ name, manifest }) => [manifestPathOf(name), fileOf(manifest)] as const),
    ...kubeletSettings(remains, settings),
    ...kubeletCredentials(kubeletKubeconfig, remains, new Date()),
  ]);
  const changes = new Map(
    [...allChanges].filter(
      ([path, content]) =>
        content === undefined ||
        !('base64' in content) ||
        content.base64 !== remains.files.get(path)?.toString('base64'),
    ),
  );
  const request = inPlaceApi.inspect.request({
    body: { manifests: manifestsOf(components), paths: [...changes.keys()] },
  });
  const agent = getNodeByName(connection, remains.node);
  const { state, data, existing } = await askAgent(connection, agent, { ...request, timeoutMs: 60_000 }, signal);
  return { remains, components, changes, existing, state: { ...state, data } };
}

/**
 * The other static pods whose manifests are gone, such as a load balancer's. Only a kubelet can make a pod ready, so
 * nobody can plant one. An old backup counts only if the node has lost all its manifests.
 */
export function findLostPods({ files, mirrorPods }: Remains, isFromBackup: boolean): StaticPod[] {
  const manifests = [...files].flatMap(([path, bytes]) =>
    posix.dirname(path) === manifestFolder && !posix.basename(path).startsWith('.') ? String(bytes) : [],
  );
  return mirrorPods.filter(
    ({ name, manifest, wasReady }) =>
      wasReady &&
      /^ {2}namespace: kube-system$/m.test(manifest) &&
      !kubeadmComponents.some((component) => component === name) &&
      !manifests.some((text) => isFromBackup || text.includes(name)),
  );
}
