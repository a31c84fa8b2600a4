/**
 * Real agents follow the chart's DaemonSet on a real API server, with a real etcd. There are no kubelets, so the test
 * creates the nodes and pods, and starts the agents. The cases build on each other.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { AgentsNamespace } from '../../agent/api-server/agents-namespace.ts';
import { askAgentOnSocket } from '../../agent/http/ask-agent.ts';
import { examineSnapshot } from '../../core/backups/examine.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import { inMemory } from '../core/data/snapshot/fixtures/fixtures.ts';
import { attempt } from '../lab/command.ts';
import { helmProgram } from '../lab/fetch-helm.ts';
import { checkout } from '../lab/where.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import { agentProgram } from '../support/local/local-cluster.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';
import { startHttpProxy } from './stores/fault-proxy.ts';
import { makeBucket, startSwift } from './stores/swift-server.ts';

const nodes = ['n1', 'n2', 'n3'];
const inNamespace = ['-n', 'kubectl-etcd'];
const recipient = await identityToRecipient(await generateIdentity());
const caseMs = 120_000;

let kubernetes: LocalKubernetes;
const pathOf = (...parts: string[]) => join(kubernetes.directory, ...parts);
const read = (...parts: string[]) => readFileSync(pathOf(...parts), 'utf8');
function write(name: string, content: object): string {
  writeFileSync(pathOf(name), JSON.stringify(content), { mode: 0o600 });
  return pathOf(name);
}

/** An administrator's kubeconfig as kubeadm writes it. @param ca the file that vouches for the API server. */
function kubeconfigWith(ca: string, login = 'n1/pki/peer'): string {
  const data = (path: string) => btoa(read(path));
  const cluster = { server: /https:[^"]+/.exec(read('kubeconfig'))?.[0], 'certificate-authority-data': data(ca) };
  const user = { 'client-certificate-data': data(`${login}.crt`), 'client-key-data': data(`${login}.key`) };
  return write(`admin-${ca.length}-${login.length}.conf`, { clusters: [{ cluster }], users: [{ user }] });
}

async function helm(...argv: string[]) {
  const env = { KUBECONFIG: pathOf('kubeconfig'), HOME: pathOf('helm') };
  return await attempt([await helmProgram(), ...argv, ...inNamespace], { env });
}

async function deploy(schedules: object, more: object = {}): Promise<void> {
  const backups = {
    encryptTo: [recipient],
    stores: { main: { url: `node://${pathOf('store')}` } },
    schedules,
    ...more,
  };
  const values = write('values.yaml', { clusterName: 'prod', namespace: { create: true }, backups });
  const chart = join(checkout, 'manifests/chart');
  done(await helm('upgrade', '--install', 'kubectl-etcd', chart, '--create-namespace', '-f', values));
}

async function startFreshAgents(...names: readonly string[]): Promise<void> {
  const { cluster } = kubernetes;
  for (const name of names) await cluster.killAgent(name);
  for (const name of names) rmSync(pathOf(name, 'state'), { recursive: true, force: true });
  const environment = declared();
  await Promise.all(names.map((name) => cluster.restartAgent(name, environment)));
}

const declared = () => ({
  KUBECTL_ETCD_DECLARED: 'true',
  KUBECTL_ETCD_KUBECONFIG: kubeconfigWith('certs/apiserver.crt'),
});

async function restartFirstAgent(environment: Record<string, string>): Promise<void> {
  await kubernetes.cluster.killAgent('n1');
  await kubernetes.cluster.restartAgent('n1', { ...declared(), ...environment });
}

const hasCa = (node: string) => existsSync(pathOf(node, 'state/access/ca.crt'));
async function theOnlyCa(): Promise<string> {
  await eventually(() => expect(nodes.filter(hasCa)).toEqual(nodes));
  const [one = '', ...others] = new Set(nodes.map((node) => read(node, 'state/access/ca.crt')));
  expect(others).toEqual([]);
  return one;
}

const stored = () => readdirSync(pathOf('store')).filter((name) => name.endsWith('.db.zst.age'));
const check = () => attempt([agentProgram, 'check'], { env: { KUBECTL_ETCD_SOCKET: pathOf('n1/agent.sock') } });
const plugin = (...argv: string[]) => runPlugin([...argv, '--access', pathOf('n1/agent.sock')], {});

beforeAll(async () => {
  kubernetes = await LocalKubernetes.start(3, { etcdTls: true, withoutAgents: true });
  const pki = (name: string) => pathOf('n1/pki', name);
  const defaults = { enforce: 'restricted', 'enforce-version': 'latest' };
  const configuration = {
    apiVersion: 'pod-security.admission.config.k8s.io/v1',
    kind: 'PodSecurityConfiguration',
    defaults,
  };
  const admission = { apiVersion: 'apiserver.config.k8s.io/v1', kind: 'AdmissionConfiguration' };
  await kubernetes.startApiServer(
    `--etcd-cafile=${pki('ca.crt')}`,
    `--etcd-certfile=${pki('peer.crt')}`,
    `--etcd-keyfile=${pki('peer.key')}`,
    `--client-ca-file=${pki('ca.crt')}`,
    '--allow-privileged',
    `--admission-control-config-file=${write('admission.json', { ...admission, plugins: [{ name: 'PodSecurity', configuration }] })}`,
  );
}, 2 * caseMs);
afterAll(() => kubernetes[Symbol.asyncDispose]());

test(
  "the chart's pods are admitted where Pod Security restricts every namespace by default",
  async () => {
    await deploy({ main: { every: '1d' } });
    const text = await kubernetes.kubectl(
      ...inNamespace,
      'get',
      'daemonset',
      '-o',
      'jsonpath={.items[0].spec.template}',
    );
    const { metadata, spec } = JSON.parse(text) as Record<string, object>;
    const objects = nodes.flatMap((name) => [
      { apiVersion: 'v1', kind: 'Node', metadata: { name } },
      { apiVersion: 'v1', kind: 'Pod', metadata: { ...metadata, name }, spec: { ...spec, nodeName: name } },
    ]);
    await kubernetes.create('kubectl-etcd', ...objects);
  },
  caseMs,
);

test(
  'agents that start at once create one CA, and take a backup',
  async () => {
    await startFreshAgents(...nodes);
    await theOnlyCa();
    expect(done(await check()).stdout).toContain('Newest verified backup: prod-');
    expect(stored()).not.toEqual([]);
  },
  caseMs,
);

test(
  'commands refuse to change what is declared, and say where to change it',
  async () => {
    const definitions = () => {
      const { stores, schedules } = JSON.parse(read('n1/state/access/register.json')) as Record<string, unknown>;
      return { stores, schedules };
    };
    const before = definitions();
    expect(before).toMatchObject({ stores: [{ name: 'main' }], schedules: [{ name: 'main' }] });
    expect(expectCode(await plugin('schedule', 'set', 'main', '--every', '1h'), 5).stderr).toContain(
      'backups.schedules.main',
    );
    expect(expectCode(await plugin('schedule', 'remove', 'main'), 5).stderr).toContain('backups.schedules.main');
    const overwrite = ['store', 'add', 'main', `node://${pathOf('other')}`, '--overwrite', '--no-encryption'];
    expect(expectCode(await plugin(...overwrite), 5).stderr).toContain('backups.stores.main');
    expect(definitions()).toEqual(before);
  },
  caseMs,
);

test(
  'a value that only the agents can check is reported, and the schedule stays',
  async () => {
    await deploy({ main: { cron: '61 * * * *' } });
    const reason = /backups\.schedules\.main: .*61/;
    expect(expectCode(await check(), 1).stderr).toMatch(reason);
    await eventually(async () => expect(await kubernetes.kubectl(...inNamespace, 'get', 'events')).toMatch(reason));
    expect(expectCode(await plugin('schedule', 'status'), 3).stdout).toMatch(reason);
    expect(read('n1/state/access/register.json')).toContain('"cron": "0 0 * * *"');
  },
  caseMs,
);

test(
  'a rotated Secret reaches every agent',
  async () => {
    await deploy({ main: { every: '1d', notifySecret: 'webhook' } });
    const origin = `http://127.0.0.1:${await freePort()}`;
    for (const url of [`${origin}/first`, `${origin}/second`]) {
      const secret = { apiVersion: 'v1', kind: 'Secret', metadata: { name: 'webhook' }, stringData: { url } };
      await kubernetes.kubectl(...inNamespace, 'apply', '-f', write('secret.json', secret));
      await eventually(() => {
        for (const node of nodes) {
          expect(JSON.parse(read(node, 'state/access/register.json'))).toMatchObject({
            schedules: [{ notify: [url] }],
          });
        }
      });
    }
  },
  caseMs,
);

test(
  'new values wait for a pending Helm release, which is also detected in a snapshot',
  async () => {
    const secret = 'sh.helm.release.v1.other.v2';
    const record = (name: string, status: string) => ({
      apiVersion: 'v1',
      kind: 'Secret',
      metadata: { name, labels: { owner: 'helm', status } },
    });
    const overtaken = [
      record('sh.helm.release.v1.web.v9', 'pending-upgrade'),
      record('sh.helm.release.v1.web.v10', 'deployed'),
    ];
    await kubernetes.create('default', ...overtaken);
    await kubernetes.create('kubectl-etcd', record(secret, 'pending-upgrade'));
    await deploy({ main: { every: '12h' } });
    // As if the agent had been removed with an earlier DaemonSet.
    write('n1/state/backup/undeployed', {});
    await restartFirstAgent({});
    const request = backupApi.state.request();
    const state = () => askAgentOnSocket(pathOf('n1/agent.sock'), request, AbortSignal.timeout(10_000));
    await eventually(async () => expect((await state()).declaration?.whyUnread).toContain('Helm has not finished'));
    expect((await state()).schedules[0]?.held).toContain('has not read the values yet');
    expect(read('n1/state/access/register.json')).not.toContain('*/12');
    done(await plugin('snapshot', 'save', pathOf('pending.db')));
    const source = inMemory(readFileSync(pathOf('pending.db')));
    const { pendingReleases } = await examineSnapshot({
      source,
      title: 'pending.db',
      signal: AbortSignal.timeout(30_000),
    });
    expect(pendingReleases).toEqual([{ namespace: 'kubectl-etcd', name: 'other', secret, status: 'pending-upgrade' }]);
    await kubernetes.kubectl(...inNamespace, 'delete', 'secret', secret);
    await eventually(() => expect(read('n1/state/access/register.json')).toContain('*/12'));
    await eventually(async () => expect((await state()).schedules[0]?.held).toBeUndefined());
  },
  caseMs,
);

testAll(
  'the check names a port that is in use',
  async () => {
    await using taken = createServer((socket) => socket.destroy());
    const port = await freePort();
    await once(taken.listen(port, '127.0.0.1'), 'listening');
    await restartFirstAgent({ KUBECTL_ETCD_PORT: String(port), KUBECTL_ETCD_LISTEN: '127.0.0.1' });
    const message = /cannot listen on port \d+.*change port in the values/s;
    expect(expectCode(await check(), 1).stderr).toMatch(message);
    expect(read('n1/agent.log')).toMatch(message);
    await restartFirstAgent({});
  },
  caseMs,
);

testAll(
  'the check names a kubeconfig that the API server rejects',
  async () => {
    const kubeconfig = kubeconfigWith('certs/apiserver.crt', 'certs/apiserver');
    await restartFirstAgent({ KUBECTL_ETCD_KUBECONFIG: kubeconfig });
    expect(expectCode(await check(), 1).stderr).toContain(
      `401 Unauthorized for the client certificate in ${kubeconfig}`,
    );
    await restartFirstAgent({});
  },
  caseMs,
);

testAll(
  'a revoked login fails the check at once, and the advice names its Secret',
  async () => {
    const swift = await startSwift();
    const proxy = await startHttpProxy(swift.endpoint);
    try {
      await makeBucket(swift, 'etcd');
      const { accessKeyId, secretAccessKey } = swift.credentials;
      const stringData = { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey };
      await kubernetes.create('kubectl-etcd', {
        apiVersion: 'v1',
        kind: 'Secret',
        metadata: { name: 'login' },
        stringData,
      });
      await deploy(
        { main: { every: '1d' } },
        {
          stores: {
            main: { url: 's3://etcd/prod', endpoint: proxy.endpoint, region: swift.region, existingSecret: 'login' },
          },
        },
      );
      done(await check());
      proxy.fault = () => ({ answer: 403, code: 'InvalidAccessKeyId' });
      for (const { code, stdout, stderr } of [await check(), await plugin('schedule', 'status')]) {
        expect([code === 0, stdout + stderr]).toEqual([false, expect.stringContaining('update the Secret login')]);
        expect(stdout + stderr).not.toContain('store add');
      }
      proxy.fault = undefined;
      done(await check());
    } finally {
      await proxy.stop();
      await swift.stop();
    }
  },
  caseMs,
);

test(
  'removing the schedule deletes no backup',
  async () => {
    const before = stored();
    await deploy({});
    expect(expectCode(await check(), 1).stderr).toContain('no schedule takes backups');
    expect(stored()).toEqual(before);
  },
  caseMs,
);

test("an agent reads nothing from a server that the cluster's CA doesn't vouch for", async () => {
  const variables = { KUBECTL_ETCD_KUBECONFIG: kubeconfigWith('n1/pki/ca.crt') };
  const api = new AgentsNamespace({ node: 'n1', hostRoot: '/', variables });
  await expect(api.daemonSet(AbortSignal.timeout(10_000))).rejects.toMatchObject({
    why: expect.stringMatching(/certificate/),
  });
});

testAll(
  'new nodes wait for a silent node that may have the CA, even if they are the majority',
  async () => {
    const authority = await theOnlyCa();
    const down = { status: { conditions: [{ type: 'Ready', status: 'Unknown' }] } };
    await kubernetes.kubectl('patch', 'node', 'n1', '--subresource=status', '-p', JSON.stringify(down));
    kubernetes.cluster.member('n1').agent.kill('SIGSTOP');
    const waits = () => nodes.slice(1).map((node) => read(node, 'agent.log').split('listening on').at(-1));
    await startFreshAgents('n2', 'n3');
    await eventually(() => expect(waits()).toEqual(Array(2).fill(expect.stringContaining('n1 may have the CA'))));
    expect(nodes.filter(hasCa)).toEqual(['n1']);
    kubernetes.cluster.member('n1').agent.kill('SIGCONT');
    expect(await theOnlyCa()).toBe(authority);
  },
  caseMs,
);

testAll(
  'after all machines are replaced at once, backups go on, and the values can adopt the earlier ones',
  async () => {
    const [authority, before] = [await theOnlyCa(), stored()];
    const schedules = { main: { every: '1d', keepLast: 20 } };
    await deploy(schedules);
    await startFreshAgents(...nodes);
    expect(await theOnlyCa()).not.toBe(authority);
    await eventually(() => expect(stored().length).toBeGreaterThan(before.length));
    const accept = [...new Set(expectCode(await plugin('schedule', 'status'), 3).stdout.match(/ours-\w+/g))];
    expect(accept).toHaveLength(1);
    await deploy(schedules, { accept });
    expect(done(await check()).stdout).not.toContain('ours-');
    expect(stored()).toEqual(expect.arrayContaining(before));
  },
  caseMs,
);
