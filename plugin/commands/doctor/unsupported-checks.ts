/** Records the checks that an agent is too old for, so that the report can name them. */
import { operationPath } from '../../../core/operation/paths.ts';
import { controlPlanePath } from '../../../core/protocol/control-plane.ts';
import { foundBackupsPath } from '../../../core/protocol/found-backups.ts';
import { unreadableObjectsPath } from '../../../core/protocol/inspection.ts';
import { kubernetesHealthPath } from '../../../core/protocol/kubernetes-health.ts';
import { nodeDataPath } from '../../../core/protocol/node-data.ts';
import type { UnsupportedCheck } from '../../cluster/inspection.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';

/** A request that isn't listed here is reported by its path. */
const checks: Readonly<Record<string, string>> = {
  [foundBackupsPath.search]: "the nodes' backups",
  [nodeDataPath]: "etcd's files",
  [controlPlanePath.report]: "the control plane's components",
  [kubernetesHealthPath]: 'whether Kubernetes works',
  [unreadableObjectsPath]: 'whether all objects are readable',
  [operationPath.nodeState]: 'which repairs are possible',
};

/** `unsupported` grows as `connection` is used. */
export function recordUnsupportedChecks(connection: ClusterConnection): {
  readonly connection: ClusterConnection;
  readonly unsupported: readonly UnsupportedCheck[];
} {
  const unsupported: UnsupportedCheck[] = [];
  const onUnknownRequest = (node: string, target: string) => {
    const [path = ''] = target.split('?');
    unsupported.push({ node, check: checks[path] ?? path });
  };
  return { connection: { ...connection, onUnknownRequest }, unsupported };
}
