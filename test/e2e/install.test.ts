import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { attempt } from '../lab/command.ts';
import { loadAgentImage } from '../lab/load-image.ts';
import { checkout } from '../lab/where.ts';
import { testAll } from '../local/tier.ts';
import { caseTimeoutMs, clusterName, openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { expectCode } from '../local/expect-code.ts';

/** Lists the files that install puts on a node. */
const traces =
  'ls -d /var/lib/kubectl-etcd /var/lib/kubectl-etcd/* /etc/systemd/system/kubectl-etcd-agent.service /usr/local/bin/kubectl-etcd 2> /dev/null; true';
const agents = "pgrep -cf '^/[^ ]*/node .*kubectl-etcd-agent.cjs'; true";

/** Three pods are replaced in sequence, more than once, and the kubelet may take a minute for each. */
const whileReplacedMs = 3 * caseTimeoutMs;

describe('install and uninstall', () => {
  let stage: Stage;
  beforeAll(async () => (stage = await openStage()), caseTimeoutMs);
  afterAll(async () => {
    await stage.untilWell();
    await stage.close();
  }, caseTimeoutMs);
  const installation = () =>
    stage.kubectl(
      'get',
      'namespace,daemonset,pods,serviceaccount,clusterrole,role',
      '-A',
      '--ignore-not-found',
      '-o',
      'name',
    );
  const uninstall = () => stage.plugin(['uninstall']);

  test(
    'uninstall removes everything, including files on the nodes, and does nothing the second time',
    async () => {
      // Simulate the agent writing to its directory just before it stops.
      const writtenLate = stage.shell(
        'cp1',
        'd=/var/lib/kubectl-etcd; for i in $(seq 600); do [ -e $d/etcd-version ] || break; sleep 0.05; done; mkdir -p $d/tools',
      );
      const ran = await uninstall();
      await writtenLate;
      expect(ran).toMatchObject({ code: 0, stdout: 'the agents are gone; etcd and its snapshots were not touched\n' });
      expect(ran.stderr).toMatch(/backups .*stop/);
      expect(await installation()).not.toContain('kubectl-etcd');
      for (const { name } of stage.lab.nodes) {
        expect(await stage.shell(name, agents)).toBe('0\n');
        expect(await stage.shell(name, 'ls -A /run/kubectl-etcd 2> /dev/null; true')).toBe('');
        expect(await stage.shell(name, traces)).toBe('');
      }
      expect(await uninstall()).toMatchObject({ code: 0, stdout: 'nothing is installed\n' });
    },
    caseTimeoutMs,
  );

  test(
    'without agents, commands fail and suggest install',
    async () => {
      await uninstall();
      const status = await stage.plugin(['status']);
      expectCode(status, 1);
      expect(status.stdout + status.stderr).toMatch(/no agent[^]*kubectl etcd install/);
      for (const argv of [
        ['snapshot', 'save', 'x.db'],
        ['logs', 'cp1'],
      ]) {
        const ran = await stage.plugin(argv);
        expect({ argv, code: ran.code, stdout: ran.stdout }).toEqual({ argv, code: 1, stdout: '' });
        expect(ran.stderr).toMatch(/there is no agent[^]*kubectl etcd install/);
      }
    },
    caseTimeoutMs,
  );

  test(
    'install --name starts an agent on every node, and a second install replaces no pods',
    async () => {
      const ran = await stage.plugin(['install', '--name', clusterName]);
      expectCode(ran, 0);
      expect(ran.stdout).toMatch(/^demo: 3 of 3 agents answer\n/);
      for (const node of ['cp1', 'cp2', 'cp3'])
        expect(ran.stdout).toMatch(
          new RegExp(
            `^${node} +0\\.1\\.0\\+\\d+\\.\\w+ +${node}, static-pod, /etc/kubernetes/manifests/etcd\\.yaml$`,
            'm',
          ),
        );
      const pods = await installation();
      const again = await stage.plugin(['install']);
      expect(again).toMatchObject({ code: 0 });
      expect(again.stdout).toMatch(/^demo: 3 of 3 agents answer\n/);
      expect(await installation()).toBe(pods);
      expect((await stage.status()).document.cluster.name).toBe(clusterName);
    },
    caseTimeoutMs,
  );

  test.each(['', '../x', 'a b', '-x', 'x'.repeat(64)])(
    'install --name "%s" is refused with exit code 2',
    async (name) => {
      const ran = await stage.plugin(['install', `--name=${name}`]);
      expect({ code: ran.code, stdout: ran.stdout }).toEqual({ code: 2, stdout: '' });
      expect(ran.stderr).toMatch(/not a valid cluster name[^]*next .*--name/);
    },
  );

  testAll(
    'install exits 3 at the timeout if the image cannot be pulled, naming nodes and reasons, and another install repairs that',
    async () => {
      await stage.install();
      const ran = await stage.plugin(['install', '--image', 'registry.invalid/agent:v9', '--timeout', '90']);
      expectCode(ran, 3);
      expect(ran.stdout).toMatch(/^demo: 0 of 3 agents answer\n/);
      expect(ran.stdout).toMatch(/^cp\d +(ErrImagePull|ImagePullBackOff|ContainerCreating)/m);
      // Agents are replaced one at a time, so the others are unchanged.
      expect(ran.stdout).toMatch(/^cp\d +still from an earlier installation/m);
      expect(ran.stderr).toMatch(
        /valid until \d{4}-\d\d-\d\d\.\nAnyone who has it, .* is root on the control plane\.\n/,
      );
      expectCode(await stage.plugin(['install']), 0);
    },
    whileReplacedMs,
  );

  testAll(
    'the default name is unique to the cluster',
    async () => {
      await uninstall();
      expect((await stage.plugin(['install'])).stdout).toMatch(/^kubernetes-[0-9a-f]{8}: 3 of 3 agents answer\n/);
      expect((await stage.install()).stdout).toMatch(/^demo: 3 of 3 agents answer\n/);
    },
    whileReplacedMs,
  );

  testAll(
    'kubectl apply -k manifests installs working agents without the plugin',
    async () => {
      await uninstall();
      await loadAgentImage(undefined);
      const applied = await attempt([
        stage.lab.kubectlPath,
        `--kubeconfig=${stage.lab.kubeconfig}`,
        'apply',
        '-k',
        join(checkout, 'manifests'),
      ]);
      expect(applied).toMatchObject({ code: 0 });
      await stage.kubectl('-n', 'kubectl-etcd', 'rollout', 'status', 'daemonset/kubectl-etcd-agent', '--timeout=90s');
      const { code, document } = await stage.status();
      expect(code).toBe(0);
      expect(document.agents).toEqual({ missing: [], notReady: [], otherVersion: [] });
      expectCode(await stage.plugin(['snapshot', 'save', 'applied.db']), 0);
      const manifest = await readFile(join(stage.work, 'applied.db.json'), 'utf8');
      await writeFile(join(stage.work, 'seen.json'), manifest);
      expectCode(await stage.install(), 0);
    },
    whileReplacedMs,
  );
});
