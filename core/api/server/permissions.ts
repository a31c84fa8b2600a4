import { allEndpoints } from '../routes/all.ts';
import type { RequiredRole } from '../routes/endpoint.ts';
import { forwardingApi } from '../routes/forwarding.ts';
import { type FactName, facts } from '../facts.ts';
import { advise, refusalFailure } from '../../base/errors/failure.ts';
import type { Caller } from './request.ts';

/**
 * Checks that the caller's role allows the request. A request that matches no endpoint requires the admin role.
 * @throws {Failure} `role-forbids`.
 */
export function assertCallerAuthorized(caller: Caller, method: string, target: string): void {
  const path = finalPathOf(target);
  const endpoint = allEndpoints.find((candidate) => candidate.method === method && candidate.path === path);
  assertRole(caller, endpoint?.role ?? 'admin');
}

/** @throws {Failure} `role-forbids`. */
export function assertMayReadFact(caller: Caller, name: FactName): void {
  assertRole(caller, facts[name].role);
}

function assertRole(caller: Caller, minRole: RequiredRole): void {
  if (caller.by === 'socket' || (caller.role !== 'read-only' && caller.role !== 'backup')) return;
  if (minRole === 'read-only' || minRole === caller.role) return;
  throw refusalFailure({
    reason: 'role-forbids',
    what: `the access file of ${caller.name} does not allow this`,
    why: `its role is ${caller.role}`,
    next: advise`use another access file: --access FILE; anyone with the admin role can issue one: $ kubectl etcd access save`,
  });
}

/**
 * Whether the caller may read webhook URLs, store definitions and decrypted values. Only administrators may. Agents are
 * excluded because they never need this data.
 */
export function mayReadSecrets(caller: Caller): boolean {
  return caller.by === 'socket' || caller.role === 'plugin';
}

/**
 * Strips the forwarding prefixes from a request's path. Permissions are checked against the final path, since the
 * request may be forwarded to this same agent.
 */
function finalPathOf(target: string): string {
  const { pathname } = new URL(target, 'http://agent');
  if (pathname.startsWith(forwardingApi.toAll.path)) {
    return finalPathOf(pathname.slice(forwardingApi.toAll.path.length - 1));
  }
  const nodeAndPath = pathname.startsWith(forwardingApi.toNode.path)
    ? pathname.slice(forwardingApi.toNode.path.length)
    : '';
  return nodeAndPath.includes('/') ? finalPathOf(nodeAndPath.slice(nodeAndPath.indexOf('/'))) : pathname;
}
