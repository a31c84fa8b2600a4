/**
 * Tests what `snapshot diff` says a restore would change, with real agents and each etcd version in Debian. The cases
 * build on each other.
 */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, renameSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { join, resolve } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { openLiveKeyStream } from '../../core/cluster/etcd/live-keys.ts';
import type { Routes } from '../../core/api/server/route.ts';
import { agentRoutes } from '../../agent/inspect/agent-routes.ts';
import { createAgentServer } from '../../agent/http/server.ts';
import type { LocalEtcdAccessor } from '../../agent/setups/local-etcd.ts';
import type { DataLossDocument, LiveComparison } from '../../core/data/compare/compare-snapshot.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { compareSnapshotWithLiveEtcd } from '../../plugin/compare/data-loss.ts';
import { RemoteSession, type AgentSession } from '../../plugin/connect/agent/agent-session.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { etcdVersions } from '../lab/where.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import { startLocalCluster, type LocalCluster, type LocalMember } from '../support/local/local-cluster.ts';
import { onlyWaits } from '../support/local/only-waits.ts';
import { handlerOf, stubRoute } from '../support/local/raw-endpoints.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { describeEach } from '../support/local/tier.ts';

const several = (count: number, path_: string) =>
  Array.from({ length: count }, (_, at) => `/registry/${path_}${String(at).padStart(4, '0')}`);
const signal = new AbortController().signal;

/** Writes through etcd's HTTP gateway, 100 keys per transaction. */
async function put(clientUrl: string, keys: readonly string[], value = 'v'): Promise<void> {
  const base64 = (text: string) => Buffer.from(text).toString('base64');
  for (let at = 0; at < keys.length; at += 100) {
    const success = keys.slice(at, at + 100).map((key) => ({ requestPut: { key: base64(key), value: base64(value) } }));
    const reply = await fetch(`${clientUrl}/v3/kv/txn`, { method: 'POST', body: JSON.stringify({ success }) });
    if (!reply.ok) throw new Error(await reply.text());
  }
}

describeEach(etcdVersions, ['3.5'])('etcd %s', (version) => {
  const work = temporaryFolder();
  let etcdDirectory: string;
  beforeAll(async () => {
    etcdDirectory = await directoryOfEtcd(version);
  });

  const tool = (name: string, ...argv: string[]) =>
    execFileSync(join(etcdDirectory, name), argv, {
      encoding: 'utf8',
      env: { ...process.env, ETCDCTL_API: '3' },
      stdio: ['ignore', 'pipe', 'ignore'],
      timeout: 20_000,
    });
  const etcdctl = ({ clientUrl }: LocalMember, ...argv: string[]) => tool('etcdctl', '--endpoints', clientUrl, ...argv);

  describe('three members', () => {
    let cluster: LocalCluster;
    let member: LocalMember;
    const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
    const diff = async (...argv: string[]) => {
      const ran = await plugin('snapshot', 'diff', 's.db', '-o', 'json', ...argv);
      return { ...ran, document: JSON.parse(ran.stdout) as DataLossDocument };
    };

    /** Several pages of keys that stay, and a namespace that will be deleted. */
    const kept = [
      ...several(3_000, 'configmaps/default/c'),
      ...several(1_200, 'minions/w'),
      ...['default', 'legacy', 'shop'].map((name) => `/registry/namespaces/${name}`),
      '/registry/secrets/shop/tls',
      'compact_rev_key',
    ];
    const legacy = [...several(60, 'pods/legacy/p'), '/registry/secrets/legacy/s'];

    beforeAll(async () => {
      cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory });
      member = cluster.member('n1');
      await put(member.clientUrl, [...kept, ...legacy]);
      expectCode(await plugin('snapshot', 'save', 's.db'), 0);
    }, 60_000);
    afterAll(async () => cluster.stop());

    test('reports no differences when nothing has changed', async () => {
      const ran = await plugin('snapshot', 'diff', 's.db');
      expect(ran).toMatchObject({ code: 0, stderr: onlyWaits });
      expect(ran.stdout).toBe(
        [
          'Lost, compared with now:   nothing',
          'Brought back:              nothing',
          'Set back:                  nothing',
          '',
        ].join('\n'),
      );
      expect((await diff()).document).toMatchObject({
        snapshot: { keys: kept.length + legacy.length },
        live: { keys: kept.length + legacy.length },
      });
    });

    test('get, ls and usage read the running etcd, also at an older revision', async () => {
      const put = (value: string) =>
        (JSON.parse(etcdctl(member, 'put', '/changing', value, '-w', 'json')) as { header: { revision: number } })
          .header;
      const { revision } = put('one');
      put('two');
      const outputs = await Promise.all(
        [
          ['ls'],
          ['snapshot', 'ls', 's.db'],
          ['ls', 'secrets', '-o', 'name'],
          ['ls', '/registry/', '-o', 'json'],
          ['get', '/changing', '-o', 'raw', '--revision', String(revision)],
          ['get', '/changing', '-o', 'json'],
          ['usage', '-o', 'json'],
        ].map(async (words) => (await plugin(...words)).stdout),
      );
      etcdctl(member, 'del', '/changing');
      const [live, saved, secrets, keys = '', older, newer = '', usage = ''] = outputs;
      expect(live).toBe(saved);
      expect([secrets, older]).toEqual(['secrets/s\nsecrets/tls\n', 'one']);
      expect(keys.trim().split('\n')).toHaveLength(kept.length - 1 + legacy.length);
      expect(JSON.parse(newer)).toMatchObject({ key: '/changing', version: 2, value: 'two' });
      expect((JSON.parse(usage) as { objects: object[] }).objects).toContainEqual(
        expect.objectContaining({ name: '/changing', oldRevisions: 1 }),
      );
    }, 60_000);

    test('put prints an undo command, and del saves the old value', async () => {
      const yes = ['--yes', '--cluster-name', 'local'];
      const { stdout } = await plugin('put', '/by-hand', 'one', ...yes);
      expect(stdout).toMatch(/^Wrote \/by-hand at revision \d+\. To undo it: kubectl etcd del \/by-hand\n$/);
      const deleted = await plugin('del', '/by-hand', ...yes);
      const [, file = ''] = /--file (\S+)\n$/.exec(deleted.stdout) ?? [];
      expect(readFileSync(resolve(work, file), 'utf8')).toBe('one');
      expect(await plugin('del', 'secret', 'tls', '-n', 'shop')).toMatchObject({ code: 5, stdout: '' });
      expect(etcdctl(member, 'get', '/by-hand')).toBe('');
    }, 60_000);

    test('groups added, deleted and changed keys by resource and namespace', async () => {
      etcdctl(member, 'del', '--prefix', '/registry/pods/legacy/');
      etcdctl(member, 'del', '/registry/secrets/legacy/s');
      etcdctl(member, 'del', '/registry/namespaces/legacy');
      etcdctl(member, 'put', '/registry/secrets/shop/tls', 'renewed');
      await put(member.clientUrl, [
        '/registry/deployments/shop/cart',
        ...several(3, 'configmaps/shop/c'),
        ...several(13, 'pods/shop/p'),
        '/registry/pods/default/p',
        ...several(412, 'events/shop/e'),
      ]);
      const { code, document } = await diff();
      expect(code).toBe(0);
      expect(document).toMatchObject({
        lost: { keys: 1 + 3 + 14 + 412, others: { keys: 0 }, namespaces: [] },
        broughtBack: { keys: 62, namespaces: ['legacy'] },
        setBack: { keys: 1, groups: [{ resource: 'secrets', namespace: 'shop', keys: 1, examples: ['tls'] }] },
      });
      expect(document.live?.unconfirmed).toBeUndefined();
      const lines = (await plugin('snapshot', 'diff', 's.db')).stdout.split('\n');
      expect(lines.slice(0, 7)).toEqual([
        'Lost, compared with now:   1 deployment (shop/cart), 3 configmaps (shop), 14 pods, 412 events',
        'Brought back:              namespace legacy with 61 objects',
        'Set back:                  1 secret (shop/tls)',
        '',
        'CHANGE         RESOURCE      NAMESPACE   OBJECTS   NAMES',
        'lost           deployments   shop        1         cart',
        'lost           configmaps    shop        3         c0000, c0001, c0002',
      ]);
    });

    test('filters by kind and namespace, and lists every object with -o wide', async () => {
      expect((await diff('--kind', 'deploy,cm', '-n', 'shop')).document).toMatchObject({
        lost: { keys: 4 },
        broughtBack: { keys: 0 },
        setBack: { keys: 0 },
      });
      const { stdout, stderr } = expectCode(await plugin('snapshot', 'diff', 's.db', '-o', 'wide'), 0);
      expect(stdout.trimEnd().split('\n')).toHaveLength(1 + 18 + 62 + 1);
      expect(stdout).toMatch(/^set back +secrets +shop +tls +value: changed \(\d+ -> \d+ bytes\)$/m);
      expect(stderr).toContain('Not shown: 412 changes to events and leases');
      expect(await plugin('snapshot', 'diff', 's.db', '-n', 'shpo')).toMatchObject({ code: 1, stdout: '' });
    });

    test('two snapshots differ as the first differs from the running etcd', async () => {
      expectCode(await plugin('snapshot', 'save', 'later.db'), 0);
      const { lost, broughtBack, setBack } = (await diff()).document as LiveComparison;
      expect((await diff('later.db')).document).toMatchObject({
        created: lost,
        deleted: broughtBack,
        changed: setBack,
      });
    });

    test('gives the right exit codes for a missing file and an unknown node', async () => {
      expect(await plugin('snapshot', 'diff', 'none.db')).toMatchObject({ code: 1, stdout: '' });
      expect(await plugin('snapshot', 'diff', 's.db', '--node', 'n9')).toMatchObject({ code: 2, stdout: '' });
      const other = await plugin('snapshot', 'diff', 's.db', '--etcd-prefix', '/other');
      expect(other.stdout.split('\n')[0]).toBe('Lost, compared with now:   430 keys outside Kubernetes');
    });

    test('works with a warning when quorum is lost, and fails clearly when etcd is dead', async () => {
      await Promise.all(['n2', 'n3'].map((name) => cluster.killEtcd(name)));
      const { code, document, stderr } = await diff('--node', 'n1');
      expect(code).toBe(3);
      expect(document).toMatchObject({ lost: { keys: 430 }, broughtBack: { keys: 62 }, setBack: { keys: 1 } });
      expect(document.live?.unconfirmed).toBeDefined();
      expect(stderr).toContain('n1 could not confirm that it has every acknowledged write');
      await cluster.killEtcd('n1');
      const dead = await plugin('snapshot', 'diff', 's.db', '--node', 'n1');
      expect(dead).toMatchObject({ code: 1, stdout: '' });
      expect(dead.stderr).toMatch(/etcd does not answer[\s\S]*n1[\s\S]*ECONNREFUSED/);
    }, 30_000);
  });

  describe('one member', () => {
    let cluster: LocalCluster;
    let member: LocalMember;
    const keys = several(2_500, 'configmaps/default/c');
    const file = (name: string) => join(work, name);
    const save = async (name: string) => {
      const argv = ['snapshot', 'save', file(name)];
      expectCode(await runPlugin(argv, { environment: cluster.environment }), 0);
    };

    beforeAll(async () => {
      cluster = await startLocalCluster({ directory: join(work, 'one'), etcdDirectory, members: 1 });
      member = cluster.member('n1');
      await put(member.clientUrl, keys);
      await save('first.db');
    }, 60_000);
    afterAll(async () => cluster.stop());

    /** Connects the agent's routes to the plugin's session in this process. etcd is real. */
    async function withRoutes<Found>(
      change: (routes: Routes) => Routes,
      ask: (session: AgentSession) => Promise<Found>,
    ) {
      const etcd = {
        endpoint: () => Promise.resolve({ url: member.clientUrl, credentials: {} }),
      } as unknown as LocalEtcdAccessor;
      const listener = createServer();
      const near = connect(await listenLocally(listener), '127.0.0.1');
      const [far] = (await once(listener, 'connection')) as [Socket];
      listener.close();
      createAgentServer(change(agentRoutes(etcd, 'n1')), 'n1').emit('connection', far);
      using session = new RemoteSession(near, 'n1');
      return await ask(session);
    }

    /** Writes and compacts right after the first page of keys has been listed, up to `times` times. */
    function compactedMeanwhile(times: number) {
      let left = times;
      return (routes: Routes): Routes => [
        ...routes.filter(({ endpoint }) => endpoint !== agentApi.keys),
        stubRoute(agentApi.keys, async (request) => {
          const reply = await handlerOf(routes, agentApi.keys)(request);
          if (left-- > 0) {
            const said = JSON.parse(etcdctl(member, 'put', '/registry/configmaps/default/new', 'v', '-w', 'json')) as {
              header: { revision: number };
            };
            etcdctl(member, 'compact', String(said.header.revision));
          }
          return reply;
        }),
      ];
    }

    test('restarts the listing after a compaction, with at most three attempts', async () => {
      const compare = (times: number) =>
        withRoutes(compactedMeanwhile(times), (session) =>
          compareSnapshotWithLiveEtcd({ session, snapshotFile: file('first.db'), signal }),
        );
      expect(await compare(2)).toMatchObject({ live: { keys: 2_501 }, lost: { keys: 1 } });
      expect(await compare(3)).toMatchObject({ live: null, unreadable: { reason: 'keys-compacted', node: 'n1' } });
    });

    test("reports that the agent can't list keys, instead of failing", async () => {
      const withoutKeys = (routes: Routes): Routes => routes.filter(({ endpoint }) => endpoint !== agentApi.keys);
      const document = await withRoutes(withoutKeys, (session) =>
        compareSnapshotWithLiveEtcd({ session, snapshotFile: file('first.db'), signal }),
      );
      expect(document).toMatchObject({ live: null, unreadable: { reason: 'unknown-request' } });
    });

    test('stops when cancelled, and fails for a file that is not a snapshot', async () => {
      const gone = new AbortController();
      const comparing = withRoutes(
        (routes) => routes,
        (session) =>
          compareSnapshotWithLiveEtcd({
            session,
            snapshotFile: file('first.db'),
            signal: gone.signal,
            onLive: () => gone.abort(new Error('Ctrl-C')),
          }),
      );
      await expect(comparing).rejects.toThrow('Ctrl-C');
      const none = withRoutes(
        (routes) => routes,
        (session) => compareSnapshotWithLiveEtcd({ session, snapshotFile: import.meta.filename, signal }),
      );
      await expect(none).rejects.toMatchObject({ reason: 'not-a-database' });
    });

    test('finds changed keys after a restore with a revision bump, and reports them as unknown after a restore without a bump', async () => {
      const compare = (name: string) =>
        withRoutes(
          (routes) => routes,
          (session) => compareSnapshotWithLiveEtcd({ session, snapshotFile: file(name), signal }),
        );
      await put(member.clientUrl, keys.slice(0, 100), 'second');
      etcdctl(member, 'del', keys[200] ?? '');
      await save('second.db');
      const canBump = version !== '3.4' && tool('etcdutl', 'snapshot', 'restore', '--help').includes('--bump-revision');
      expect(canBump).toBe(version !== '3.4');
      if (canBump) {
        await restore('--bump-revision', '1000000', '--mark-compacted');
        await put(member.clientUrl, keys.slice(50, 60), 'third');
        expect(await compare('second.db')).toMatchObject({
          lost: { keys: 1, groups: [{ examples: ['c0200'] }] },
          setBack: { keys: 100 },
        });
        // The restore leaves an empty key, which appears in snapshots but never in etcd's listings.
        await save('bumped.db');
        expect(await compare('bumped.db')).toMatchObject({
          lost: { keys: 0 },
          broughtBack: { keys: 0 },
          setBack: { keys: 0 },
        });
      }
      await restore();
      await put(member.clientUrl, keys.slice(300, 600), 'third');
      expect(await compare('first.db')).toMatchObject({ lost: { keys: 0 }, setBack: { keys: 300 } });
      const behind = { lost: { keys: 1 }, setBack: null, setBackUnknown: expect.stringMatching(/is ahead of etcd/) };
      expect(await compare('second.db')).toMatchObject(behind);
      for (let round = 0; round < 10; round += 1) await put(member.clientUrl, keys.slice(0, 1), 'third');
      const anew = { lost: { keys: 1 }, setBack: null, setBackUnknown: expect.stringMatching(/different writes/) };
      expect(await compare('second.db')).toMatchObject(anew);
    }, 60_000);

    /** Restores the first snapshot by hand, as a runbook would. */
    async function restore(...flags: string[]): Promise<void> {
      await cluster.killEtcd('n1');
      const { command } = JSON.parse(readFileSync(join(member.directory, 'etcd.json'), 'utf8')) as {
        command: string[];
      };
      const same = command.filter((flag) => /^--(name|initial-cluster|initial-advertise-peer-urls)=/.test(flag));
      const data = join(member.directory, 'data');
      renameSync(data, `${data}-${Date.now()}`);
      const program = version === '3.4' ? 'etcdctl' : 'etcdutl';
      tool(program, 'snapshot', 'restore', file('first.db'), '--data-dir', data, ...same, ...flags);
      await cluster.restartEtcd('n1');
    }

    test("passes on etcd's error when authentication is enabled", async () => {
      etcdctl(member, 'user', 'add', 'root:x');
      etcdctl(member, 'user', 'grant-role', 'root', 'root');
      etcdctl(member, 'auth', 'enable');
      const opening = openLiveKeyStream({ url: member.clientUrl, credentials: {} }, { node: 'n1', signal });
      await expect(opening).rejects.toMatchObject({
        reason: 'keys-refused',
        node: 'n1',
        why: expect.stringContaining('user name'),
      });
    });
  });
});
