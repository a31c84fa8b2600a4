/** The replies that are built from a store's password or a webhook's token, and the callers who get to see them. */
import { accessApi } from '../../core/api/routes/access.ts';
import { backupApi, scheduleApi } from '../../core/api/routes/backups.ts';
import type { AgentRequest } from '../../core/api/routes/endpoint.ts';
import { forwardedTo } from '../../core/api/routes/forwarding.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { assertCallerAuthorized } from '../../core/api/server/permissions.ts';
import type { Caller } from '../../core/api/server/request.ts';
import { matchRoute } from '../../core/api/server/route.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { decode } from '../../core/base/protocol/decode.ts';
import { generatePemKeyPair } from '../../core/cluster/access/certificates.ts';
import { emptyRegistry } from '../../core/cluster/access/register.ts';
import type { Stage } from './stage.ts';

export const [password, token] = ['password-of-the-store', 'token-of-the-webhook'];
const serial = '1'.repeat(32);
const roles = ['socket', 'plugin', 'agent', 'backup', 'read-only'] as const;

const store = { name: 'vault', url: 'node:///vault', credentials: { kind: 'sftp', password } } as const;
const setStore = storeApi.set.request({ body: { store } });
const { publicKey } = generatePemKeyPair();
const issue = (role: 'admin' | 'backup') =>
  accessApi.issueCertificate.request({ body: { name: role, role, publicKey, lifeSeconds: 3_600 } });

export const replies: [what: string, request: AgentRequest, getPassword: string, getToken: string][] = [
  ["the agent's state", accessApi.state.request(), '', 'socket plugin'],
  ['the CA', accessApi.getAuthority.request(), '', 'socket'],
  ['a merged registry', accessApi.mergeRegister.request({ body: emptyRegistry }), 'agent', 'socket agent'],
  ["an admin's new access file", issue('admin'), 'socket plugin agent', ''],
  ["a backup job's new access file", issue('backup'), '', ''],
  ['a saved store', setStore, '', ''],
  ['the list of stores', storeApi.list.request(), '', ''],
  ['the list of schedules', scheduleApi.list.request(), '', 'socket plugin'],
  ["another node's list of schedules", forwardedTo('n2', scheduleApi.list.request()), '', 'socket plugin'],
  ['the state of the backups', backupApi.state.request(), '', ''],
];

/** Adds a store with a password, and a schedule with a webhook. Neither is ever used. */
export async function addSecrets(stage: Stage): Promise<void> {
  const notify = [`${stage.apiServer.url}/${token}`];
  const schedule = { name: 'weekly', store: store.name, cron: '@weekly', keep: { last: 1 }, notify };
  await ask(stage, 'socket', setStore);
  await ask(stage, 'socket', scheduleApi.set.request({ body: { schedule } }));
}

/** Sends the request to n1 under each role. @returns the roles that got the password, and those that got the token. */
export async function rolesWithSecrets(stage: Stage, request: AgentRequest): Promise<string[]> {
  const texts = new Map<string, string>();
  for (const role of roles) texts.set(role, await ask(stage, role, request).catch(ignoreRefusal));
  return [password, token].map((secret) => roles.filter((role) => texts.get(role)?.includes(secret)).join(' '));
}

function ignoreRefusal(error: unknown): string {
  if (error instanceof Failure && ['role-forbids', 'socket-only'].includes(error.reason)) return '';
  throw error;
}

async function ask({ agents: [agent] }: Stage, role: (typeof roles)[number], request: AgentRequest): Promise<string> {
  const { method, target, json } = request;
  const caller: Caller =
    role === 'socket' ? { by: role } : { by: 'network', role, name: 'anna', serial, expiresAtMs: Infinity };
  assertCallerAuthorized(caller, method, target);
  const url = new URL(target, 'http://agent');
  const route = agent && matchRoute(agent.access.routes, method, url);
  if (route === undefined) throw new Error(`no route serves ${target}`);
  const reply = await route.handle({
    method,
    caller,
    rest: route.rest,
    query: url.searchParams,
    signal: new AbortController().signal,
    header: () => undefined,
    json: (schema) => Promise.resolve(decode(schema, json, { what: 'the request' })),
    bytes: () => ReadableStream.from([]),
  });
  return 'json' in reply ? JSON.stringify(reply.json) : (await Array.fromAsync(reply.bytes)).join('');
}
