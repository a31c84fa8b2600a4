import { accessApiPaths, allNodesPathPrefix, nodeForwardingPathPrefix } from '../../core/access/paths.ts';
import { backupPath, storePath } from '../../core/backup/paths.ts';
import { advise, refusalFailure } from '../../core/failure.ts';
import { clusterIdentifiersPath } from '../../core/protocol/cluster-marks.ts';
import { controlPlanePath } from '../../core/protocol/control-plane.ts';
import { nodeDetailsPath, keySpaceHashPath } from '../../core/protocol/inspection.ts';
import { watchWritesPath } from '../../core/protocol/key-changes.ts';
import { kubernetesHealthPath } from '../../core/protocol/kubernetes-health.ts';
import { usagePath } from '../../core/protocol/live-usage.ts';
import { maintenancePath } from '../../core/protocol/maintenance.ts';
import { nodeDataPath } from '../../core/protocol/node-data.ts';
import { agentApiPath } from '../../core/protocol/paths.ts';
import { changesPath } from '../../core/snapshot/history/changes.ts';
import type { Caller } from './asked.ts';

/** Requests that change nothing and return no secrets. */
const readOnly: ReadonlySet<string> = new Set(
  [
    agentApiPath.agent,
    agentApiPath.members,
    agentApiPath.logs,
    agentApiPath.setBack,
    accessApiPaths.state,
    clusterIdentifiersPath,
    controlPlanePath.apiServer,
    kubernetesHealthPath,
    nodeDetailsPath,
    keySpaceHashPath,
    nodeDataPath,
    maintenancePath.history,
    maintenancePath.load,
    backupPath.state,
    backupPath.history,
    backupPath.schedules,
    storePath.stores,
  ].map((each) => `GET ${each}`),
);

/** What the `backup` role may also do: read all of etcd's data, and start a backup. */
const backup: ReadonlySet<string> = new Set([
  ...[
    agentApiPath.snapshot,
    agentApiPath.snapshotOfStopped,
    agentApiPath.keys,
    agentApiPath.range,
    usagePath,
    watchWritesPath,
  ].map((each) => `GET ${each}`),
  `POST ${changesPath}`,
  `POST ${backupPath.run}`,
]);

/** Only administrators may send requests that are not listed here. @throws {Failure} `role-forbids`. */
export function assertCallerAuthorized(caller: Caller, method: string, target: string): void {
  if (caller.by === 'socket' || (caller.role !== 'read-only' && caller.role !== 'backup')) return;
  const request = forwardedRequest(method, target);
  if (readOnly.has(request) || (caller.role === 'backup' && backup.has(request))) return;
  throw refusalFailure({
    reason: 'role-forbids',
    what: `the access file of ${caller.name} does not allow this`,
    why: `its role is ${caller.role}`,
    next: advise`use another access file: --access FILE; anyone with the admin role can issue one: $ kubectl etcd access save`,
  });
}

/**
 * Whether the caller may read webhook URLs, store definitions and decrypted values. Only administrators can. Agents
 * never ask for these themselves, and those of older releases forward any user's request under their own certificate.
 */
export function mayReadSecrets(caller: Caller): boolean {
  return caller.by === 'socket' || caller.role === 'plugin';
}

/** Unwraps a forwarded request. It is judged by its final target, which may be this agent itself. */
function forwardedRequest(method: string, target: string): string {
  const { pathname } = new URL(target, 'http://agent');
  if (pathname.startsWith(allNodesPathPrefix))
    return forwardedRequest(method, pathname.slice(allNodesPathPrefix.length - 1));
  const rest = pathname.startsWith(nodeForwardingPathPrefix) ? pathname.slice(nodeForwardingPathPrefix.length) : '';
  return rest.includes('/') ? forwardedRequest(method, rest.slice(rest.indexOf('/'))) : `${method} ${pathname}`;
}
