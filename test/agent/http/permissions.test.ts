import { expect, test } from '@jest/globals';
import type { Caller } from '../../../core/server/request.ts';
import { assertCallerAuthorized } from '../../../core/server/permissions.ts';
import type { Role } from '../../../core/access/read-certificate.ts';

const caller = (role: Role): Caller => ({ by: 'network', role, name: 'anna', serial: '01', expiresAtMs: Infinity });
const may = (who: Caller, method: string, target: string): boolean => {
  try {
    assertCallerAuthorized(who, method, target);
    return true;
  } catch (error) {
    expect(error).toMatchObject({ reason: 'role-forbids', exit: 5 });
    return false;
  }
};

test.each<[method: string, target: string, readOnly: boolean, backup: boolean]>([
  ['GET', '/v1/agent?etcd=x', true, true],
  ['GET', '/v1/all/v1/backup?runs=1', true, true],
  ['GET', '/v1/nodes/cp2/v1/logs', true, true],
  ['GET', '/v1/snapshot', false, true],
  ['GET', '/v1/nodes/cp2/v1/snapshot', false, true],
  ['POST', '/v1/backup/run', false, true],
  ['GET', '/v1/history', true, true],
  ['POST', '/v1/compact', false, false],
  ['POST', '/v1/changes', false, true],
  ['PUT', '/v1/open?sizeBytes=1', false, false],
  ['POST', '/v1/open/connect?id=1', false, false],
  ['POST', '/v1/open/values', false, false],
  // A forwarded request is judged by its final target, however it is nested or spelled.
  ['GET', '/v1/nodes/cp2/v1/stores/definitions', false, false],
  ['GET', '/v1/all/v1/stores/definitions', false, false],
  ['GET', '/v1/nodes/cp2/v1/nodes/cp3/v1/stores/definitions', false, false],
  ['GET', '/v1/nodes/cp2//agent/v1/stores/definitions', false, false],
  ['GET', '/v1/nodes/cp2/v1/agent/../stores/definitions', false, false],
  ['GET', '/v1/nodes/cp2/v1/operations/r-2345/file/x', false, false],
  ['DELETE', '/v1/agent', false, false],
  ['POST', '/v1/backup/take', false, false],
  ['POST', '/v1/access/certificates', false, false],
  ['POST', '/v1/operations', false, false],
  ['GET', '/v1/a-request-of-tomorrow', false, false],
])(
  "checks the caller's role for %s %s (read-only role allowed: %s; backup role allowed: %s)",
  (method, target, readOnly, backup) => {
    expect(may(caller('read-only'), method, target)).toBe(readOnly);
    expect(may(caller('backup'), method, target)).toBe(backup);
    for (const who of [caller('plugin'), caller('agent'), { by: 'socket' } as const]) {
      expect(may(who, method, target)).toBe(true);
    }
  },
);
