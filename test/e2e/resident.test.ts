/** The agents on their nodes: how they are kept running, enrolled and replaced, and what works without them. */
import { describe, expect, test } from '@jest/globals';
import { appendFile, copyFile } from 'node:fs/promises';
import { join } from 'node:path';
import { agentFiles, entrypoint, env, runtimeLayer } from '../lab/agent-image.ts';
import { writeImageArchive } from '../lab/image-archive.ts';
import { loadAgentImage } from '../lab/load-image.ts';
import { checkout } from '../lab/where.ts';
import { testAll } from '../support/local/tier.ts';
import { untilEtcd } from './injuries.ts';
import { agentPod, caseTimeoutMs, type Stage, clusterName } from './stage.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { programVersion } from '../../core/base/versions/version.ts';
import { eventually } from '../support/local/until.ts';
import { useStageToSpoil } from './own-lab.ts';

let stage: Stage;
useStageToSpoil({}, (ready) => (stage = ready));

const versionLabel = 'app.kubernetes.io/version';
const node = 'cp3';
const programs = '/var/lib/kubectl-etcd/program';

const wipe =
  'systemctl disable --now kubectl-etcd-agent; rm -rf /etc/systemd/system/kubectl-etcd-agent.service /var/lib/kubectl-etcd/*';
/** Polls in the node's shell, because starting the plugin each time would take the CPU that the copy needs. */
const untilEnrolled = 'until [ -e /var/lib/kubectl-etcd/access/ca.crt ]; do sleep 1; done';

describe('the agent as a host service', () => {
  const answersOn = async (name: string) => (await stage.there(name, ['access', 'list'])).code === 0;

  test(
    'responds again within 5 s after being killed',
    async () => {
      const pid = (await stage.shell('cp2', 'systemctl show -p MainPID --value kubectl-etcd-agent')).trim();
      const begunMs = performance.now();
      await stage.shell('cp2', `kill -9 ${pid}`);
      while (!(await answersOn('cp2'))) expect(performance.now() - begunMs).toBeLessThan(30_000);
      expectInTime(performance.now() - begunMs, 5_000);
      expect((await stage.shell('cp2', 'systemctl show -p MainPID --value kubectl-etcd-agent')).trim()).not.toBe(pid);
    },
    caseTimeoutMs,
  );

  test(
    'the idle pod runs no Node.js, and still starts an agent that was stopped',
    async () => {
      const untilOnlyShell = () =>
        stage.shell('cp2', "until pgrep -f '[k]ubectl-etcd-keeper' && ! pgrep -f '[.]cjs keep'; do sleep 1; done");
      const pod = await agentPod(stage, 'cp2');
      const restarts = () => stage.kubectl('-n', 'kubectl-etcd', 'get', 'pod', pod, '-o', 'jsonpath={..restartCount}');
      await untilOnlyShell();
      const before = await restarts();
      await stage.shell('cp2', 'systemctl stop kubectl-etcd-agent');
      await stage.shell('cp2', 'until systemctl --quiet is-active kubectl-etcd-agent; do sleep 1; done');
      await untilOnlyShell();
      expect([await answersOn('cp2'), await restarts()]).toEqual([true, before]);
    },
    caseTimeoutMs,
  );

  testAll(
    'a new node gets the program and the CA by itself',
    async () => {
      const install = ['install', '--name', clusterName, '--yes', '--cluster-name', clusterName];
      expectCode(await stage.plugin(install), 0);
      const oldPod = await agentPod(stage, 'cp3');
      await stage.shell('cp3', wipe);
      await stage.kubectl('-n', 'kubectl-etcd', 'delete', 'pod', oldPod, '--grace-period=1');

      const waited = await stage.lab.on('cp3', ['timeout', '120', 'sh', '-c', untilEnrolled], { timeoutMs: 130_000 });
      // Check the logs first: they say why the wait failed.
      const podLog = await stage.kubectl('-n', 'kubectl-etcd', 'logs', await agentPod(stage, 'cp3'));
      expect(podLog).toContain('copied the program from pod/');
      await eventually(async () => {
        const journal = await stage.shell('cp3', 'journalctl -u kubectl-etcd-agent -n 20 --no-pager');
        expect(journal).toContain('automatic enrollment: this node is enrolled');
      }, 5_000);
      expect(waited.code).toBe(0);
      await eventually(async () => {
        const { document } = await stage.status(['--access', stage.accessFile]);
        expect(document.access.agents).toMatchObject([{ reached: true }, { reached: true }, { reached: true }]);
      }, 30_000);
    },
    2 * caseTimeoutMs,
  );

  test(
    'status does not call an agent outdated just because its pod is',
    async () => {
      const pod = await agentPod(stage, node);
      await stage.kubectl('-n', 'kubectl-etcd', 'label', 'pod', pod, '--overwrite', `${versionLabel}=0.0.9`);
      // status falls back on the label if the agent is slow to answer.
      await eventually(async () => {
        const { document } = await stage.status();
        expect(document.members.find((member) => member.node === node)?.agent?.version).toBe(programVersion);
        expect(document.agents.otherVersion).toEqual([]);
      });
    },
    caseTimeoutMs,
  );

  testAll(
    'installing another build replaces the program atomically and restarts the agents one node at a time',
    async () => {
      const image = await anotherBuild(stage);
      const seen: Look[][] = [];
      const finished = new AbortController();
      const watching = (async () => {
        while (!finished.signal.aborted) {
          seen.push(await Promise.all(stage.lab.nodes.map(({ name }) => look(stage, name))));
        }
      })();
      const ran = await stage.plugin(['install', '--image', image]);
      finished.abort();
      await watching;
      expectCode(ran, 0);
      const [before, after] = [seen[0] ?? [], await Promise.all(stage.lab.nodes.map(({ name }) => look(stage, name)))];
      const whole = new Set([before[0]?.program, after[0]?.program]);
      expect(whole.size).toBe(2);
      for (const looks of seen) {
        for (const { program } of looks) expect(whole).toContain(program);
        expect(looks.filter(({ active }) => !active).length).toBeLessThanOrEqual(1);
      }
      expect(new Set(after.map(({ program }) => program)).size).toBe(1);
      // Each agent runs the current build. The directory holds only that build, the previous one and the link.
      for (const { name } of stage.lab.nodes) {
        const running = await stage.shell(
          name,
          'readlink /proc/$(systemctl show -p MainPID --value kubectl-etcd-agent)/exe',
        );
        expect(running).toContain((await stage.shell(name, `readlink ${programs}/current`)).trim());
        expect((await stage.shell(name, `ls ${programs}`)).trim().split('\n')).toHaveLength(3);
      }
      expectCode(await stage.plugin(['status', '--access', stage.accessFile]), 0);
    },
    caseTimeoutMs,
  );
});

interface Look {
  /** The link's target and a checksum of its files. */
  readonly program: string;
  readonly active: boolean;
}

async function look({ lab }: Stage, name: string): Promise<Look> {
  // Retry if the link changed during the read, because the old build is deleted once the new one is in place.
  const sums =
    `cd ${programs} && while f=$(readlink current) && s=$(cat $f/*.cjs $f/kubectl-etcd* $f/node $f/lib/* 2> /dev/null | cksum); ` +
    '[ "$f" != "$(readlink current)" ]; do :; done; echo "$f $s"';
  const [{ stdout: program }, { code }] = await Promise.all([
    lab.on(name, ['sh', '-c', sums]),
    lab.on(name, ['systemctl', '--quiet', 'is-active', 'kubectl-etcd-agent']),
  ]);
  return { program, active: code === 0 };
}

/** Loads an image with a slightly changed agent onto all nodes, and returns its reference. */
async function anotherBuild({ work }: Stage): Promise<string> {
  const reference = 'ghcr.io/kubectl-etcd/kubectl-etcd-agent:another';
  const changed = join(work, 'kubectl-etcd-agent.cjs');
  await copyFile(join(checkout, 'dist/program/kubectl-etcd-agent.cjs'), changed);
  await appendFile(changed, '// another build\n');
  const files = (await agentFiles()).map((entry) =>
    'from' in entry && entry.path.endsWith('/kubectl-etcd-agent.cjs') ? { ...entry, from: changed } : entry,
  );
  const archive = join(work, 'another.tar');
  await writeImageArchive(archive, { reference, entrypoint, env, layers: [await runtimeLayer(), files] });
  await loadAgentImage(archive);
  return reference;
}

const roleLabels = ['node-role.kubernetes.io/control-plane', 'node-role.kubernetes.io/master'];

// Nothing is undone: each case works with or without the faults before it.
describe('misconfigured clusters', () => {
  test(
    'a node without an agent is reported, its member is still shown, and save uses another node',
    async () => {
      await removeAgentPod();
      const { document } = await stage.status();
      expect(document.agents.missing).toEqual([node]);
      expect(document.members.find((member) => member.node === node)).toMatchObject({ healthy: true, agent: null });
      expect((await stage.plugin(['status'])).stdout).toMatch(/cp3: no agent on this node: kubectl etcd install/);
      const version = await stage.plugin(['version']);
      expect({ code: version.code, says: /^cp3 .*no agent/m.test(version.stdout) }).toEqual({ code: 3, says: true });
      expectCode(await stage.plugin(['snapshot', 'save', 'elsewhere.db']), 0);
      const here = await stage.plugin(['snapshot', 'save', 'here.db', '--node', node]);
      expectCode(here, 1);
      expect(here.stderr).toMatch(/error: there is no agent\n {2}node {2}cp3\n {2}next {2}kubectl etcd install/);
    },
    caseTimeoutMs,
  );

  test(
    'without the control-plane labels, only the access file leads to the agents',
    async () => {
      for (const label of roleLabels) await stage.kubectl('label', 'nodes', '--all', `${label}-`);
      expectCode(await stage.plugin(['status']), 0);
      for (const [argv, code] of [
        [['status'], 1],
        [['snapshot', 'save', 'x.db'], 1],
        [['install'], 5],
      ] as const) {
        const ran = await stage.plugin(argv, { environment: { HOME: `${stage.work}/nobody` } });
        expectCode(ran, code);
        expect(ran.stdout + ran.stderr).toMatch(/no control-plane nodes[^]*node-role\.kubernetes\.io\/control-plane/);
      }
    },
    caseTimeoutMs,
  );

  testAll(
    "reports the API server's endpoint when etcd is external",
    async () => {
      // Nothing listens on this port.
      const endpoint = `https://${stage.lab.nodes[0]?.address ?? ''}:2399`;
      const edit = `sed -i 's#--etcd-servers=.*#--etcd-servers=${endpoint}#' kube-apiserver.yaml`;
      await stage.shell(node, `cd /etc/kubernetes/manifests && rm etcd.yaml && ${edit}`);
      await untilEtcd(stage, node, 'gone');
      const ran = await stage.plugin(['snapshot', 'save', 'x.db', '--node', node, '--access', stage.accessFile]);
      expect(expectCode(ran, 1).stderr).toContain(endpoint);
      expect(ran.stderr).toMatch(/next /);
    },
    caseTimeoutMs,
  );
});

/** Makes the DaemonSet skip the node, without replacing the other pods. */
async function removeAgentPod(): Promise<void> {
  const expression = { key: 'kubernetes.io/hostname', operator: 'NotIn', values: [node] };
  const terms = roleLabels.map((key) => ({ matchExpressions: [{ key, operator: 'Exists' }, expression] }));
  const affinity = { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: terms } } };
  const patch = JSON.stringify({ spec: { updateStrategy: { type: 'OnDelete' }, template: { spec: { affinity } } } });
  await stage.kubectl('-n', 'kubectl-etcd', 'patch', 'daemonset', 'kubectl-etcd-agent', '--type=merge', '-p', patch);
  await eventually(async () => expect(await agentPod(stage, node)).toBe(''), 90_000);
}
