/** Saves snapshots from a healthy cluster, and then with a fault in the middle of each save. */
import { beforeAll, describe, expect, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import type { ChildProcess } from 'node:child_process';
import { setTimeout as sleep } from 'node:timers/promises';
import { run } from '../lab/command.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { caseTimeoutMs, clusterName, roles, type Stage, agentPod } from './stage.ts';
import { expectCode, done } from '../support/local/expect-code.ts';
import { etcdctlOnNode } from '../lab/health.ts';
import { unplugged } from './injuries.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { useStageToSpoil } from './own-lab.ts';

let stage: Stage;
useStageToSpoil({}, (ready) => (stage = ready));

describe('snapshot save', () => {
  const save = async (...argv: string[]) => {
    const ran = await stage.plugin(['snapshot', 'save', ...argv, '-o', 'json']);
    if (ran.code !== 0) throw new Error(`save failed: ${ran.stderr}`);
    return JSON.parse(ran.stdout) as SnapshotManifest & { file: string };
  };

  test(
    "saves the latest write from a follower, with mode 0600 and a manifest that matches etcd's own tools",
    async () => {
      const { leader } = await roles(stage);
      const word = `written-${Date.now()}`;
      await stage.kubectl('create', 'configmap', word);
      const { file, ...told } = await save('first.db');
      await stage.kubectl('delete', 'configmap', word);
      const path = join(stage.work, file);
      const manifest = JSON.parse(readFileSync(`${path}.json`, 'utf8')) as SnapshotManifest;
      expect(manifest).toEqual(told);
      const bytes = readFileSync(path);
      expect(manifest).toMatchObject({
        sha256: createHash('sha256').update(bytes).digest('hex'),
        sizeBytes: bytes.length,
        etcdVersion: stage.lab.etcdVersion,
      });
      expect(manifest.node).not.toBe(leader);
      for (const written of [path, `${path}.json`]) expect(statSync(written).mode & 0o777).toBe(0o600);
      expect(bytes.length % 512).toBe(32);
      expect(bytes.includes(`/registry/configmaps/default/${word}`)).toBe(true);

      const status = await run([...snapshotTool(), 'status', path, '-w', 'json']);
      expect(manifest.revision).toBe((JSON.parse(status) as { revision: number }).revision);
      const uid = await stage.kubectl('get', 'namespace', 'kube-system', '-o', 'jsonpath={.metadata.uid}');
      expect(manifest.cluster).toMatchObject({ name: clusterName, uid });
      // ID, status, name, peer URLs, client URLs, learner: separated by commas.
      const { stdout: listed } = await stage.lab.etcdctl('cp1', ['member', 'list']);
      const members = manifest.members.map(({ id, name, peerUrls, clientUrls }) =>
        [id, 'started', name, peerUrls.join(','), clientUrls.join(','), 'false'].join(', '),
      );
      expect(members.sort()).toEqual(listed.trim().split('\n').sort());
      expect(manifest.memberId).toBe(manifest.members.find(({ name }) => name === manifest.node)?.id);
      expect(Math.abs(Date.now() - Date.parse(manifest.time))).toBeLessThan(60_000);
    },
    caseTimeoutMs,
  );

  test(
    'saves from the named node under a default name, and --overwrite replaces the file and its manifest together',
    async () => {
      const { node, file } = await save('kept/', '--node', 'cp1');
      expect(node).toBe('cp1');
      expect(file).toMatch(/^kept\/demo-\d{8}T\d{6}Z\.db$/);
      for (const other of ['cp2', 'cp3']) {
        expect(await save(file, '--overwrite', '--node', other)).toMatchObject({ node: other });
        expect(done(await stage.plugin(['snapshot', 'verify', file])).stdout).toContain('its manifest matches');
      }
      const unknown = expectCode(await stage.plugin(['snapshot', 'save', 'kept/x.db', '--node', 'worker-1']), 2);
      expect(unknown.stdout).toBe('');
      expect(unknown.stderr).toContain('cp1, cp2, cp3');
      expect(readdirSync(join(stage.work, 'kept'))).toHaveLength(2);
    },
    caseTimeoutMs,
  );

  /** etcd 3.4 has no etcdutl. */
  function snapshotTool(): readonly string[] {
    const tools = stage.lab.etcdDirectory;
    const etcdutl = join(tools, 'etcdutl');
    return [existsSync(etcdutl) ? etcdutl : join(tools, 'etcdctl'), 'snapshot'];
  }
});

/** Well above what the connection's buffers hold. */
const ballastMiB = 48;
/** Inject the fault after this many bytes: the save is under way, but far from done. */
const middleBytes = 8 * 1024 ** 2;
/** Longer than the timeout for opening a stream. */
const standstillMs = 12_000;
/** The node to save from. Not cp1, because the connection goes through its API server. */
const node = 'cp2';
const connectionLost = /^error: the connection to the agent was lost\n {2}node {2}cp2\n {2}why {3}/m;

describe('faults during a save', () => {
  beforeAll(() => loadBallast(stage), caseTimeoutMs);

  /**
   * Saves to `file`, and calls `happens` midway. The plugin is suspended meanwhile, so that it can't finish first.
   * @returns how long the plugin kept running after that.
   */
  async function save(file: string, happens: (child: ChildProcess) => Promise<unknown>, ...flags: string[]) {
    let happenedMs = Number.NaN;
    let happening: Promise<unknown> = Promise.resolve();
    const ran = await stage.plugin(['snapshot', 'save', file, '--node', node, ...flags], {
      // Without an access file, the plugin must go through the API server.
      environment: { HOME: join(stage.work, 'nobody') },
      meanwhile: (child) => {
        happening = middleOf(join(stage.work, file), child).then(async () => {
          child.kill('SIGSTOP');
          await happens(child).finally(() => child.kill('SIGCONT'));
          happenedMs = performance.now();
        });
        happening.catch(() => undefined);
      },
    });
    const wentOnMs = performance.now() - happenedMs;
    await happening.catch((cause: unknown) => {
      throw new Error(`${String(cause)}: ${ran.stderr}`);
    });
    return { ...ran, wentOnMs };
  }
  const left = (file: string) => readdirSync(stage.work).filter((name) => name.startsWith(file));
  const deletePod = async (flag: string) =>
    stage.kubectl('-n', 'kubectl-etcd', 'delete', 'pod', await agentPod(stage, node), flag);

  /** Expects the fault to end the save in time, with advice and without a file. @returns the error. */
  async function failedSave(happens: () => Promise<unknown>, timeoutMs = 5_000): Promise<string> {
    const { stdout, stderr, wentOnMs } = expectCode(await save('failed.db', happens), 1);
    expect({ stdout, left: left('failed.db') }).toEqual({ stdout: '', left: [] });
    expect(stderr).toMatch(/^error: .*\n {2}node {2}cp2\n[^]*^ {2}next /m);
    expectInTime(wentOnMs, timeoutMs);
    return stderr;
  }

  test(
    'exits 130 on Ctrl-C and leaves no files',
    async () => {
      const { code } = await save('interrupted.db', (child) => Promise.resolve(child.kill('SIGINT')));
      expect({ code, left: left('interrupted.db') }).toEqual({ code: 130, left: [] });
    },
    caseTimeoutMs,
  );

  test(
    'leaves only a .part file when the plugin is killed, and the next save explains how to remove it',
    async () => {
      const ran = await save('killed.db', (child) => Promise.resolve(child.kill('SIGKILL')));
      expect(ran.signal).toBe('SIGKILL');
      expect(left('killed.db')).toEqual(['killed.db.part']);
      expect(statSync(join(stage.work, 'killed.db.part')).mode & 0o777).toBe(0o600);
      const next = await stage.plugin(['snapshot', 'save', 'killed.db']);
      expectCode(next, 5);
      expect(next.stderr).toMatch(/killed\.db\.part exists[^]*rm killed\.db\.part/);
    },
    caseTimeoutMs,
  );

  test(
    'reports an error and leaves no file when the bridge or the agent is killed',
    async () => {
      await failedSave(() => stage.shell(node, "pkill -9 -f '^/usr/local/bin/node .*agent.cjs bridge'"));
      await failedSave(() => stage.shell(node, 'systemctl kill --kill-who=main --signal=KILL kubectl-etcd-agent'));
      await stage.untilWell();
    },
    caseTimeoutMs,
  );

  test(
    "finishes although the agent's pod is deleted gracefully, and the plugin is suspended for longer than its timeouts",
    async () => {
      done(await save('slow.db', () => Promise.all([deletePod('--wait=false'), sleep(standstillMs)])));
      expect(left('slow.db')).toEqual(['slow.db', 'slow.db.json']);
      await stage.untilWell();
    },
    caseTimeoutMs,
  );

  test(
    "a direct save outlives the agent's pod",
    async () => {
      done(await save('direct.db', () => deletePod('--grace-period=1'), '--access', stage.accessFile));
      done(await stage.plugin(['snapshot', 'verify', 'direct.db']));
      await stage.untilWell();
    },
    caseTimeoutMs,
  );

  test(
    'detects an unplugged node within 15 s, and status names it within 3.5 s',
    async () => {
      await using cleanup = new AsyncDisposableStack();
      cleanup.defer(() => stage.untilWell());
      expect(await failedSave(async () => cleanup.use(await unplugged(stage, node)), 15_000)).toMatch(connectionLost);
      const { document, tookMs } = expectCode(await stage.status(['--access', stage.accessFile]), 3);
      expectInTime(tookMs, 3_500);
      expect(document.members.filter(({ healthy }) => !healthy)).toMatchObject([{ node }]);
      expect(document.agents.notReady).toEqual([node]);
    },
    caseTimeoutMs,
  );

  test(
    'reports an error and leaves no file when the API server is killed',
    async () => {
      expect(await failedSave(() => stage.shell('cp1', 'pkill -9 -x kube-apiserver'))).toMatch(connectionLost);
    },
    caseTimeoutMs,
  );
});

/** Writes random bytes directly to etcd, so that compression can't shorten the transfer. */
async function loadBallast({ shell }: Stage): Promise<void> {
  const put = `head -c 1M /dev/urandom | ${etcdctlOnNode.join(' ')} put /ballast/$i > /dev/null`;
  await shell('cp1', `for i in $(seq ${ballastMiB}); do ${put} || exit 1; done`);
}

async function middleOf(file: string, child: ChildProcess): Promise<void> {
  while (child.exitCode === null && (statSync(`${file}.part`, { throwIfNoEntry: false })?.size ?? 0) < middleBytes) {
    await sleep(5);
  }
  if (child.exitCode !== null) throw new Error('the save ended before its middle');
}
