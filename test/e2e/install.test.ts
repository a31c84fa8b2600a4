/** An installation's life cycle. The cases build on each other. */
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { programVersion } from '../../core/base/versions/version.ts';
import { discardLab } from '../lab/down.ts';
import { currentState } from '../lab/state.ts';
import { testAll } from '../support/local/tier.ts';
import { caseTimeoutMs, clusterName, openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { expectCode, done } from '../support/local/expect-code.ts';

/** Lists the files that install puts on a node. */
const traces =
  'ls -d /var/lib/kubectl-etcd /var/lib/kubectl-etcd/* /etc/systemd/system/kubectl-etcd-agent.service /usr/local/bin/kubectl-etcd 2> /dev/null; true';
const agents = "pgrep -cf '^/[^ ]*/node .*kubectl-etcd-agent.cjs'; true";

/** Three pods are replaced in sequence, and the kubelet may take a minute for each. */
const whileReplacedMs = 3 * caseTimeoutMs;

describe('install and uninstall', () => {
  let stage: Stage;
  beforeAll(async () => {
    // Earlier files leave their agents behind.
    await discardLab(await currentState());
    stage = await openStage({ installed: false });
  }, caseTimeoutMs);
  afterAll(() => stage.close());
  const installation = () =>
    stage.kubectl(
      'get',
      'namespace,daemonset,pods,serviceaccount,clusterrole,role',
      '-A',
      '--ignore-not-found',
      '-o',
      'name',
    );
  const uninstall = () => stage.plugin(['uninstall', '--yes', '--cluster-name', clusterName]);

  test(
    'install starts an agent on every node, under a name that is unique to the cluster',
    async () => {
      const ran = await stage.plugin(['install']);
      expectCode(ran, 0);
      expect(ran.stdout).toMatch(/^kubernetes-[0-9a-f]{8}: 3 of 3 agents answer\n/);
      for (const node of ['cp1', 'cp2', 'cp3']) {
        expect(await stage.shell(node, 'systemctl is-active kubectl-etcd-agent')).toBe('active\n');
        expect(ran.stdout).toMatch(
          new RegExp(
            `^${node} +${programVersion}\\+\\d+\\.\\w+ +${node}, static-pod, /etc/kubernetes/manifests/etcd\\.yaml$`,
            'm',
          ),
        );
      }
    },
    caseTimeoutMs,
  );

  testAll(
    'install exits 3 at the timeout if the image cannot be pulled, naming nodes and reasons',
    async () => {
      const ran = await stage.plugin(['install', '--image', '127.0.0.1:1/agent:v9', '--timeout', '20']);
      expectCode(ran, 3);
      expect(ran.stdout).toMatch(/^\S+: 0 of 3 agents answer\n/);
      expect(ran.stdout).toMatch(/^cp\d +(ErrImagePull|ImagePullBackOff|ContainerCreating)/m);
      // Agents are replaced one at a time, so the others are unchanged.
      expect(ran.stdout).toMatch(/^cp\d +still from an earlier installation/m);
      expect(ran.stderr).toMatch(
        /valid until \d{4}-\d\d-\d\d\.\nAnyone who has it, .* is root on the control plane\.\n/,
      );
    },
    caseTimeoutMs,
  );

  test(
    'install --name brings up all agents under the new name, and a further install replaces no pods',
    async () => {
      expect(done(await stage.install()).stdout).toMatch(/^demo: 3 of 3 agents answer\n/);
      const pods = await installation();
      const again = await stage.plugin(['install']);
      expectCode(again, 0);
      expect(again.stdout).toMatch(/^demo: 3 of 3 agents answer\n/);
      expect(await installation()).toBe(pods);
      expect((await stage.status()).document.cluster.name).toBe(clusterName);
    },
    whileReplacedMs,
  );

  test(
    'uninstall removes everything, including files on the nodes, and does nothing the second time',
    async () => {
      expect(expectCode(await stage.plugin(['uninstall']), 5).stderr).toContain('no terminal');
      // Simulate the agent writing to its directory just before it stops.
      const writtenLate = stage.shell(
        'cp1',
        'd=/var/lib/kubectl-etcd; for i in $(seq 600); do [ -e $d/etcd-version ] || break; sleep 0.05; done; mkdir -p $d/tools',
      );
      const ran = await uninstall();
      await writtenLate;
      expect(ran).toMatchObject({ code: 0, stdout: 'the agents are gone; etcd and its snapshots were not touched\n' });
      expect(ran.stderr).toMatch(/no backup schedule.*Access files stop working/);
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
      const status = await stage.plugin(['status']);
      expectCode(status, 1);
      expect(status.stdout + status.stderr).toMatch(/no agent[^]*kubectl etcd install/);
      for (const argv of [
        ['snapshot', 'save', 'x.db'],
        ['logs', 'cp1'],
      ]) {
        const ran = await stage.plugin(argv);
        expect(expectCode(ran, 1).stdout).toBe('');
        expect(ran.stderr).toMatch(/there is no agent[^]*kubectl etcd install/);
      }
    },
    caseTimeoutMs,
  );
});
