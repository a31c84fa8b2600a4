/**
 * Restores the lab without a dead node, then boots that node: its kubelet starts the static pods, and its agent knows
 * nothing of the restore. At the end, the node dies during a restore. The cases build
 * on each other.
 */
import { describe, expect, test } from '@jest/globals';
import { testAll } from '../support/local/tier.ts';
import { expectStopped } from './injuries.ts';
import { consent, restoreCaseMs as caseMs, Restoring, say, type Report } from './restoring.ts';
import type { Stage } from './stage.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { printedWay } from '../support/local/printed-ways.ts';
import { useStageToSpoil } from './own-lab.ts';

const dead = 'cp3';
const living = ['cp1', 'cp2'];
const fencedTimeoutMs = 10_000;
// Matches the agent that runs as a systemd unit on the host. DaemonSet pods don't come back without an API server.
const agentRuns = "pgrep -f '[k]ubectl-etcd-agent.cjs serve' > /dev/null";

describe('a node left out of a restore', () => {
  let restoring: Restoring;
  let stage: Stage;
  let id = '';

  useStageToSpoil({}, async (ready) => {
    stage = ready;
    restoring = await Restoring.open(stage);
    await restoring.writeLater();
  });

  test(
    'can be left out only when it is unreachable and declared dead',
    async () => {
      const refused = async (reason: RegExp, ...flags: string[]) => {
        const ran = await restoring.restore(...flags);
        expectCode(ran, 5);
        expect(ran.stderr).toMatch(reason);
      };
      await refused(/listed in --dead, but its agent answers\n +node +cp3/, '--dead', dead);
      await refused(/left out, but its etcd is running\n +node +cp3/, '--nodes', 'cp1,cp2');
      await refused(/cp2, cp3 would be left out, and could continue/, '--nodes', 'cp1');
      await stage.lab.happens('power-cut', dead);
      await refused(/if the node is gone for good and powered off, add --dead cp3/);

      const ran = await restoring.restore('--nodes', 'cp1,cp2', '--dead', dead, '-o', 'json');
      done(ran);
      say('without cp3', ran);
      const report = JSON.parse(ran.stdout) as Report;
      id = report.operation;
      expect(report.aftermath[0]?.what).toMatch(/^cp3 was left out, and is fenced/);
      await restoring.expectServed();
      const members = await stage.lab.etcdctl('cp1', ['member', 'list']);
      expect(members.stdout.match(/ cp\d(?=,)/g)?.sort()).toEqual([' cp1', ' cp2']);
    },
    caseMs,
  );

  test(
    'stops etcd and the API server within 10 s of reconnecting, and keeps its data',
    async () => {
      // Keep the node unplugged while its kubelet starts the old pods.
      await stage.lab.happens('unplug', dead);
      await stage.lab.happens('boot', dead);
      // A freshly started kubelet may start etcd a second time.
      const both = `${agentRuns} && pidof etcd > /dev/null`;
      const plugged = (
        await stage.shell(dead, `for i in $(seq 600); do ${both} && date +%s%3N && exit 0; sleep 0.2; done; exit 1`)
      ).trim();
      await stage.lab.happens('plug', dead);
      expect(await msUntilStopped(plugged)).toBeLessThan(fencedTimeoutMs);
      expect(await restoring.manifestsOn(dead)).toBe('');
      expect(await stage.shell(dead, 'ls -A /var/lib/etcd /var/lib/etcd/member')).toMatch(/member\n[^]*snap\nwal\n/);
      await stage.shell(dead, `! ls /var/lib/etcd-kubectl-etcd/${id}`);
      // The new cluster is unaffected.
      await restoring.expectServed();
    },
    caseMs,
  );

  test(
    'shows as fenced in status, operation and kept, and is refused by restore',
    async () => {
      const status = await stage.plugin(['status', '--access', stage.accessFile]);
      expect(status.stdout + status.stderr).toContain(
        `cp3: fenced by operation ${id}, which left it out; its agent keeps etcd and the API server stopped`,
      );
      const list = await stage.plugin(['operation', 'list']);
      expect(list.stderr).toMatch(
        new RegExp(`^${id}   cp3 has been fenced since .*kubectl etcd member rejoin cp3`, 'm'),
      );
      const show = await stage.plugin(['operation', 'show', id]);
      expect(show.stdout).toMatch(/Still to do:\n +cp3 was left out, and is fenced/);
      expect(show.stderr).toMatch(/cp3 has been fenced since/);
      const kept = await stage.plugin(['kept', 'list']);
      for (const component of ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler']) {
        expect(kept.stdout).toMatch(
          new RegExp(
            `^cp3 +${id} +manifest of ${component}, stopped by the fence .*/etc/kubernetes/kubectl-etcd/${id}/${component}.yaml`,
            'm',
          ),
        );
      }
      // `kept delete --all` keeps the fenced node's manifests, and a restore refuses the node.
      done(await stage.plugin(['kept', 'delete', '--all', ...consent]));
      expect((await stage.plugin(['kept', 'list'])).stdout).toMatch(/^cp3 .*etcd\.yaml/m);
      const again = await restoring.restore('--nodes', 'cp1,cp2,cp3');
      expect(again).toMatchObject({ code: 5 });
      expect(again.stderr).toMatch(/this node is fenced by/);
      // Since Kubernetes 1.33 a kubelet talks to its local API server. That server is stopped, so the kubelet never
      // reports the agent's pod.
      const kubelet = await stage.shell(dead, 'cat /etc/kubernetes/kubelet.conf');
      const address = stage.lab.nodes.find(({ name }) => name === dead)?.address ?? '';
      expectCode(await stage.install(), kubelet.includes(address) ? 3 : 0);
      expect(await restoring.manifestsOn(dead)).toBe('');
    },
    caseMs,
  );

  testAll(
    'stays stopped after a manifest is put back, the agent is killed or the node reboots',
    async () => {
      const put = `cp /etc/kubernetes/kubectl-etcd/${id}/etcd.yaml /etc/kubernetes/manifests/etcd.yaml`;
      await stage.shell(dead, `${put}; pkill -9 -f '[k]ubectl-etcd-agent.cjs serve'; sleep 15; ! pidof etcd`);
      expect(await restoring.manifestsOn(dead)).toBe('');
      await stage.lab.happens('power-cut', dead);
      await stage.lab.happens('boot', dead);
      await expectStopped(stage, dead, ['etcd', 'kube-apiserver'], 30);
      await restoring.expectServed();
    },
    caseMs,
  );

  testAll(
    'can be left out of the next restore with --nodes',
    async () => {
      await restoring.writeLater();
      const ran = await restoring.restore('--nodes', living.join(','), '-o', 'json');
      done(ran);
      await restoring.expectServed();
      done(await stage.plugin(['member', 'rejoin', dead, '--allow-data-loss', ...consent]));
      await expectWholeCluster({ lab: stage.lab, run: stage.plugin });
    },
    caseMs,
  );

  testAll(
    'can be one that dies during the restore, which is then fenced and abandons the operation when it returns',
    async () => {
      await restoring.writeLater();
      const stopped = await restoring.whenBegun(`exchange.${dead}.exchange`, () =>
        stage.lab.happens('power-cut', dead),
      );
      expectCode(stopped, 6);
      id = await restoring.openOperation();
      const refused = await stage.plugin(['operation', 'resume', id]);
      expect(refused).toMatchObject({ code: 5 });
      expect(refused.stderr).toContain(`--dead ${dead}`);
      const ran = await stage.plugin([...printedWay(stopped.stderr, 'resume without'), '-o', 'json']);
      done(ran);
      say('gone on without cp3', ran);
      await restoring.expectServed();
      const members = await stage.lab.etcdctl('cp1', ['member', 'list']);
      expect(members.stdout.match(/ cp\d(?=,)/g)?.sort()).toEqual([' cp1', ' cp2']);

      await stage.lab.happens('boot', dead);
      await stage.shell(
        dead,
        `for i in $(seq 600); do grep -q '"closed".*"abandoned"' /var/lib/kubectl-etcd/operations/${id}/journal.jsonl && exit 0; sleep 0.2; done; exit 1`,
      );
      await expectStopped(stage, dead, ['etcd', 'kube-apiserver'], 20);
      expect(await restoring.manifestsOn(dead)).toBe('');
      expect(await restoring.openOperation()).toBe('');
      await restoring.expectServed();
      done(await stage.plugin(['member', 'rejoin', dead, ...consent]));
      await expectWholeCluster({ lab: stage.lab, run: stage.plugin });
    },
    caseMs,
  );

  /**
   * Returns the time from `begun`, on the node's clock, until etcd and the API server stop and stay stopped for ten
   * seconds.
   */
  async function msUntilStopped(begun: string): Promise<number> {
    const watch =
      'gone=; for i in $(seq 600); do now=$(date +%s%3N); ' +
      'if pidof etcd kube-apiserver > /dev/null; then gone=; else gone=${gone:-$now}; fi; ' +
      '[ -n "$gone" ] && [ $((now-gone)) -ge 10000 ] && { echo $((gone-' +
      `${begun})); exit 0; }; ` +
      'sleep 0.1; done; echo they still run; exit 1';
    const ms = Number(await stage.shell(dead, watch));
    process.stderr.write(`    fenced ${ms} ms after it was plugged in\n`);
    return ms;
  }
});
