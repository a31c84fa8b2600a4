/** Brings back clusters that have no agents, no quorum and no API server, using only SSH. */
import { describe, expect, test } from '@jest/globals';
import { mkdtemp } from 'node:fs/promises';
import { join } from 'node:path';
import { programVersion } from '../../core/base/versions/version.ts';
import { discardLab } from '../lab/down.ts';
import { currentState } from '../lab/state.ts';
import { testAll } from '../support/local/tier.ts';
import { discardLabOf } from './injuries.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { caseTimeoutMs, clusterName, openStage, type Stage } from './stage.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { until } from '../lab/command.ts';
import { useStageToSpoil } from './own-lab.ts';

describe('install --ssh', () => {
  let stage: Stage;
  let ssh: SshToNodes;
  useStageToSpoil({ withoutAgents: true }, async (ready, cleanup) => {
    stage = ready;
    ssh = cleanup.use(await sshToNodes(stage));
  });
  const plugin = (...argv: string[]) => stage.plugin(argv, { environment: { PATH: ssh.PATH } });

  test(
    'installs agents and recovers from lost quorum without an API server',
    async () => {
      await stage.lab.happens('power-cut', 'cp2', 'cp3');
      // Two of the three nodes don't accept SSH.
      for (const name of ['cp2', 'cp3']) await ssh.stop(name);
      const ran = await plugin(
        'install',
        '--ssh',
        'deploy@ssh-cp1,deploy@ssh-cp2,deploy@ssh-cp3',
        '--name',
        clusterName,
      );
      expectCode(ran, 3);
      expect(ran.stdout).toMatch(/^demo: 1 of 1 agents answer\n/);
      expect(ran.stdout).toMatch(new RegExp(`^cp1 +${programVersion}\\+\\d+\\.\\w+ +cp1, static-pod`, 'm'));
      expect(ran.stderr).toMatch(/warning: deploy@ssh-cp2: no agent[^]*warning: deploy@ssh-cp3: no agent/);

      const doctor = await plugin('doctor');
      expect(doctor.stdout + doctor.stderr).toMatch(
        /etcd cannot accept writes on cp1[^]*only if they are off for good.*\n +kubectl etcd doctor --fix --dead cp2,cp3$/m,
      );
      const declared = await plugin('doctor', '--dead', 'cp2,cp3');
      expect(declared.stdout + declared.stderr).toContain('recover --dead cp2 --dead cp3');
      const consent = ['--yes', '--cluster-name', clusterName];
      const recovered = await plugin('recover', '--node', 'cp1', '--dead', 'cp2,cp3', ...consent);
      expectCode(recovered, 0);
      expect(await stage.kubectl('get', 'namespaces', '-o', 'name')).toContain('namespace/kube-system');
    },
    2 * caseTimeoutMs,
  );

  // Slow: the controllers take a while to return, and install waits for the dead nodes, which are still listed.
  testAll(
    'install adopts the agents once the API server is back',
    async () => {
      const adopted = await stage.plugin(['install', '--name', clusterName, '--timeout', '60']);
      expect(adopted.stdout).toMatch(new RegExp(`^cp1 +${programVersion}\\+\\d+\\.\\w+ +cp1, static-pod`, 'm'));
      expect((await stage.plugin(['status'])).stdout).toMatch(/^cp1 .*healthy/m);
    },
    2 * caseTimeoutMs,
  );

  testAll(
    'the lost nodes rejoin when they are switched on',
    async () => {
      await stage.lab.happens('boot', 'cp2', 'cp3');
      await using logins = await sshToNodes({ lab: stage.lab, work: await mkdtemp(join(stage.work, 'ssh-')) });
      const advised = 'doctor --fix --ssh root@10.99.0.11,root@10.99.0.12,root@10.99.0.13';
      const isAdvised = async () => (await plugin('doctor')).stdout.includes(advised) || 'not yet';
      await until('doctor to notice the second cluster', isAdvised, { timeoutMs: 120_000, intervalMs: 3_000 });
      const argv = [...advised.split(' '), '--allow-data-loss', '--yes', '--cluster-name', clusterName];
      const { stdout, stderr } = await stage.plugin(argv, { environment: { PATH: logins.PATH } });
      expect(stdout + stderr).toContain('member rejoin cp3');
      await stage.untilWell();
      await expectWholeCluster({ lab: stage.lab, run: stage.plugin });
    },
    3 * caseTimeoutMs,
  );
});

test(
  'after a restore without two nodes, one that has no agent comes back as advised, and its own writes are reported',
  async () => {
    // Earlier files leave their agents behind.
    await discardLab(await currentState());
    await using stack = new AsyncDisposableStack();
    const stage = await openStage({ installed: false });
    stack.defer(() => discardLabOf(stage));
    stack.defer(stage.close);
    const { PATH } = stack.use(await sshToNodes(stage));
    const plugin = (line: string) => stage.plugin(line.split(' '), { environment: { PATH } });
    const yes = '--yes --cluster-name kubernetes';

    expectCode(await plugin('snapshot save early.db --ssh deploy@ssh-cp1'), 0);
    await stage.kubectl('create', 'secret', 'generic', 'late');
    await stage.lab.happens('power-cut', 'cp2', 'cp3');
    const report = expectCode(await plugin(`restore early.db --dead cp2,cp3 --ssh deploy@ssh-cp1 ${yes}`), 0).stderr;
    expect(report).toContain('warning: no agent is known on cp2, cp3');
    expect(report).not.toContain('fenced');

    const node = 'cp2';
    const advised = 'doctor --fix --ssh deploy@ssh-cp1,deploy@10.99.0.12';
    expect(report).toContain(advised);
    await stage.lab.happens('boot', node);
    const isNoticed = async () => (await plugin('status')).stdout.includes(`the old etcd on ${node}`) || 'not yet';
    await until('status to notice the old member', isNoticed, { timeoutMs: 90_000 });
    const { stdout, stderr } = await plugin(`${advised} --allow-data-loss ${yes}`);
    expect(stdout + stderr).toMatch(new RegExp(`Fenced ${node}[^]*changed there: .*1 secret \\(default/late\\)`));
    expect((await plugin('status')).stdout).toContain('MEMBERS 2 of 2 healthy');

    await stage.lab.happens('boot', 'cp3');
    await plugin(`${advised},deploy@10.99.0.13 --allow-data-loss ${yes}`);
    await expectWholeCluster({ lab: stage.lab, run: (argv) => plugin(argv.join(' ')) });
  },
  4 * caseTimeoutMs,
);
