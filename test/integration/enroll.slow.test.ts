/** Enrols agents, without etcd, into one installation. */
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import type * as v from 'valibot';
import { createCertificateAuthority, generatePemKeyPair } from '../../core/cluster/access/certificates.ts';
import { dialAgent } from '../../core/cluster/access/dial.ts';
import { readCertificate } from '../../core/cluster/access/read-certificate.ts';
import { emptyRegistry } from '../../core/cluster/access/register.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import type { BodyOf, AgentRequest } from '../../core/api/routes/endpoint.ts';
import { emptyHistory } from '../../core/data/snapshot/lineage.ts';
import { confirmNewNodes } from '../../plugin/commands/install/confirm-new-nodes.ts';
import { fetchEnrolledName } from '../../plugin/connect/enrolled-name.ts';
import { connectToAgentsCa } from '../../plugin/repairs/member/set-up-machine.ts';
import { RemoteSession } from '../../plugin/connect/agent/agent-session.ts';
import { askAgent, askAnyAgent } from '../../plugin/connect/agent/ask-agents.ts';
import { getNodeByName, type ClusterConnection } from '../../plugin/connect/agent/connection.ts';
import { enrollNodes } from '../../plugin/deliver/enroll/enroll.ts';
import { issueAccessFile, writeAccessFile } from '../../plugin/deliver/enroll/issue-access.ts';
import type { ConfirmationFlags } from '../../plugin/report/ask.ts';
import { Terminal } from '../../plugin/report/terminal.ts';
import { asking } from '../support/local/ask-agents.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { LoneAgent, type Person } from '../support/local/lone-agent.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const work = temporaryFolder();
const signal = () => AbortSignal.timeout(15_000);
const plugin = (argv: readonly string[]) => runPlugin(argv, { environment: { ...process.env, HOME: work }, cwd: work });

test("fetches the CA through a login only if that leads to this installation's agent", async () => {
  await using ours = await (await LoneAgent.start()).enroll();
  await using namesake = await (await LoneAgent.start()).enroll();
  const node = getNodeByName(ours.connection, 'cp1');
  const { cluster, nodes, open } = ours.connection;
  const through = ({ connection }: LoneAgent) => {
    const root = {
      open: () => connection.open(node, signal()),
      run: () => Promise.reject(new Error('nothing is run')),
    };
    return connectToAgentsCa({
      connect: () =>
        Promise.resolve({
          route: 'access-file',
          cluster,
          nodes,
          open,
          access: { path: 'local.json', holder: 'anna', expiresAt: '' },
        }),
      logIn: (host) => Promise.resolve({ host, root }),
      ssh: 'cp2',
      enrolledNodes: [node],
      onWait: () => undefined,
      signal: signal(),
    });
  };
  await expect(through(ours)).resolves.toMatchObject({ nodes: [node] });
  await expect(through(namesake)).rejects.toMatchObject({ reason: 'other-agents' });
});

test("agents from an outage take a restored DaemonSet's name, but not that of an interrupted install", async () => {
  await using agent = await LoneAgent.start({}, 'cp1');
  await enrollNodes({
    connection: agent.connection,
    clusterName: 'kubernetes',
    apiServer: undefined,
    signal: signal(),
  });
  const nameWithDaemonSetOf = (createdMs: number) =>
    fetchEnrolledName(agent.connection, 'kubernetes-67df4db9', signal(), new Date(createdMs).toISOString());
  expect(await nameWithDaemonSetOf(Date.now() - 3_600_000)).toBeUndefined();
  expect(await nameWithDaemonSetOf(Date.now())).toBe('kubernetes');
});

test('gives a later node the same CA and history, and reports an unresponsive node', async () => {
  await using first = await LoneAgent.start({}, 'cp1');
  await first.enroll();
  await using later = await LoneAgent.start({}, 'cp2');
  const connection = both(first, later);
  expect(await fetchEnrolledName(later.connection, undefined, signal())).toBeUndefined();
  expect(
    await fetchEnrolledName({ ...connection, cluster: { name: 'default', uid: 'new' } }, undefined, signal()),
  ).toBe('local');
  // As on staging, where a restore has brought production's DaemonSet.
  expect(await fetchEnrolledName(connection, 'prod', signal())).toBe('local');
  const { ask } = asking(() => connection);
  await ask('cp1', backupApi.mergeHistory.request({ body: { ...emptyHistory, writers: { abcdef012345: 7 } } }));
  const enrolled = await enrollNodes({ connection, clusterName: 'local', apiServer: undefined, signal: signal() });
  expect(enrolled.addedNodes).toEqual(['cp2']);
  expect((await ask('cp2', backupApi.history.request())).history?.writers).toEqual({ abcdef012345: 7 });
  expect(enrolled.register.nodes.map(({ name }) => name)).toEqual(['cp1', 'cp2']);
  const { access } = await issueAccessFile({
    connection,
    holder: 'x',
    lifeSeconds: 60,
    apiServer: undefined,
    signal: signal(),
  });
  await writeAccessFile(join(work, 'both.json'), access, 'always');
  expectCode(await plugin(['access', 'show', join(work, 'both.json')]), 0);
  first.process.kill('SIGKILL');
  await once(first.process, 'exit');
  const again = await enrollNodes({ connection, clusterName: 'local', apiServer: undefined, signal: signal() });
  expect([...again.failures.keys()]).toEqual(['cp1']);
}, 20_000);

test("refuses agents of two installations, and neither accepts the other's CA", async () => {
  await using one = await (await LoneAgent.start({}, 'cp1')).enroll();
  await using other = await (await LoneAgent.start({}, 'cp2')).enroll();
  const asked = enrollNodes({ connection: both(one, other), clusterName: 'x', apiServer: undefined, signal: signal() });
  await expect(asked).rejects.toMatchObject({ reason: 'two-authorities', exit: 5 });
  const request = accessApi.setAuthority.request({
    body: { ...one.authority, register: { nodes: [], certificates: [], revocations: [] } },
  });
  const forced = askAgent(other.connection, getNodeByName(other.connection, 'cp2'), request, signal());
  await expect(forced).rejects.toMatchObject({ reason: 'other-authority', exit: 5 });
}, 20_000);

test("doesn't give a new node a key without confirmation", async () => {
  const nobody = { stdin: new PassThrough(), stdout: new PassThrough(), stderr: new PassThrough(), env: {} };
  const terminal = new Terminal(nobody);
  const asks = (flags: ConfirmationFlags) => confirmNewNodes(flags, { terminal, signal: signal() }, 'local');
  await using first = await LoneAgent.start({}, 'cp1');
  await using later = await LoneAgent.start({}, 'worker1');
  const run = (agents: ClusterConnection, flags: ConfirmationFlags = {}) =>
    enrollNodes({
      connection: agents,
      clusterName: 'local',
      apiServer: undefined,
      confirmNew: asks(flags),
      signal: signal(),
    });
  // The first installation needs no confirmation.
  expect((await run(first.connection)).addedNodes).toEqual(['cp1']);
  const refused = await run(both(first, later));
  expect(refused.addedNodes).toEqual([]);
  expect(refused.failures.get('worker1')).toMatchObject({ reason: 'not-confirmed', exit: 5 });
  expect(String(nobody.stderr.read())).toContain('worker1 is new to local');
  const state = () => askAnyAgent(later.connection, accessApi.state.request(), signal());
  expect((await state()).authority).toBeUndefined();
  expect((await run(both(first, later), { yes: true, clusterName: 'local' })).addedNodes).toEqual(['worker1']);
  expect((await state()).authority).toBeDefined();
  // A reinstalled node is asked about too.
  await using again = await LoneAgent.start({}, 'worker1');
  const declined = await run(both(first, again), { yes: true, clusterName: 'other' });
  expect(declined.failures.get('worker1')).toMatchObject({ reason: 'not-confirmed' });
  const canAsk = jest.spyOn(terminal, 'canAsk', 'get').mockReturnValue(true);
  nobody.stdin.write('no\n');
  expect((await run(both(first, again))).addedNodes).toEqual([]);
  expect(String(nobody.stderr.read())).toMatch(/worker1 now belongs to a machine with another identity[^]*key[^]*Type/);
  canAsk.mockRestore();
  expect((await run(both(first, again))).addedNodes).toEqual([]);
  expect((await run(both(first, again), { yes: true, clusterName: 'local' })).addedNodes).toEqual(['worker1']);
}, 30_000);

test('replace-ca invalidates old access files and keeps the stores, also after an interrupted attempt', async () => {
  await using first = await (await LoneAgent.start({}, 'cp1')).enroll();
  await using second = await LoneAgent.start({}, 'cp2');
  const connection = both(first, second);
  await enrollNodes({ connection, clusterName: 'local', apiServer: undefined, signal: signal() });
  const file = join(work, 'sockets.json');
  const nodes = [first, second].map(({ node, directory }) => ({ name: node, socket: join(directory, 'agent.sock') }));
  writeFileSync(file, JSON.stringify({ formatVersion: 1, cluster: { name: 'local' }, nodes }), { mode: 0o600 });
  const old = join(work, 'old.json');
  await plugin(['access', 'save', old, '--access', file]);
  await plugin(['store', 'add', 'nas', 'node:///mnt/nas', '--no-encryption', '--access', file]);
  const replace = ['access', 'replace-ca', '--yes', '--cluster-name', 'local'];
  const network = await plugin([...replace, '--access', old]);
  expect(network).toMatchObject({ code: 5, stderr: expect.stringContaining('nothing was touched') as unknown });

  // Simulate a replacement that was interrupted after the first node.
  const replaces = readCertificate(first.authority.certificate).fingerprint;
  const body: BodyOf<typeof accessApi.setAuthority> = {
    ...createCertificateAuthority({ clusterName: 'local' }),
    register: emptyRegistry,
    replaces,
  };
  const half = accessApi.setAuthority.request({ body });
  await askAgent(first.connection, getNodeByName(first.connection, 'cp1'), half, signal());

  expect(await plugin([...replace, '--access', file])).toMatchObject({
    code: 0,
    stdout: 'Replaced the CA on cp1, cp2\n',
  });
  expect((await plugin(['access', 'show', old])).code).not.toBe(0);
  const saved = join(work, '.kube/kubectl-etcd/local.json');
  expectCode(await plugin(['access', 'show', saved]), 0);
  expect((await plugin(['store', 'list', '--access', saved])).stdout).toContain('node:///mnt/nas');
  const { certificates } = JSON.parse((await plugin(['access', 'list', '--access', saved, '-o', 'json'])).stdout) as {
    certificates: { status: string }[];
  };
  expect(certificates.map(({ status }) => status)).toEqual(['good', 'revoked']);
}, 60_000);

describe('an agent that missed a revocation', () => {
  let [first, second]: LoneAgent[] = [];
  let thief: Person;
  beforeAll(async () => {
    first = await (await LoneAgent.start({}, 'cp1')).enroll();
    second = await LoneAgent.start({}, 'cp2');
    await enrollNodes({
      connection: both(first, second),
      clusterName: 'local',
      apiServer: undefined,
      signal: signal(),
    });
    thief = await first.person('thief');
    first.process.kill('SIGKILL');
    await once(first.process, 'exit');
    const request = accessApi.revoke.request({ body: { name: 'thief' } });
    await askAnyAgent(second.connection, request, signal());
  }, 30_000);
  afterAll(async () => {
    await first?.[Symbol.asyncDispose]();
    await second?.[Symbol.asyncDispose]();
  });
  /** Restarts the first agent with its old state. */
  const again = () => {
    if (first === undefined) throw new Error('it was never there');
    const state = join(first.directory, 'state');
    return LoneAgent.start({ KUBECTL_ETCD_STATE: state, KUBECTL_ETCD_PORT: String(first.port) }, 'cp1');
  };
  const ask = async <Schema extends v.GenericSchema>(request: AgentRequest<Schema>) => {
    const place = { node: 'cp1', addresses: ['127.0.0.1'], port: first?.port ?? 0 };
    using session = new RemoteSession(await dialAgent(place, thief, signal()), 'cp1');
    return await session.ask(request, { timeoutMs: 5_000 });
  };

  test('serves without its peers, but warns about missed revocations and issues no certificates', async () => {
    second?.process.kill('SIGSTOP');
    await using alone = await again();
    const problem = { reason: 'revocations-unknown', node: 'cp1' };
    expect(await ask(accessApi.state.request())).toMatchObject({ listening: true, problem });
    expect(readFileSync(join(alone.directory, 'agent.log'), 'utf8')).toContain('may still accept revoked access files');
    const body = { publicKey: generatePemKeyPair().publicKey, name: 'accomplice', lifeSeconds: 60 };
    const asked = ask(accessApi.issueCertificate.request({ body }));
    await expect(asked).rejects.toMatchObject(problem);
  }, 30_000);

  test('refuses the revoked access file as soon as a peer responds', async () => {
    second?.process.kill('SIGCONT');
    await using back = await again();
    const state = () => askAnyAgent(back.connection, accessApi.state.request(), signal());
    // On a busy machine the peer's first response may time out.
    while ((await state()).problem !== undefined) await sleep(100);
    await expect(ask(accessApi.state.request())).rejects.toMatchObject({ reason: 'access-refused' });
  }, 30_000);
});

function both(one: LoneAgent, other: LoneAgent) {
  const of = new Map([one, other].map((agent) => [agent.node, agent]));
  return {
    route: 'sockets' as const,
    cluster: { name: 'local', uid: undefined },
    nodes: [one, other].flatMap(({ connection }) => connection.nodes),
    open: async (node: (typeof one.connection.nodes)[number], stop: AbortSignal) => {
      const agent = of.get(node.name);
      if (agent === undefined) throw new Error(`no agent ${node.name}`);
      return agent.connection.open(node, stop);
    },
  };
}
