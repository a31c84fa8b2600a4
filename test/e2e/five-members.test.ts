/** Adds, removes and replaces members on a five-node lab. The lab gets its original size back afterwards. */
import { describe, expect } from '@jest/globals';
import { testAll } from '../support/local/tier.ts';
import { endEtcd } from './injuries.ts';
import { consent, restoreCaseMs as caseMs } from './restoring.ts';
import type { Stage } from './stage.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { done } from '../support/local/expect-code.ts';
import { useStageToSpoil } from './own-lab.ts';

describe('on five nodes', () => {
  let stage: Stage;

  useStageToSpoil({ count: 5 }, (ready) => (stage = ready));

  const past = (...argv: string[]) => stage.plugin([...argv, '--access', stage.accessFile]);
  const member = async (...argv: string[]) => {
    const ran = await past('member', ...argv, ...consent);
    done(ran);
    process.stderr.write(`    ${argv.join(' ')}: ${ran.stdout}`);
  };
  const addressOf = (node: string) => stage.lab.nodes.find(({ name }) => name === node)?.address ?? '';

  /** Expects exactly these voting members. Each manifest must list exactly these too. */
  async function expectMembers(...nodes: string[]): Promise<void> {
    const { members } = JSON.parse((await past('member', 'list', '-o', 'json')).stdout) as {
      members: { node: string; role: string; healthy: boolean }[];
    };
    expect(members.map(({ node, role, healthy }) => [node, role === 'learner', healthy]).sort()).toEqual(
      nodes.map((node) => [node, false, true]),
    );
    const all = nodes.map((node) => `${node}=https://${addressOf(node)}:2380`);
    for (const node of nodes) {
      const manifest = await stage.shell(node, 'cat /etc/kubernetes/manifests/etcd.yaml');
      expect(/--initial-cluster=(.*)/.exec(manifest)?.[1]?.split(',').sort()).toEqual(all);
      expect(manifest).toContain('--initial-cluster-state=existing');
    }
  }

  testAll(
    'gets past two wiped nodes that each started their own cluster, then replaces a dead node with a bare one',
    async () => {
      const wiped = ['cp4', 'cp5'];
      for (const node of wiped) {
        const alone = `s#--initial-cluster=.*#--initial-cluster=${node}=https://${addressOf(node)}:2380#`;
        const manifest = '/etc/kubernetes/manifests/etcd.yaml';
        await stage.shell(
          node,
          `sed -e '${alone}' -e '/initial-cluster-state/d' ${manifest} > /root/etcd.yaml && mv /root/etcd.yaml ${manifest}; sleep 3; rm -rf /var/lib/kubectl-etcd/member.json /var/lib/etcd/member; ${endEtcd}`,
        );
      }
      for (const node of wiped) {
        await stage.shell(
          node,
          'for i in $(seq 300); do ls -d /var/lib/etcd/member/snap/db && exit 0; sleep 0.2; done; exit 1',
        );
      }
      const refused = await past('member', 'remove', 'cp5', ...consent);
      expect(refused).toMatchObject({ code: 5 });
      expect(refused.stderr).toContain('try again with --wiped cp4');
      await member('remove', 'cp5', '--wiped', 'cp4');
      // The API server on cp4 has written its defaults to the new cluster, and a rejoin gives them up.
      await member('rejoin', 'cp4', '--allow-data-loss');

      await stage.shell(
        'cp5',
        'rm -rf /etc/kubernetes/pki/etcd /etc/kubernetes/pki/apiserver-etcd-client.* /etc/kubernetes/kubectl-etcd/*/etcd.yaml /var/lib/etcd /var/lib/etcd-kubectl-etcd',
      );
      await stage.lab.happens('power-cut', 'cp4');
      const undeclared = await past('member', 'replace', 'cp4', '--with', 'cp5', ...consent);
      expect(undeclared).toMatchObject({ code: 5 });
      expect(undeclared.stderr).toContain('--dead cp4');
      await member('replace', 'cp4', '--with', 'cp5', '--dead', 'cp4');
      await expectMembers('cp1', 'cp2', 'cp3', 'cp5');
      // cp4 returns with its old data, and stays out of the cluster until it is added again.
      await stage.lab.happens('boot', 'cp4');
      await stage.shell(
        'cp4',
        'for i in $(seq 300); do kubectl-etcd version > /dev/null && exit 0; sleep 0.2; done; exit 1',
      );
      await expectMembers('cp1', 'cp2', 'cp3', 'cp5');
      await member('add', 'cp4');
      await expectMembers('cp1', 'cp2', 'cp3', 'cp4', 'cp5');
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
    },
    2 * caseMs,
  );

  testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }));
});
