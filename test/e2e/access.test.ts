/** How the plugin gets into a healthy cluster: with few permissions, with skewed clocks, and with an access file. */
import { mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { createServer } from 'node:net';
import { stringify } from 'yaml';
import { X509Certificate } from 'node:crypto';
import type { NetworkAccessFile } from '../../plugin/connect/agent/access-file-format.ts';
import { expectCode, done } from '../support/local/expect-code.ts';
import { caseTimeoutMs, openStage, type Stage } from './stage.ts';
import { until } from '../lab/command.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { testAll } from '../support/local/tier.ts';
import { agentClock, fakeTimeLibrary } from './agent-clock.ts';

let stage: Stage;
beforeAll(async () => (stage = await openStage()), caseTimeoutMs);
afterAll(() => stage.close());

describe('access files', () => {
  const straight = (file: string) => stage.plugin(['status', '--access', file, '-v']);

  test('install writes an access file for this cluster with mode 0600, and status works with it', async () => {
    const good = JSON.parse(readFileSync(stage.accessFile, 'utf8')) as NetworkAccessFile;
    expect(statSync(stage.accessFile).mode & 0o777).toBe(0o600);
    const uid = await stage.kubectl('get', 'namespace', 'kube-system', '-o', 'jsonpath={.metadata.uid}');
    expect(good.cluster).toMatchObject({ name: 'demo', uid });
    expect(good.cluster.apiServers[0]?.url).toMatch(/^https:\/\/10\.99\.0\.11:6443$/);
    expect(good.nodes.map(({ name, port }) => [name, port])).toEqual([
      ['cp1', 2378],
      ['cp2', 2378],
      ['cp3', 2378],
    ]);
    expectCode(await straight(stage.accessFile), 0);
  });

  test('without an access file, commands use the API server, and access show suggests access save', async () => {
    const home = join(stage.work, 'empty');
    mkdirSync(home);
    const run = (...argv: string[]) => stage.plugin(argv, { environment: { HOME: home } });
    for (const noun of ['member', 'operation', 'kept']) expectCode(await run(noun, 'list'), 0);
    const show = await run('access', 'show');
    expectCode(show, 2);
    expect(show.stderr).toContain('kubectl etcd access save');
    expectCode(await run('defrag', 'cp2', '--yes', '--cluster-name', 'demo'), 0);
  });
});

const account = 'kubectl-etcd-e2e';

describe('permissions and kubeconfig', () => {
  let server: string;
  let ca: string;
  beforeAll(async () => {
    const config = JSON.parse(await stage.kubectl('config', 'view', '--raw', '-o', 'json')) as {
      clusters: { cluster: Record<string, string> }[];
    };
    server = config.clusters[0]?.cluster['server'] ?? '';
    ca = config.clusters[0]?.cluster['certificate-authority-data'] ?? '';
    await stage.kubectl('-n', 'default', 'create', 'serviceaccount', account);
  }, caseTimeoutMs);
  afterAll(async () => {
    await stage.kubectl('delete', 'clusterrolebinding', account, '--ignore-not-found');
    await stage.kubectl('-n', 'kubectl-etcd', 'delete', 'rolebinding', account, '--ignore-not-found');
    await stage.kubectl('-n', 'default', 'delete', 'serviceaccount', account);
  }, caseTimeoutMs);

  /** Writes a kubeconfig that has only a token, without the administrator's credentials. */
  function kubeconfigOf(token: string, at = server): string {
    const file = join(stage.work, `config-${token.length}`);
    const text = stringify({
      apiVersion: 'v1',
      kind: 'Config',
      clusters: [{ name: 'c', cluster: { server: at, 'certificate-authority-data': ca } }],
      users: [{ name: 'u', user: { token } }],
      contexts: [{ name: 'x', context: { cluster: 'c', user: 'u' } }],
      'current-context': 'x',
    });
    writeFileSync(file, text, { mode: 0o600 });
    return file;
  }
  /** Since 1.24, a service account gets a long-lived token only on request. */
  const accountToken = async () => {
    const file = join(stage.work, 'token.json');
    const metadata = { name: account, annotations: { 'kubernetes.io/service-account.name': account } };
    const secret = { apiVersion: 'v1', kind: 'Secret', metadata, type: 'kubernetes.io/service-account-token' };
    writeFileSync(file, JSON.stringify(secret));
    await stage.kubectl('-n', 'default', 'apply', '-f', file);
    let encoded = '';
    const isThere = async () => {
      encoded = await stage.kubectl('-n', 'default', 'get', 'secret', account, '-o=jsonpath={.data.token}');
      return encoded === '' ? 'it is empty' : true;
    };
    // The controller manager creates the token, and needs a moment after losing its lease.
    await until(`the token of the service account ${account}`, isThere, { timeoutMs: 30_000 });
    return Buffer.from(encoded, 'base64').toString();
  };

  test('each command names the missing verb and resource', async () => {
    const flags = ['--kubeconfig', kubeconfigOf(await accountToken())];
    for (const argv of [['status'], ['snapshot', 'save', 'x.db'], ['logs', 'cp1'], ['install'], ['uninstall']]) {
      const ran = await stage.plugin([...argv, ...flags]);
      expect(expectCode(ran, 1).stdout).toBe('');
      expect(ran.stderr).toMatch(/error: you may not /);
      expect(ran.stderr).toMatch(/cannot (get|list|delete|patch) resource "\w+"/);
      expect(ran.stderr).toMatch(/next [^]*--clusterrole=kubectl-etcd-operator/);
    }
  }, 60_000);

  test(
    'the roles in manifests/rbac.yaml allow status, save, logs and version; a missing exec permission is reported',
    async () => {
      const token = await accountToken();
      const flags = ['--kubeconfig', kubeconfigOf(token)];
      const subject = `--serviceaccount=default:${account}`;
      await stage.kubectl('create', 'clusterrolebinding', account, '--clusterrole=kubectl-etcd-operator', subject);
      await stage.kubectl('-n', 'kubectl-etcd', 'create', 'role', account, '--verb=list', '--resource=pods');
      await stage.kubectl('-n', 'kubectl-etcd', 'create', 'rolebinding', account, `--role=${account}`, subject);
      const noExec = await stage.plugin(['snapshot', 'save', 'x.db', '--node', 'cp2', ...flags]);
      expectCode(noExec, 1);
      expect(noExec.stderr).toMatch(/error: you may not exec into the agent.*pods\/exec.*\n {2}node {2}cp2\n/);
      await stage.kubectl('-n', 'kubectl-etcd', 'delete', 'rolebinding', account);
      await stage.kubectl('-n', 'kubectl-etcd', 'delete', 'role', account);
      await stage.kubectl(
        '-n',
        'kubectl-etcd',
        'create',
        'rolebinding',
        account,
        '--role=kubectl-etcd-operator',
        subject,
      );
      for (const argv of [['status'], ['snapshot', 'save', 'y.db'], ['logs', 'cp3', '--tail', '1'], ['version']]) {
        const ran = await stage.plugin([...argv, ...flags]);
        expectCode(ran, 0);
        expect(ran.stdout + ran.stderr).not.toContain(token);
      }
    },
    caseTimeoutMs,
  );

  test('reports a rejected token (401) without printing it', async () => {
    const ran = await stage.plugin(['status', '--kubeconfig', kubeconfigOf('not-a-token')]);
    expect(ran).toMatchObject({ code: 1, stdout: '' });
    expect(ran.stderr).toMatch(/does not accept your credentials[^]*next /);
    expect(ran.stderr).not.toContain('not-a-token');
  });

  test('reports an API server that refuses the connection or never responds', async () => {
    const refused = await stage.plugin(['status', '--server', 'https://127.0.0.1:42399']);
    expect(refused).toMatchObject({ code: 1, stdout: '' });
    expect(refused.stderr).toMatch(/API server https:\/\/127\.0\.0\.1:42399 does not answer[^]*ECONNREFUSED/);
    const mute = createServer(() => undefined);
    const url = `https://127.0.0.1:${await listenLocally(mute)}`;
    const silent = await stage.plugin(['status', '--server', url]);
    mute.close();
    expect(silent).toMatchObject({ code: 1, stdout: '' });
    expect(silent.stderr).toMatch(/does not answer[^]*10 s/);
    expectInTime(silent.tookMs, 10_000);
  }, 30_000);
});

const directions = ['ahead', 'behind'] as const;
const hourSeconds = 3600;

describe('clock skew', () => {
  let library: string;
  /**
   * Offsets for libfaketime. The clock can't be behind by more than the cluster's age, or Kubernetes' certificates
   * wouldn't be valid yet.
   */
  let offsets: Record<(typeof directions)[number], string>;
  beforeAll(async () => {
    library = await fakeTimeLibrary();
    const authority = new X509Certificate(await stage.shell('cp1', 'cat /etc/kubernetes/pki/ca.crt'));
    const oldSeconds = Math.floor((Date.now() - authority.validFromDate.getTime()) / 1000);
    offsets = { ahead: `+${hourSeconds}`, behind: `-${Math.min(hourSeconds, oldSeconds - 60)}` };
  }, caseTimeoutMs);

  const straight = (argv: readonly string[], environment: Record<string, string> = {}, accessFile = stage.accessFile) =>
    stage.plugin([...argv, '--access', accessFile], { environment });
  const withClock = (direction: keyof typeof offsets) => ({ LD_PRELOAD: library, FAKETIME: offsets[direction] });

  testAll.each(directions)(
    "with the laptop's clock an hour %s, both connection methods work and a new access file is valid",
    async (direction) => {
      done(await stage.plugin(['status'], { environment: withClock(direction) }));
      done(await straight(['status'], withClock(direction)));
      const file = join(stage.work, `issued-${direction}.json`);
      const issued = await straight(['access', 'save', file, '--name', `laptop-${direction}`], withClock(direction));
      done(issued);
      done(await straight(['status'], {}, file));
      done(await straight(['snapshot', 'save', `save-${direction}.db`], withClock(direction)));
    },
    caseTimeoutMs,
  );

  testAll.each(directions)(
    "with a node's clock an hour %s, its agent still talks to the plugin and the other agents",
    async (direction) => {
      await using _ = await agentClock(stage, 'cp2', offsets[direction]);
      expect(done(await stage.status(['--access', stage.accessFile])).document.quorum?.healthy).toBe(3);
      done(await straight(['snapshot', 'save', `node-${direction}.db`, '--node', 'cp2']));
      for (const node of ['cp1', 'cp2']) done(await stage.there(node, ['status']));
      const file = join(stage.work, `node-${direction}.json`);
      done(await straight(['access', 'save', file, '--name', `node-${direction}`]));
      done(await straight(['status'], {}, file));
    },
    caseTimeoutMs,
  );
});
