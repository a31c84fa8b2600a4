import { once } from 'node:events';
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import { describe, expect, test } from '@jest/globals';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../core/cluster/access/certificates.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { forwardedTo, forwardedToAll } from '../../core/api/routes/forwarding.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { readBlocks } from '../../core/base/protocol/block-reader.ts';
import { saveSnapshot } from '../../plugin/backups/save/save.ts';
import { connectByAccessFile, type NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { askAgent } from '../../plugin/connect/agent/ask-agents.ts';
import { getNodeByName, openSession } from '../../plugin/connect/agent/connection.ts';
import { enrollNodes } from '../../plugin/deliver/enroll/enroll.ts';
import { writeAccessFile } from '../../plugin/deliver/enroll/issue-access.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { onlyWaits } from '../support/local/only-waits.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { until } from '../support/local/until.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

/** Allowance for starting the plugin and querying the healthy nodes. */
const slackMs = 1_000;

/** The working directory of three real members and their agents, which the real plugin reaches over mutual TLS. */
let work: string;
let home: string;
let cluster: LocalCluster;
const signal = () => AbortSignal.timeout(15_000);
const asLocal = () => ({ clusterName: 'local', apiServer: undefined, signal: signal() });
const plugin = (argv: readonly string[], environment: NodeJS.ProcessEnv = cluster.environment) =>
  runPlugin(argv, { environment: { ...environment, HOME: home }, cwd: work });

useLocalCluster({ tls: true }, (ready) => {
  ({ cluster, work } = ready);
  home = join(work, 'home');
  mkdirSync(home);
});

describe('direct access to the nodes', () => {
  test('runs status, snapshot save and logs', async () => {
    const status = await plugin(['status']);
    expect(status).toMatchObject({ code: 0, stderr: onlyWaits });
    // status leaves out the backups if the agents take more than a second to report them.
    expect(status.stdout.split('\n')[0]).toMatch(
      /^CLUSTER local {3}MEMBERS 3 of 3 healthy {3}QUORUM 2, may lose 1( {3}NO BACKUP SCHEDULE)?$/,
    );
    const { access } = JSON.parse((await plugin(['status', '-o', 'json'])).stdout) as { access: unknown };
    expect(access).toMatchObject({ file: { holder: 'tester@local', path: cluster.accessFile }, notEnrolled: [] });
    expectCode(await plugin(['snapshot', 'save', 's.db']), 0);
    expectCode(await plugin(['snapshot', 'verify', 's.db']), 0);
    expect((await plugin(['logs', 'n2', '--tail', '1'])).stdout).not.toBe('');
  }, 20_000);

  test.each(['SIGKILL', 'SIGSTOP'] as const)(
    'names an unresponsive agent (%s) within 3.5 s and shows the others',
    async (how) => {
      const { agent } = cluster.member('n1');
      agent.kill(how);
      try {
        const status = await plugin(['status', '-o', 'json']);
        expectCode(status, 3);
        const { problems } = JSON.parse(status.stdout) as { problems: { node: string | null }[] };
        expect(problems.map(({ node }) => node)).toEqual(['n1']);
        expectInTime(status.tookMs, 3_500 + slackMs);
        const show = await plugin(['access', 'show', cluster.accessFile, '-o', 'json']);
        expectCode(show, 3);
        expectInTime(show.tookMs, 5_000 + slackMs);
        const { agents } = JSON.parse(show.stdout) as { agents: { node: string; answers: boolean }[] };
        expect(agents.map(({ answers }) => answers)).toEqual([false, true, true]);
      } finally {
        if (how === 'SIGSTOP') agent.kill('SIGCONT');
        else await cluster.restartAgent('n1');
      }
    },
    30_000,
  );
});

test('discards a direct save if the API server ends up refusing the exec', async () => {
  const straight = await connectByAccessFile(cluster.accessFile, signal());
  const forbidden = new Failure({ reason: 'forbidden', what: 'you may not exec into the agent' });
  const considered = Promise.withResolvers<never>();
  // On a busy machine the direct connection may not open in time, and then `bytes` is never called.
  setTimeout(() => considered.reject(forbidden), 5_000).unref();
  const directory = mkdtempSync(join(work, 'refused-'));
  const saved = saveSnapshot({
    connection: {
      route: 'api-server',
      cluster: straight.cluster,
      nodes: straight.nodes,
      openDirect: straight.open,
      open: () => considered.promise,
    },
    node: getNodeByName(straight, 'n1'),
    file: join(directory, 's.db'),
    replace: false,
    signal: signal(),
    progress: { state: () => undefined, bytes: () => considered.reject(forbidden) },
  });
  await expect(saved).rejects.toBe(forbidden);
  expect(readdirSync(directory)).toEqual([]);
}, 60_000);

test('a node that never responds delays status by at most 3.5 s', async () => {
  const access = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile;
  const file = join(work, 'unplugged.json');
  await cluster.killAgent('n1');
  await cluster.killEtcd('n1');
  // Accept connections on n1's port, where the other agents expect it too, but never serve them.
  const taken: Socket[] = [];
  const swallowing = createServer({ pauseOnConnect: true }, (socket) => taken.push(socket));
  swallowing.listen(cluster.member('n1').agentPort, '127.0.0.1');
  await once(swallowing, 'listening');
  try {
    await writeAccessFile(file, access, 'always');
    // If n1 was the leader, the others have no quorum until they elect a new one.
    await cluster.untilHealthy('n2', 'n3');
    const status = await plugin(['status', '--access', file]);
    expect(status.stdout).toContain('MEMBERS 2 of 3 healthy');
    expectCode(status, 3);
    expectInTime(status.tookMs, 3_500 + slackMs);
  } finally {
    swallowing.close();
    for (const socket of taken) socket.destroy();
    await cluster.restartAgent('n1');
    await cluster.restartEtcd('n1');
  }
}, 60_000);

describe('access files', () => {
  test('saves a file with mode 0600, shows and lists it, and revokes it on all nodes', async () => {
    const file = join(work, 'anna.json');
    const saved = await plugin(['access', 'save', file, '--name', 'anna@laptop', '--life', '90d']);
    expect(saved).toMatchObject({
      code: 0,
      stdout: `anna.json: local, 3 nodes, for anna@laptop, until ${inDays(90)}\n`,
    });
    expect(saved.stderr).toContain(`root on the control plane. To use it: kubectl etcd status --access ${file}`);
    expect(statSync(file).mode & 0o777).toBe(0o600);
    expectCode(await plugin(['access', 'save', file]), 5);
    const show = await plugin(['access', 'show', file]);
    expectCode(show, 0);
    expect(show.stdout).not.toContain('PRIVATE');
    expectCode(await plugin(['status', '--access', file]), 0);

    const revoked = await plugin(['access', 'revoke', 'anna@laptop']);
    expect(revoked).toMatchObject({ code: 0, stderr: onlyWaits });
    expect(revoked.stdout).toMatch(/^revoked anna@laptop \([0-9a-f]{8}\) on n1, n2, n3\n$/);
    const after = await plugin(['status', '--access', file, '-v']);
    expect(expectCode(after, 1).stderr).toContain('reason  access-refused');
    expect(after.stderr).toMatch(/ next {4}\S/);
    const { certificates } = JSON.parse((await plugin(['access', 'list', '-o', 'json'])).stdout) as List;
    expect(certificates.find(({ name }) => name === 'anna@laptop')).toMatchObject({
      status: 'revoked',
      issuedBy: 'tester@local',
      revokedBy: 'tester@local',
    });
    expectCode(await plugin(['access', 'revoke', 'nobody']), 2);
  }, 60_000);

  test('revoking your own access file succeeds on all nodes', async () => {
    const file = join(work, 'own.json');
    await plugin(['access', 'save', file, '--name', 'own']);
    const revoked = await plugin(['access', 'revoke', 'own', '--access', file]);
    expect(revoked).toMatchObject({ code: 0, stderr: onlyWaits });
    expect(revoked.stdout).toMatch(/ on n\d, n\d, n\d\n$/);
    expect((await plugin(['status', '--access', file, '-v'])).stderr).toContain('access-refused');
  }, 60_000);

  test('revoke names a stopped agent and exits 3; the agent learns of the revocation when it restarts', async () => {
    const file = join(work, 'ben.json');
    await plugin(['access', 'save', file, '--name', 'ben@laptop']);
    await cluster.killAgent('n3');
    const revoked = await plugin(['access', 'revoke', 'ben@laptop']);
    expectCode(revoked, 3);
    expect(revoked.stdout).toMatch(/ on n1, n2\n$/);
    expect(revoked.stderr).toContain('n3 is not updated yet');
    expectInTime(revoked.tookMs, 3_500 + slackMs);
    await cluster.restartAgent('n3');
    await untilRevokedOn('n3', 'ben@laptop');
    expectCode(await plugin(['access', 'revoke', 'ben@laptop']), 0);
  }, 45_000);

  test('an unreachable agent learns of a revocation from the others without a restart', async () => {
    await plugin(['access', 'save', join(work, 'eve.json'), '--name', 'eve']);
    const { agent } = cluster.member('n3');
    agent.kill('SIGSTOP');
    try {
      expectCode(await plugin(['access', 'revoke', 'eve']), 3);
    } finally {
      agent.kill('SIGCONT');
    }
    await untilRevokedOn('n3', 'eve');
  }, 45_000);

  test('an access file expires and is revoked together with the file that issued it; revoke lists the exposed stores', async () => {
    const file = join(work, 'carl.json');
    const issued = join(work, 'dora.json');
    await plugin(['access', 'save', file, '--name', 'carl', '--life', '30d']);
    const saved = await plugin(['access', 'save', issued, '--name', 'dora', '--access', file]);
    expect(saved.stdout).toContain(`until ${inDays(30)}`);
    expect(saved.stderr).toContain('expires no later than the access file that requested it');
    const credentials = join(work, 'credentials');
    writeFileSync(credentials, '[default]\naws_access_key_id = key\naws_secret_access_key = secret\n', { mode: 0o600 });
    const add = ['store', 'add', 'offsite', 's3://bucket/etcd', '--credentials-file', credentials];
    expect(await plugin([...add, '--no-encryption'])).toMatchObject({ code: 0 });
    const revoked = await plugin(['access', 'revoke', 'carl']);
    expectCode(revoked, 0);
    expect(revoked.stdout).toMatch(/^revoked carl .*\nrevoked dora .*, requested by carl, on n1, n2, n3\n$/);
    expect(revoked.stderr).toMatch(/credentials of these stores were in the file and are still valid: offsite\./);
    expect((await plugin(['status', '--access', issued, '-v'])).stderr).toContain('access-refused');
    await plugin(['store', 'remove', 'offsite', '--yes', '--cluster-name', 'local']);
  }, 40_000);

  test('each role is limited to its own commands, also through another agent', async () => {
    const save = async (role: string) => {
      const file = join(work, `${role}.json`);
      const saved = await plugin(['access', 'save', file, '--name', role, '--role', role]);
      expect(saved).toMatchObject({ code: 0, stdout: expect.stringContaining(`for ${role} (${role})`) as unknown });
      return (...argv: string[]) => plugin([...argv, '--access', file, '-v']);
    };
    const [reads, backsUp] = [await save('read-only'), await save('backup')];
    for (const argv of [
      ['status'],
      ['doctor'],
      ['logs', 'n1', '--tail', '1'],
      ['access', 'list'],
      ['schedule', 'list'],
    ]) {
      expect([0, 3]).toContain((await reads(...argv)).code);
    }
    const refused = { code: 5, stderr: expect.stringContaining('reason  role-forbids') as unknown };
    expect(await reads('snapshot', 'save', 'no.db')).toMatchObject(refused);
    // Not the name of a store, so it is taken as a file.
    expect(await backsUp('snapshot', 'save', 'before-upgrade')).toMatchObject({ code: 0 });
    expect(await backsUp('access', 'save', 'more.json', '--name', 'more')).toMatchObject(refused);
    expect(await backsUp('access', 'revoke', 'tester@local')).toMatchObject(refused);
    expect(await backsUp('store', 'add', 'mine', 'node:///mnt/mine')).toMatchObject(refused);
  }, 60_000);

  test.each<[string, string, (good: NetworkAccessFile) => { text: string; mode?: number }]>([
    ['world-readable', 'access-file-exposed', (good) => ({ text: JSON.stringify(good), mode: 0o644 })],
    ['group-readable', 'access-file-exposed', (good) => ({ text: JSON.stringify(good), mode: 0o640 })],
    ['truncated', 'access-file-unreadable', (good) => ({ text: JSON.stringify(good).slice(0, 900) })],
    ['empty', 'access-file-unreadable', () => ({ text: '' })],
    ['not JSON', 'access-file-unreadable', () => ({ text: 'apiVersion: v1\n' })],
    [
      'missing its CA',
      'access-file-unreadable',
      (good) => ({ text: JSON.stringify({ ...good, authority: undefined }) }),
    ],
    ['in a newer format', 'access-file-version', (good) => ({ text: JSON.stringify({ ...good, formatVersion: 2 }) })],
    ['expired', 'access-file-expired', (good) => ({ text: JSON.stringify({ ...good, ...expired }) })],
    ['from another installation', 'agent-untrusted', (good) => ({ text: JSON.stringify({ ...good, ...foreign }) })],
  ])('rejects an access file that is %s, with the reason %s and a next step', async (_, reason, make) => {
    const file = join(work, 'bad.json');
    const { text, mode = 0o600 } = make(JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile);
    writeFileSync(file, text, { mode: 0o600 });
    chmodSync(file, mode);
    const ran = await plugin(['status', '--access', file, '-v']);
    expect(ran).toMatchObject({ code: reason.startsWith('access-file') ? 2 : 1, stdout: '' });
    expect(ran.stderr).toContain(`reason  ${reason}`);
    expect(ran.stderr).toMatch(/ next {4}\S/);
    expect(ran.stderr).not.toContain('PRIVATE KEY');
  });
});

describe('requests between agents', () => {
  test('forwards a request and a complete snapshot to another node', async () => {
    const connection = await connectByAccessFile(cluster.accessFile, signal());
    const n1 = getNodeByName(connection, 'n1');
    const report = await askAgent(connection, n1, forwardedTo('n3', agentApi.report.request()), signal());
    expect(report.node).toBe('n3');
    using session = await openSession(connection, n1, signal());
    const { bytes } = await session.stream(forwardedTo('n2', agentApi.snapshot.request()), signal());
    let length = 0;
    for await (const chunk of readBlocks(bytes, { what: 'snapshot', node: 'n2' })) length += chunk.length;
    expect(length % 512).toBe(32);
    const unknown = askAgent(connection, n1, forwardedTo('n9', agentApi.report.request()), signal());
    await expect(unknown).rejects.toMatchObject({ reason: 'unknown-node' });
  });

  test.each(['SIGKILL', 'SIGSTOP'] as const)(
    'a request to all nodes names an unresponsive agent (%s) within 3 s',
    async (how) => {
      const { agent } = cluster.member('n2');
      agent.kill(how);
      try {
        const connection = await connectByAccessFile(cluster.accessFile, signal());
        const begunMs = performance.now();
        const all = await askAgent(
          connection,
          getNodeByName(connection, 'n1'),
          forwardedToAll(agentApi.report.request()),
          signal(),
        );
        expectInTime(performance.now() - begunMs, 3_000 + slackMs);
        expect(all.answers.map(({ node }) => node)).toEqual(['n1', 'n3']);
        expect(all.unreached.map(({ node }) => node)).toEqual(['n2']);
      } finally {
        if (how === 'SIGSTOP') agent.kill('SIGCONT');
        else await cluster.restartAgent('n2');
      }
    },
    20_000,
  );

  test('finds a node that has moved, and updates the outdated access file', async () => {
    const elsewhere = await freePort();
    await cluster.killAgent('n2');
    await cluster.restartAgent('n2', { KUBECTL_ETCD_PORT: String(elsewhere), KUBECTL_ETCD_LISTEN: '127.0.0.2' });
    await until(async () => (await register('n1')).nodes.some(({ port }) => port === elsewhere));
    const file = join(work, 'old.json');
    const old = JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile;
    await writeAccessFile(file, old, 'always');
    expect(await plugin(['access', 'show', file])).toMatchObject({ code: 0 });
    const learnt = JSON.parse(readFileSync(file, 'utf8')) as NetworkAccessFile;
    expect(learnt.nodes[1]).toEqual({ name: 'n2', addresses: ['127.0.0.2', '127.0.0.1'], port: elsewhere });
    expect({ ...learnt, nodes: [] }).toEqual({ ...old, nodes: [] });
    await cluster.killAgent('n2');
    await cluster.restartAgent('n2');
    await until(async () => (await register('n1')).nodes.every(({ port }) => port !== elsewhere));
  }, 20_000);
});

describe('enrolling', () => {
  test('changes nothing when repeated', async () => {
    const connection = await connectByAccessFile(cluster.socketAccessFile, signal());
    const before = await register('n1');
    const { addedNodes, failures } = await enrollNodes({ ...asLocal(), connection });
    expect(addedNodes).toEqual([]);
    expect([...failures]).toEqual([]);
    expect(await register('n1')).toEqual(before);
  });

  test('an agent with a damaged node register opens no port and reports why, until it is enrolled again', async () => {
    const state = join(cluster.member('n2').directory, 'state/access');
    const before = readFileSync(join(state, 'register.json'), 'utf8');
    cpSync(state, join(work, 'kept'), { recursive: true });
    await cluster.killAgent('n2');
    writeFileSync(join(state, 'register.json'), before.slice(0, 100));
    await cluster.restartAgent('n2');
    const show = await plugin(['access', 'show', cluster.accessFile, '-o', 'json']);
    expectCode(show, 3);
    const connection = await connectByAccessFile(cluster.socketAccessFile, signal());
    const n2 = getNodeByName(connection, 'n2');
    const seen = await askAgent(connection, n2, accessApi.state.request(), signal());
    expect(seen).toMatchObject({ listening: false, problem: { reason: 'access-state-unreadable', node: 'n2' } });
    const { failures } = await enrollNodes({ ...asLocal(), connection });
    expect([...failures]).toEqual([]);
    expectCode(await plugin(['access', 'show', cluster.accessFile]), 0);
    expect((await register('n2')).revocations).toEqual((await register('n1')).revocations);
  }, 20_000);
});

const expired = lone({ lifeMs: -60_000 });
const foreign = lone({});

/** Returns the certificate, key and CA of an unrelated installation. */
function lone(options: { lifeMs?: number }) {
  const authority = createCertificateAuthority({ clusterName: 'other' });
  const { key, publicKey } = generatePemKeyPair();
  const { certificate } = issueCertificate({ authority, publicKey, role: 'plugin', name: 'x', ...options });
  return { authority: authority.certificate, certificate, key };
}

async function register(node: string) {
  const connection = await connectByAccessFile(cluster.socketAccessFile, signal());
  const state = await askAgent(connection, getNodeByName(connection, node), accessApi.state.request(), signal());
  return state.register;
}

async function untilRevokedOn(node: string, holder: string): Promise<void> {
  await until(
    async () => {
      const { certificates, revocations } = await register(node);
      const held = certificates.find(({ name }) => name === holder);
      return revocations.some(({ serial }) => serial === held?.serial);
    },
    { timeoutMs: 25_000 },
  );
}

function inDays(days: number): string {
  return new Date(Date.now() + days * 86_400_000).toISOString().slice(0, 10);
}

interface List {
  readonly certificates: readonly { readonly name: string; readonly status: string }[];
}
