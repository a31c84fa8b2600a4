import { describe, expect, test } from '@jest/globals';
import { connect } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { accessRoutes } from '../../../agent/access/routes.ts';
import { createAgentServer } from '../../../agent/http/server.ts';
import { TlsListener } from '../../../agent/http/tls-listener.ts';
import { installedAgentRoutes } from '../../../agent/install/routes.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { dialAgent } from '../../../core/cluster/access/dial.ts';
import type { Role } from '../../../core/cluster/access/read-certificate.ts';
import { accessRole, accessRoleOf, certificateRoleNames } from '../../../core/cluster/access/roles.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { allEndpoints } from '../../../core/api/routes/all.ts';
import { emptyMessage, type EndpointAddress } from '../../../core/api/routes/endpoint.ts';
import { type FactName, facts } from '../../../core/api/facts.ts';
import { assertCallerAuthorized, assertMayReadFact, mayReadSecrets } from '../../../core/api/server/permissions.ts';
import { type Caller, callerOf } from '../../../core/api/server/request.ts';
import type { Routes } from '../../../core/api/server/route.ts';
import { issueCredentials } from '../../support/local/agent-credentials.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { announcingProtocol } from '../../../core/base/protocol/protocol-number.ts';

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
  ['GET', '/v1/nodes/v1/agent', false, false],
  ['GET', '/v1/other/cp2/v1/agent', false, false],
  ['GET', '/v1/nodes/cp2', false, false],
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

test.each<[Role | 'socket', boolean]>([
  ['socket', true],
  ['plugin', true],
  ['agent', false],
  ['backup', false],
  ['read-only', false],
])('%s may read secrets: %s', (role, expected) => {
  expect(mayReadSecrets(role === 'socket' ? { by: 'socket' } : caller(role))).toBe(expected);
});

test.each(['read-only', 'backup'] as const)("the role %s can't read the facts that show a node's files", (role) => {
  const refused = (Object.keys(facts) as FactName[]).filter((name) => {
    try {
      assertMayReadFact(caller(role), name);
      return false;
    } catch {
      return true;
    }
  });
  expect(refused).toEqual(['state', 'earlierData', 'controlPlane', 'evidence', 'configuration', 'unreadableObjects']);
});

test.each([
  ['has disconnected', undefined, 'disconnected'],
  ['has shown no certificate', { encrypted: true }, 'without a valid certificate'],
])('gives no role to a caller who %s', (_, session, message) => {
  expect(() => callerOf(session as never)).toThrow(message);
});

test('each role of an access file has its own name in certificates', () => {
  expect(certificateRoleNames).toEqual({ 'read-only': 'read-only', backup: 'backup', admin: 'plugin' });
  expect(Object.values(certificateRoleNames).map(accessRoleOf)).toEqual(accessRole.options);
  expect(accessRole.options).toEqual(['read-only', 'backup', 'admin']);
});

describe("the agent's server", () => {
  const authority = createCertificateAuthority({ clusterName: 'x' });
  const nameOf = ({ method, path }: EndpointAddress) => `${method} ${path}`;

  /** Sends one request to each endpoint, over mutual TLS unless `role` is `socket`. @returns the replies. */
  async function ask(role: Role | 'socket', routes: Routes, endpoints: readonly EndpointAddress[], body = '{}') {
    await using stack = new AsyncDisposableStack();
    const http2 = createAgentServer(routes, 'cp1');
    const openSession = async () => {
      if (role === 'socket') {
        await listenLocally(stack.use(http2));
        return connect(`http://127.0.0.1:${(http2.address() as AddressInfo).port}`, announcingProtocol());
      }
      const own = issueCredentials(authority, 'agent');
      const options = { node: 'cp1', host: '127.0.0.1', port: 0, http2 };
      const listener = new TlsListener({ ...options, credentials: () => own, isRevoked: () => false });
      stack.defer(() => listener.close());
      listener.refresh();
      while (listener.port === undefined) await sleep(5);
      const target = { node: 'cp1', addresses: ['127.0.0.1'], port: listener.port };
      const socket = await dialAgent(target, issueCredentials(authority, role), AbortSignal.timeout(20_000));
      return connect('https://agent', { ...announcingProtocol(), createConnection: () => socket });
    };
    const session = stack.adopt(await openSession(), (session) => session.destroy());
    const replies: { readonly reason?: string }[] = [];
    for (const { method, path } of endpoints) {
      const stream = session.request({ ':method': method === 'any' ? 'GET' : method, ':path': path });
      if (method === 'PUT' || method === 'POST') stream.end(body);
      replies.push((await json(stream)) as { readonly reason?: string });
    }
    return replies;
  }

  // test/core/api/routes/all.test.ts pins the endpoints that need less than the admin role.
  test.each<[role: Role | 'socket', allowed: readonly string[]]>([
    ['read-only', ['read-only']],
    ['backup', ['read-only', 'backup']],
    ['plugin', ['read-only', 'backup', 'admin']],
    ['agent', ['read-only', 'backup', 'admin']],
    ['socket', ['read-only', 'backup', 'admin']],
  ])('lets %s reach the handlers of exactly the endpoints for %j', async (role, allowed) => {
    const handled: string[] = [];
    const routes = allEndpoints.map((endpoint) =>
      stubRoute(endpoint, ({ caller }) => {
        handled.push(`${nameOf(endpoint)} by ${caller.by === 'network' ? caller.role : caller.by}`);
        return Promise.resolve({ json: {} });
      }),
    );
    const replies = await ask(role, routes, allEndpoints);
    const isAllowed = (endpoint: EndpointAddress) => allowed.includes(endpoint.role);
    expect(handled).toEqual(allEndpoints.filter(isAllowed).map((endpoint) => `${nameOf(endpoint)} by ${role}`));
    expect(replies.map(({ reason }) => reason)).toEqual(
      allEndpoints.map((endpoint) => (isAllowed(endpoint) ? undefined : 'role-forbids')),
    );
  });

  const { getAuthority, setAuthority, issueTemporaryCertificate, mergeRegister } = accessApi;
  const socketOnly = [getAuthority, setAuthority, issueTemporaryCertificate, agentApi.remove];
  test.each<[role: Role | 'socket', refused: readonly EndpointAddress[]]>([
    ['socket', []],
    ['agent', socketOnly],
    ['plugin', [...socketOnly, mergeRegister]],
  ])(
    "decides whether %s may get or replace the CA's key and the register, or remove the agent",
    async (role, refused) => {
      const endpoints = [...socketOnly, mergeRegister];
      // Without dependencies, a handler that gets past its guard fails before it changes anything.
      const ownRoutes = installedAgentRoutes({} as never, {} as never);
      const replies = await ask(role, accessRoutes({} as never, ownRoutes), endpoints);
      expect(endpoints.filter((_, at) => replies[at]?.reason === 'socket-only').map(nameOf)).toEqual(
        refused.map(nameOf),
      );
    },
  );

  test.each([
    [4 * 2 ** 20, undefined],
    [4 * 2 ** 20 + 1, 'request-too-large'],
  ])('answers a request of %d bytes with the reason %s', async (sizeBytes, reason) => {
    const endpoint = { method: 'POST', path: '/v1/n', role: 'admin' } as const;
    const route = stubRoute(endpoint, async (request) => ({ json: await request.json(emptyMessage) }));
    const [reply] = await ask('socket', [route], [endpoint], '{}'.padEnd(sizeBytes));
    expect(reply?.reason).toBe(reason);
  });
});
