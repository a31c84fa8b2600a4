import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { dirname, join } from 'node:path';
import { attempt } from '../lab/command.ts';
import { checkout } from '../lab/where.ts';
import { pausedEtcd } from './injuries.ts';
import { caseTimeoutMs, clusterName, openStage, roles } from './stage.ts';
import type { Stage } from './stage.ts';
import { onlyWaits } from '../support/local/only-waits.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { until } from '../support/local/until.ts';

describe('status of a healthy cluster', () => {
  let stage: Stage;
  beforeAll(async () => (stage = await openStage()), caseTimeoutMs);
  afterAll(() => stage.close());

  test('-o json has the documented fields, with the same values as etcdctl', async () => {
    const { document, code, stderr } = await stage.status();
    expect({ code, stderr }).toEqual({ code: 0, stderr: onlyWaits });
    const uid = await stage.kubectl('get', 'namespace', 'kube-system', '-o', 'jsonpath={.metadata.uid}');
    const { stdout } = await stage.lab.etcdctl('cp1', ['member', 'list', '-w', 'json', '--hex']);
    // etcd 3.4 prints decimal numbers despite --hex.
    const inHex = stdout.replace(
      /("\w*ID"|"cluster_id"):(\d+)/g,
      (_, name: string, id: string) => `${name}:"${BigInt(id).toString(16)}"`,
    );
    const listed = JSON.parse(inHex) as { header: { cluster_id: string }; members: { ID: string; name: string }[] };
    expect(document.cluster).toEqual({ name: clusterName, uid, etcdClusterId: listed.header.cluster_id });
    expect(document.quorum).toMatchObject({ members: 3, needed: 2, healthy: 3, canLose: 1 });
    expect(document.members.map(({ name, id, node }) => [name, id, node])).toEqual(
      ['cp1', 'cp2', 'cp3'].map((name) => [name, listed.members.find((member) => member.name === name)?.ID, name]),
    );
    const { etcdVersion: version } = stage.lab;
    for (const member of document.members) {
      expect(member).toMatchObject({ healthy: true, learner: false, version, alarms: [], errors: [] });
      expect(Object.keys(member)).toEqual(expect.arrayContaining([...promised]));
      for (const field of counters) expect(member[field]).toBeGreaterThan(0);
      expect(member.endpoint).toMatch(/^https:\/\/[\d.]+:2379$/);
    }
    expect(document.members.filter(({ leader }) => leader)).toHaveLength(1);
  });

  test('supports table, wide, yaml and name output, and rejects other formats', async () => {
    const table = await stage.plugin(['status']);
    expectCode(table, 0);
    const lines = table.stdout.split('\n');
    // If an earlier test took a backup, the line ends with its age.
    expect(lines[0]).toMatch(
      /^CLUSTER demo {3}MEMBERS 3 of 3 healthy {3}QUORUM 2, may lose 1( {3}(LATEST VERIFIED BACKUP \d+[smh]\S* ago(, NO BACKUP SCHEDULE)?|NO BACKUP SCHEDULE))?$/,
    );
    expect(lines[2]).toMatch(/^NODE +MEMBER +ROLE +STATUS +VERSION +DB SIZE/);
    expect(lines.slice(3, 6).map((line) => line.split(' ')[0])).toEqual(['cp1', 'cp2', 'cp3']);
    expect((await stage.plugin(['status', '-o', 'wide'])).stdout).toMatch(/RAFT TERM +RAFT INDEX.*AGENT/);
    expect((await stage.plugin(['status', '-o', 'yaml'])).stdout).toMatch(
      /^health: healthy\ncluster:\n {2}name: demo\n/,
    );
    expect((await stage.plugin(['status', '-o', 'name'])).stdout).toBe('member/cp1\nmember/cp2\nmember/cp3\n');
    expect(await stage.plugin(['status', '-o', 'xml'])).toMatchObject({ code: 2, stdout: '' });
  }, 30_000);

  test("runs as a kubectl plugin with kubectl's connection flags", async () => {
    const { kubectlPath, kubeconfig } = stage.lab;
    const env = {
      PATH: `${join(checkout, 'dist')}:${dirname(kubectlPath)}:${process.env['PATH'] ?? ''}`,
      KUBECONFIG: '',
    };
    const ran = await attempt([kubectlPath, 'etcd', 'status', '--kubeconfig', kubeconfig], { env });
    expect(ran).toMatchObject({ code: 0, stderr: onlyWaits });
    expect(ran.stdout).toMatch(/^CLUSTER demo /);
  });

  test('version shows the plugin, agent and etcd versions', async () => {
    const ran = await stage.plugin(['version', '-o', 'json']);
    expectCode(ran, 0);
    const { plugin, build, nodes } = JSON.parse(ran.stdout) as {
      plugin: string;
      build: string;
      nodes: Record<string, unknown>[];
    };
    const { etcdVersion: etcd } = stage.lab;
    expect(nodes).toEqual(
      ['cp1', 'cp2', 'cp3'].map((node) => ({ node, agent: plugin, build, compared: 'same', etcd, problem: null })),
    );
  });

  test(
    '--watch shows a member going down and coming back, until Ctrl-C',
    async () => {
      const { follower } = await roles(stage);
      const ran = await stage.plugin(['status', '--watch'], {
        meanwhile: (child, output) => {
          void (async () => {
            await shown(output, /3 of 3 healthy/);
            const paused = await pausedEtcd(stage, follower);
            await shown(output, /2 of 3 healthy/).finally(() => paused.undo());
            await shown(output, /2 of 3 healthy[^]*3 of 3 healthy/);
          })().finally(() => child.kill('SIGINT'));
        },
      });
      expect(ran.stdout).toMatch(/3 of 3 healthy[^]*2 of 3 healthy[^]*does not answer[^]*3 of 3 healthy/);
      expectCode(ran, 0);
    },
    caseTimeoutMs,
  );
});

const counters = ['dbSizeBytes', 'dbInUseBytes', 'raftTerm', 'raftIndex', 'revision'] as const;
const promised = ['leader', 'alarms', 'errors', 'endpoint', ...counters] as const;

async function shown(output: { readonly stdout: string }, wanted: RegExp): Promise<void> {
  await until(() => wanted.test(output.stdout), {
    timeoutMs: 30_000,
    intervalMs: 100,
    why: () => `not shown within 30 s: ${wanted.source}`,
  });
}
