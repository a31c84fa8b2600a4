/**
 * Adds a member in local mode on a node with no etcd configuration, certificates or CA, killing the plugin or agent at
 * every step. Uses real etcd over TLS and real SIGKILLs.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { X509Certificate } from 'node:crypto';
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { Ran } from '../../support/local/run-plugin.ts';
import { consent, Scene } from './scene.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { describeEach, testAll, testEach } from '../../support/local/tier.ts';

/** The phases of `member add` on a bare node. */
const phases = ['authority', 'certificates', 'stop', 'set-aside', 'set-up', 'add', 'start-etcd', 'catch-up', 'promote'];
const canGoBack = ['authority', 'certificates', 'set-up', 'add', 'start-etcd'];
/** The phases in which to test resuming. An operation can be resumed only after it has stopped something. */
const resumable = phases.filter((phase) => !['authority', 'certificates'].includes(phase));

describeEach(['3.5', '3.4'], ['3.5'])('member add, etcd %s', (version) => {
  let scene: Scene;

  beforeAll(async () => {
    scene = await Scene.open({ version, etcdTls: true });
  }, 120_000);
  afterAll(() => scene.close());

  const folder = (name: string) => scene.folder(name);
  const add = () => ['member', 'add', 'n3', ...(scene.urls.get('n3') ?? []), ...consent];

  /** Makes n3 look like a machine that was reinstalled after `member remove` and has only an agent. */
  async function leftBare(): Promise<void> {
    if (scene.etcdctl('n1', 'member', 'list').includes('n3')) {
      expectCode(await scene.plugin('member', 'remove', 'n3', ...consent), 0);
    }
    for (const name of ['etcd.json', 'pki', 'data']) rmSync(join(folder('n3'), name), { recursive: true, force: true });
  }

  /** Expects three voting members, writes replicated to n3, and no open operation. */
  async function expectThere(ran: Ran): Promise<void> {
    expectCode(ran, 0);
    const key = `/key/${Math.random()}`;
    scene.etcdctl('n1', 'put', key, 'value');
    expect(scene.etcdctl('n3', 'get', key)).toContain('value');
    expect(await scene.members()).toEqual(['n1', 'n2', 'n3']);
    expect(await scene.openOperations()).toEqual([]);
    for (const name of ['n1', 'n2', 'n3']) {
      const listed = scene
        .flagOf(name, 'initial-cluster')
        ?.replaceAll(/=[^,]+/g, '')
        .split(',');
      expect(listed?.sort()).toEqual(['n1', 'n2', 'n3']);
      expect(scene.flagOf(name, 'initial-cluster-state')).toBe('existing');
    }
  }

  test('adds a member that was removed earlier', async () => {
    expectCode(await scene.plugin('member', 'remove', 'n3', ...consent), 0);
    const shown = await scene.plugin('member', 'add', 'n3', '--dry-run');
    expect(shown.stdout).toMatch(/^Add a member on n3 to local\n {2}no member is listed for it\n/);
    expect(shown.stdout).not.toContain('PRIVATE KEY');
    await expectThere(await scene.plugin('member', 'add', 'n3', ...consent));
    const again = await scene.plugin('member', 'add', 'n3', ...consent);
    expect(again).toMatchObject({ code: 5 });
    expect(again.stderr).toContain('kubectl etcd member rejoin n3');
  }, 120_000);

  test("copies the CA to a bare node and issues certificates like kubeadm's", async () => {
    await leftBare();
    const shown = await scene.plugin(...add().slice(0, -consent.length), '--dry-run');
    expect(shown.stdout).toMatch(/The PRIVATE KEY of etcd's CA is copied from n[12] to n3/);
    expect(existsSync(join(folder('n3'), 'pki'))).toBe(false);
    await expectThere(await scene.plugin(...add()));
    const pki = (file: string) => join(folder('n3'), 'pki', file);
    expect(statSync(pki('ca.key')).mode & 0o777).toBe(0o600);
    expect(readFileSync(pki('ca.key'), 'utf8')).toBe(readFileSync(join(folder('n1'), 'pki/ca.key'), 'utf8'));
    const serverCertificate = new X509Certificate(readFileSync(pki('server.crt')));
    expect(serverCertificate.subject).toBe('CN=n3');
    expect(serverCertificate.subjectAltName).toBe(
      'DNS:n3, DNS:localhost, IP Address:127.0.0.1, IP Address:0:0:0:0:0:0:0:1',
    );
    expect(
      readdirSync(join(folder('n3'), 'pki'))
        .filter((name) => !name.startsWith('.'))
        .sort(),
    ).toEqual(['ca', 'healthcheck-client', 'peer', 'server'].flatMap((name) => [`${name}.crt`, `${name}.key`]));
    expectNoKeyTold();
  }, 120_000);

  /** Expects that the CA key appears in no operation file, agent log or etcd log. */
  function expectNoKeyTold(): void {
    const secret = readFileSync(join(folder('n1'), 'pki/ca.key'), 'utf8').split('\n')[1] ?? '';
    expect(secret.length).toBeGreaterThan(40);
    for (const name of ['n1', 'n2', 'n3']) {
      const files = readdirSync(join(folder(name), 'state/operations'), { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile())
        .map((entry) => join(entry.parentPath, entry.name));
      for (const file of [...files, join(folder(name), 'agent.log'), join(folder(name), 'etcd.log')]) {
        expect(readFileSync(file, 'latin1')).not.toContain(secret);
      }
    }
  }

  test('rejoins a listed member that has lost its configuration and certificates', async () => {
    await scene.cluster.killEtcd('n3');
    for (const name of ['etcd.json', 'pki', 'data']) rmSync(join(folder('n3'), name), { recursive: true, force: true });
    await expectThere(await scene.plugin('member', 'rejoin', 'n3', ...consent));
  }, 120_000);

  // On etcd 3.4, rejoin.test.ts repeats the same changes of membership. Only an addition can be rolled back.
  testEach(version === '3.5' ? resumable : [], ['start-etcd'])(
    'resumes after the plugin is killed during the %s phase',
    async (phase) => {
      await leftBare();
      const id = await scene.killPluginAt(phase, add());
      await expectThere(await scene.plugin('operation', 'resume', id));
    },
    180_000,
  );

  testEach(version === '3.5' ? canGoBack : ['start-etcd'], ['start-etcd'])(
    'rolls back without leftovers after the plugin is killed during the %s phase',
    async (phase) => {
      await leftBare();
      const before = scene.etcdctl('n1', 'member', 'list');
      const id = await scene.killPluginAt(phase, add());
      expectCode(await scene.plugin('operation', 'rollback', id, ...consent), 0);
      expect(scene.etcdctl('n1', 'member', 'list')).toBe(before);
      expect(readdirSync(folder('n3')).filter((name) => !/^(agent|state|etcd\.log|data)/.test(name))).toEqual([]);
      await expectThere(await scene.plugin(...add()));
    },
    180_000,
  );

  testEach(version === '3.5' ? phases : [], [])(
    'continues after the agent is killed and restarted during the %s phase',
    async (phase) => {
      await leftBare();
      await expectThere(await scene.killAgentAt(phase, add()));
    },
    180_000,
  );

  testAll(
    'refuses a node that has a different CA, and changes nothing',
    async () => {
      await leftBare();
      execFileSync(
        'openssl',
        [
          'req',
          '-x509',
          '-newkey',
          'rsa:2048',
          '-nodes',
          '-subj',
          '/CN=other',
          '-days',
          '1',
          '-keyout',
          join(folder('n3'), 'foreign.key'),
          '-out',
          join(folder('n3'), 'foreign.crt'),
        ],
        { stdio: 'ignore' },
      );
      execFileSync('mkdir', [join(folder('n3'), 'pki')]);
      execFileSync('mv', [join(folder('n3'), 'foreign.crt'), join(folder('n3'), 'pki/ca.crt')]);
      execFileSync('mv', [join(folder('n3'), 'foreign.key'), join(folder('n3'), 'pki/ca.key')]);
      const traces = () => [
        scene.membersOn('n1'),
        readdirSync(join(folder('n3'), 'pki')),
        readFileSync(join(folder('n3'), 'pki/ca.key'), 'utf8'),
      ];
      const before = traces();
      const ran = await scene.plugin(...add());
      expect(ran).toMatchObject({ code: 5 });
      expect(traces()).toEqual(before);
      expect(ran.stderr).toContain("is not signed by the CA that this cluster's members trust");
      rmSync(join(folder('n3'), 'pki'), { recursive: true });
      await expectThere(await scene.plugin(...add()));
    },
    120_000,
  );
});
