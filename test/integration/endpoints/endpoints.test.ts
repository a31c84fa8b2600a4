/** The built plugin with nothing but etcd's endpoints: no root, no kubeconfig and no agent. */
import { execFileSync } from 'node:child_process';
import { chmodSync, existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import { afterAll, beforeAll, beforeEach, describe, expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { MemberClient } from '../../../core/cluster/etcd/member-client.ts';
import { readManifest } from '../../../core/data/snapshot/manifest.ts';
import type { StatusDocument } from '../../../plugin/status/document.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { makeEtcdPki } from '../../support/local/etcd-pki.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { startLocalCluster, type LocalCluster, type LocalOptions } from '../../support/local/local-cluster.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { testAll } from '../../support/local/tier.ts';
import { expectInTime } from '../../support/local/time-limits.ts';
import { makeOpenFolder, planMembers, runLine, startMembers } from '../etcdctl/stage.ts';
import { consentFor, membersCalled, put, valueOf } from './etcd-state.ts';
import { balanceCalls, balanceConnections } from './proxies.ts';

const timeoutMs = 120_000;
jest.setTimeout(timeoutMs);
const stack = new AsyncDisposableStack();
const root = makeOpenFolder('/tmp/keen-');
let tools: string;
/** Three members with TLS. */
let trio: LocalCluster;
let pki: string;
/** The flags for the trio's certificates. */
let tls: string;
/** One member with plain HTTP. */
let plain: LocalCluster;
let cwd: string;

const start = async (name: string, options: Partial<LocalOptions>) =>
  stack.use(
    await startLocalCluster({ directory: join(root, name), etcdDirectory: tools, withoutAgents: true, ...options }),
  );
const run = (line: string, variables: Record<string, string> = {}) =>
  runLine(line, { tools: undefined, cwd, variables });
const urlOf = (name: string) => trio.member(name).clientUrl;
const plainUrl = () => plain.member('n1').clientUrl;

async function succeed(line: string, variables?: Record<string, string>): Promise<string> {
  const { code, stdout, stderr } = await run(line, variables);
  expect({ code, stderr }).toMatchObject({ code: 0 });
  return stdout + stderr;
}

async function statusOf(flags: string): Promise<StatusDocument & { readonly code: number | null }> {
  const { code, stdout } = await run(`etcdctl status -o json ${flags}`);
  return { ...(JSON.parse(stdout) as StatusDocument), code };
}

beforeAll(async () => {
  stack.defer(() => rmSync(root, { recursive: true, force: true }));
  tools = await directoryOfEtcd();
  trio = await start('trio', { etcdTls: true });
  plain = await start('plain', { members: 1, quotaBytes: 24 * 1024 ** 2 });
  pki = join(trio.member('n1').directory, 'pki');
  chmodSync(join(pki, 'healthcheck-client.key'), 0o644);
  tls = `--cacert=${pki}/ca.crt --cert=${pki}/healthcheck-client.crt --key=${pki}/healthcheck-client.key`;
  makeEtcdPki([join(root, 'other')]);
  chmodSync(join(root, 'other/healthcheck-client.key'), 0o644);
  await put(trio.member('n1'), '/colour', 'blue');
}, 300_000);
beforeEach(() => {
  cwd = makeOpenFolder(join(root, 'work-'));
});
afterAll(() => stack.disposeAsync());

test("saves a snapshot that etcd's own tool accepts, and contacts no other member", async () => {
  const called = await membersCalled(trio, 'Status', () =>
    succeed(`etcdctl --endpoints=${urlOf('n2')} ${tls} snapshot save b.db`),
  );
  expect(called).toEqual(['n2']);
  execFileSync(join(tools, 'etcdutl'), ['snapshot', 'restore', 'b.db', '--data-dir=data'], { cwd, stdio: 'pipe' });
  expect(await readManifest(join(cwd, 'b.db'))).toMatchObject({ node: 'n2', pagesChecked: true, fromEndpoint: true });
});

describe('names the mistake, and leaves no file', () => {
  const peerUrlOf = (cluster: LocalCluster) =>
    /--listen-peer-urls=([^"]+)/.exec(readFileSync(join(cluster.member('n1').directory, 'etcd.json'), 'utf8'))?.[1] ??
    '';
  const other = join(root, 'other');
  test.each<[string, () => string, RegExp]>([
    ['a wrong CA', () => `${urlOf('n1')} ${tls.replace(`${pki}/ca.crt`, `${other}/ca.crt`)}`, /wrong CA/],
    [
      'no client certificate',
      () => `${urlOf('n1')} --cacert ${pki}/ca.crt --dial-timeout 1m`,
      /requires a client certificate/,
    ],
    [
      "another CA's client certificate",
      () => `${urlOf('n1')} ${tls.replaceAll(`${pki}/health`, `${other}/health`)}`,
      /rejects the client certificate/,
    ],
    ['HTTP to a TLS port', () => urlOf('n1').replace('https://', ''), /speaks TLS, not plain HTTP/],
    ['TLS to an HTTP port', () => plainUrl().replace('http:', 'https:'), /speaks plain HTTP, not TLS/],
    ['the peer port with TLS', () => `${peerUrlOf(trio)} ${tls}`, /peer port/],
    ['the peer port without TLS', () => peerUrlOf(plain), /peer port/],
    [
      'a key that does not match',
      () => `${urlOf('n1')} ${tls.replace(`--key=${pki}`, `--key=${other}`)}`,
      /cannot use --key/,
    ],
    ['endpoints of two clusters', () => `${urlOf('n1')},${plainUrl()} ${tls}`, /different clusters/],
  ])('%s', async (_, flags, message) => {
    const startMs = performance.now();
    const { code, stderr } = await run(`etcdctl snapshot save b.db --endpoints ${flags()}`);
    expectInTime(performance.now() - startMs, 5_000);
    expect(stderr).toMatch(message);
    expect(code).not.toBe(0);
    expect(readdirSync(cwd)).toEqual([]);
  });
});

test.each([['doctor'], ['install'], ['snapshot save --stopped']])(
  '%s says in two lines that it needs the node',
  async (command) => {
    const { code, stderr } = await run(`etcdctl --endpoints ${plainUrl()} ${command}`);
    expect(stderr).toMatch(/^error: .* needs etcd's node.*\n.*--ssh.*\n$/);
    expect(code).toBe(2);
  },
);

test('reads and changes keys, but only after a confirmation', async () => {
  const [member, etcdctl] = [trio.member('n1'), `etcdctl --endpoints ${urlOf('n1')} ${tls}`];
  const consent = await consentFor(member);
  expect(await run(`${etcdctl} put /shape round`)).toMatchObject({ code: 5, stderr: expect.stringContaining(consent) });
  expect(await valueOf(member, '/shape')).toBeUndefined();
  expect(await succeed(`${etcdctl} put /shape round ${consent}`)).not.toMatch(/warning/i);
  expect(await valueOf(member, '/shape')).toBe('round');
  expect(await succeed(`${etcdctl} ls /`)).toContain('/colour\n/shape\n');
  await succeed(`${etcdctl} del /shape ${consent}`);
  expect(await valueOf(member, '/shape')).toBeUndefined();
  const writer = setInterval(() => void put(member, '/busy', 'yes'), 200);
  expect(await succeed(`${etcdctl} watch /busy --for 2s`).finally(() => clearInterval(writer))).toMatch(
    /[1-9]\d* writes/,
  );
});

test('defrag needs --cluster for a member that was not given, and takes it before the names', async () => {
  const defrag = `etcdctl --endpoints=${urlOf('n1')} ${tls} defrag --dry-run`;
  expect(await run(`${defrag} n2`)).toMatchObject({ code: 2, stderr: expect.stringContaining('with --cluster') });
  expect(await succeed(`${defrag} --cluster n2 n3`)).toContain('Defragment 2 members');
});

describe('behind a load balancer', () => {
  const urls = () => trio.members.map(({ clientUrl }) => clientUrl);

  test('the members that were not reached are unknown, not down', async () => {
    const status = await statusOf(`--endpoints 127.0.0.1:${await balanceConnections(urls(), stack)} ${tls}`);
    expect(status).toMatchObject({ code: 0, health: 'healthy', quorum: { healthy: 1, unknown: 2 }, problems: [] });
    expect(status.members.map(({ healthy }) => healthy)).toEqual([true, null, null]);
  });

  test('the manifest names the member that sent the snapshot, and defrag pauses the member in its plan', async () => {
    const etcdctl = async () => `etcdctl --endpoints 127.0.0.1:${await balanceConnections(urls(), stack)} ${tls}`;
    expect(await membersCalled(trio, 'Snapshot', async () => succeed(`${await etcdctl()} snapshot save b.db`))).toEqual(
      ['n1'],
    );
    expect(await readManifest(join(cwd, 'b.db'))).toMatchObject({ node: 'n1' });
    const defrag = `${await etcdctl()} defrag n1 ${await consentFor(trio.member('n1'))}`;
    const called = await membersCalled(trio, 'Defragment', async () =>
      expect(await succeed(defrag)).toMatch(/n2 is left out/),
    );
    expect(called).toEqual(['n1']);
  });

  test('if it picks a member for each call, a save names no member, and defrag is refused', async () => {
    const read = (name: string) => readFileSync(join(pki, name));
    const credentials = {
      ca: read('ca.crt'),
      cert: read('healthcheck-client.crt'),
      key: read('healthcheck-client.key'),
    };
    const etcdctl = async () => `etcdctl --endpoints 127.0.0.1:${await balanceCalls(urls(), credentials, stack)}`;
    await succeed(`${await etcdctl()} snapshot save b.db`);
    expect(await readManifest(join(cwd, 'b.db'))).toMatchObject({ memberId: '0', pagesChecked: true });
    const defrag = `${await etcdctl()} defrag n1 ${await consentFor(trio.member('n1'))}`;
    const called = await membersCalled(trio, 'Defragment', async () =>
      expect(await run(defrag)).toMatchObject({
        code: 5,
        stderr: expect.stringContaining('each call to another member'),
      }),
    );
    expect(called).toEqual([]);
  });
});

test('a given member that is down degrades the status, and stops a defragmentation that would cost the quorum', async () => {
  const flags = `--endpoints ${urlOf('n1')},${urlOf('n3')} ${tls}`;
  const consent = await consentFor(trio.member('n1'));
  await trio.killEtcd('n3');
  try {
    await trio.untilEtcdHealthy('n1');
    expect(await statusOf(flags)).toMatchObject({ code: 3, health: 'degraded', quorum: { healthy: 1, unknown: 1 } });
    expect(await run(`etcdctl defrag n1 ${flags} ${consent}`)).toMatchObject({
      code: 5,
      stderr: expect.stringContaining('would lose quorum'),
    });
    // n3 isn't given here, and n2 is asked at its advertised URL.
    const refusals = {
      'defrag n1': 'n3 does not answer: pausing one more would lose quorum',
      'member remove n2': 'without n2 the others would lose quorum',
      'member update n2 --peer-urls https://127.0.0.1:1': 'without n2 the others would lose quorum',
      'member add n4 --peer-urls https://127.0.0.1:1': 'n3 is unhealthy',
      'member move-leader n3': 'n3 is unhealthy and cannot lead',
    };
    for (const [command, message] of Object.entries(refusals)) {
      const line = `etcdctl ${command} --endpoints ${urlOf('n1')} ${tls} ${command.includes('leader') ? '' : consent}`;
      expect(await run(line)).toMatchObject({ code: 5, stderr: expect.stringContaining(message) });
    }
    await trio.killEtcd('n2');
    const status = await statusOf(`--endpoints ${urlOf('n1')} ${tls}`);
    expect(status.health).not.toMatch(/healthy|quorum-lost/);
    for (const line of ['snapshot save b.db', 'get /colour -o raw']) {
      expect(await run(`etcdctl ${line} ${flags}`)).toMatchObject({
        code: 3,
        stderr: expect.stringContaining('could not confirm'),
      });
    }
    const read = `etcdctl get /colour --print-value-only ${flags}`;
    expect(await run(read)).toMatchObject({ code: 1, stdout: '', stderr: expect.stringContaining('--consistency s') });
    expect(await run(`${read} --consistency s`)).toMatchObject({ code: 0, stdout: 'blue\n' });
    expect(await run(`etcdctl alarm list ${flags}`)).toMatchObject({
      code: 3,
      stderr: expect.stringContaining('no quorum'),
    });
    await trio.launchEtcd('n2');
  } finally {
    await trio.launchEtcd('n3');
  }
  await trio.untilHealthy('n1', 'n2', 'n3');
});

test('grows from one member to three and shrinks again, although all members advertise the same client URL', async () => {
  await using etcds = new AsyncDisposableStack();
  const [m1, m2, m3] = await planMembers(3);
  if (m1 === undefined || m2 === undefined || m3 === undefined) throw new Error('too few members');
  // Without etcd's own check, only ours protects the quorum.
  const flags = [`--advertise-client-urls=${m1.clientUrl}`, '--strict-reconfig-check=false'];
  await startMembers([m1], { tools, cwd, flags: [...flags, `--initial-cluster=m1=${m1.peerUrl}`] }, etcds);
  const [member, consent] = [`etcdctl --endpoints ${m1.clientUrl} member`, await consentFor({ ...m1, directory: cwd })];
  const list = async () => (await runLine(`${member} list`, { tools, cwd })).stdout;
  const startAdded = async (added: typeof m1, output: string) => {
    const settings = [...output.matchAll(/^ETCD_(INITIAL_CLUSTER\w*)="(.*)"$/gm)].map(
      ([, name = '', value = '']) => `--${name.toLowerCase().replaceAll('_', '-')}=${value}`,
    );
    return await startMembers([added], { tools, cwd, flags: [...flags, ...settings] }, etcds);
  };

  const addSecond = `${member} add m2 --peer-urls ${m2.peerUrl}`;
  expect(await run(addSecond)).toMatchObject({ code: 5, stderr: expect.stringContaining('no quorum until m2') });
  await startAdded(m2, await succeed(`${addSecond} ${consent}`));
  const addition = await succeed(`${member} add m3 --learner --peer-urls ${m3.peerUrl} ${consent}`);
  const promote = `${member} promote ${/Its ID is (\w+)/.exec(addition)?.[1] ?? ''}`;
  expect(await run(promote)).toMatchObject({ code: 5, stderr: expect.stringContaining('never started') });
  expect(await run(`${member} add m4 --learner --peer-urls http://127.0.0.1:1 ${consent}`)).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(
      `too many learner members[^]*at ${m3.peerUrl} is already a learner[^]*member promote`,
    ),
  });
  const [third] = await startAdded(m3, addition);
  await succeed(promote);
  expect(await list()).toMatch(/ m3, .*false$/m);
  const newUrl = m3.peerUrl.replace('127.0.0.1', 'localhost');
  await succeed(`${member} update m3 --peer-urls ${newUrl} ${consent}`);
  expect(await list()).toContain(newUrl);
  const both = `etcdctl --endpoints ${m1.clientUrl},${m2.clientUrl} member`;
  expect(await succeed(`${member} move-leader m2`)).toContain('m2 is now the leader');

  const refusal = { code: 5, stderr: expect.stringContaining('m3: etcd has lost contact with it') };
  // Only the leader notices a frozen member, but followers also notice a dead one.
  third?.kill('SIGSTOP');
  expect(await run(`${both} remove m1 ${consent}`)).toMatchObject(refusal);
  third?.kill('SIGKILL');
  expect(await run(`${member} remove m2 ${consent}`)).toMatchObject(refusal);
  await succeed(`${member} remove m3 ${consent} && ${both} remove m2 ${consent}`);
  expect(await list()).toMatch(/^\w+, started, m1, .*\n$/);
  await put({ ...m1, directory: cwd }, '/alone', 'yes');
});

test('a full etcd: an interrupted save leaves no file, and defrag clears the alarm', async () => {
  const member = plain.member('n1');
  const consent = await consentFor(member);
  const fill = async () => {
    using client = new MemberClient({ url: member.clientUrl, credentials: {} });
    for (;;) await client.put('/large', 'x'.repeat(1_000_000), timeoutMs);
  };
  await expect(fill()).rejects.toThrow(/space exceeded/);

  const slowLink = `127.0.0.1:${await balanceConnections([member.clientUrl], stack, 6_000_000)}`;
  const interrupted = await run(
    `"$ETCDCTL" --endpoints ${slowLink} snapshot save b.db & until [ -n "$(find . -type f -size +0)" ] || ! kill -0 $!; do sleep 0.1; done; kill -INT $!; wait $!`,
  );
  expect(interrupted.code).toBe(130);
  const timedOut = await run(`etcdctl --endpoints ${slowLink} --command-timeout 2s snapshot save b.db`);
  expect(timedOut).toMatchObject({ code: 1, stderr: expect.stringContaining('--command-timeout') });
  expect(readdirSync(cwd)).toEqual([]);

  const etcdctl = `etcdctl --endpoints ${member.clientUrl}`;
  expect(await run(`${etcdctl} alarm disarm`)).toMatchObject({
    code: 5,
    stderr: expect.stringContaining('of 24.0 MiB'),
  });
  await succeed(`${etcdctl} defrag ${consent}`);
  await put(member, '/small', 'fits');
});

test('the variables choose the cluster only if nothing else does', async () => {
  const variables = {
    ETCDCTL_API: '3',
    ETCDCTL_ENDPOINTS: urlOf('n1'),
    ETCDCTL_CACERT: `${pki}/ca.crt`,
    ETCDCTL_CERT: `${pki}/healthcheck-client.crt`,
    ETCDCTL_KEY: `${pki}/healthcheck-client.key`,
  };
  expect(await succeed('etcdctl get /colour', variables)).toContain('blue');
  expect(await succeed('etcdctl defrag n1 --dry-run', variables)).toContain('Defragment the member on n1');
  const inPod = { KUBERNETES_SERVICE_HOST: '127.0.0.1', KUBERNETES_SERVICE_PORT: String(await freePort()) };
  if (!existsSync('/var/run/secrets/kubernetes.io')) {
    expect(await succeed('etcdctl get /colour', { ...variables, ...inPod })).toContain('blue');
  }
  const cluster = `{name: c, cluster: {server: "https://127.0.0.1:${inPod.KUBERNETES_SERVICE_PORT}"}}`;
  writeFileSync(
    join(cwd, 'config'),
    `{clusters: [${cluster}], contexts: [{name: c, context: {cluster: c}}], current-context: c}`,
  );
  const withKubeconfig = { ...variables, KUBECONFIG: join(cwd, 'config') };
  expect(await run('etcdctl get /colour', withKubeconfig)).toMatchObject({
    code: 1,
    stderr: expect.stringMatching(new RegExp(`API server.*kubectl etcd get /colour --endpoints ${urlOf('n1')}\n`, 's')),
  });
  expect(await succeed(`etcdctl get /colour --endpoints ${urlOf('n2')}`, withKubeconfig)).toContain('blue');
});

test('agents restore and prune what was saved this way, and say what they could not verify', async () => {
  const cluster = await start('agents', { members: 1, tls: true, withoutAgents: false });
  const member = cluster.member('n1');
  const store = (key: string, object: object) =>
    put(member, `/registry/${key}`, JSON.stringify({ apiVersion: 'v1', kind: 'Any', ...object }));
  await store('namespaces/kube-system', { metadata: { name: 'kube-system', uid: 'uid-1' } });
  const annotations = { 'kubectl-etcd.io/cluster-name': 'local' };
  await store('daemonsets/kubectl-etcd/kubectl-etcd-agent', { spec: { template: { metadata: { annotations } } } });
  const identity = await generateIdentity();
  writeFileSync(join(cwd, 'key.txt'), identity, { mode: 0o600 });
  const etcdctl = `etcdctl --endpoints ${member.clientUrl}`;
  const save = `${etcdctl} snapshot save file://${cwd}/store --compress zstd --encrypt-to ${await identityToRecipient(identity)}`;
  await put(member, '/state', 'first');
  await succeed(`${save} && sleep 1`);
  await put(member, '/state', 'second');
  await succeed(save);
  await put(member, '/state', 'third');
  const snapshots = () =>
    readdirSync(join(cwd, 'store'))
      .filter((name) => name.endsWith('.age'))
      .sort();
  const [, newest = ''] = snapshots();
  expect(await readManifest(join(cwd, 'store', newest))).toMatchObject({ cluster: { name: 'local', uid: 'uid-1' } });

  expect(await succeed(`${etcdctl} snapshot prune ./store --keep-last 1 --yes --cluster-name local`)).toContain(
    'not verified: who wrote',
  );
  expect(snapshots()).toEqual([newest]);

  const withAgents = (line: string) => runPlugin(line.split(' '), { environment: cluster.environment, cwd });
  const withVariable = (url: string, line = 'get /state --print-value-only') =>
    runPlugin(line.split(' '), { environment: { ...cluster.environment, ETCDCTL_ENDPOINTS: url } });
  const refusal = { code: 2, stdout: '', stderr: expect.stringMatching(/unset ETCDCTL_ENDPOINTS[^]*--endpoints/) };
  expect(await withVariable(plainUrl())).toMatchObject(refusal);
  expect(await withVariable(member.clientUrl)).toMatchObject({ code: 0, stdout: 'third\n', stderr: '' });
  await using tunnel = createServer((socket) => {
    pipeline(socket, connect(Number(new URL(member.clientUrl).port), '127.0.0.1'), socket, () => undefined);
  });
  expect(await withVariable(`127.0.0.1:${await listenLocally(tunnel)}`)).toMatchObject({ code: 0, stderr: '' });
  await cluster.killEtcd('n1');
  expect(await withVariable(member.clientUrl, 'status')).toMatchObject({ code: 4 });
  await cluster.launchEtcd('n1');
  await cluster.untilEtcdHealthy('n1');
  const restore = 'restore latest --store ./store --identity key.txt';
  const restored = await withAgents(`${restore} --yes --cluster-name local`);
  expect(restored).toMatchObject({ code: 0, stderr: expect.stringContaining(`${newest} is not signed`) });
  await cluster.untilEtcdHealthy('n1');
  expect(await valueOf(member, '/state')).toBe('second');

  // Once the store has a signed backup, an unsigned one must not take its place unasked.
  const signed = await withAgents('snapshot save ./store --compress zstd --no-encryption -o name');
  await succeed(`sleep 1 && ${save}`);
  const { stdout, stderr } = await withAgents('snapshot verify latest --store ./store --identity key.txt');
  expect(stdout).toContain(signed.stdout.trim().replace('snapshot/', ''));
  expect(stderr).toContain('saved with --endpoints');
});

testAll('usage reads a database that is too large for memory', async () => {
  const member = (await start('large', { members: 1 })).member('n1');
  for (let key = 0; key < 70; key += 1) await put(member, `/large/${key}`, 'x'.repeat(1_000_000));
  expect(await succeed(`etcdctl --endpoints ${member.clientUrl} usage`)).toMatch(/66\.\d MiB live/);
});
