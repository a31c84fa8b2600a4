import { describe, expect, test, beforeEach } from '@jest/globals';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import type { ResolvedMoment } from '../../plugin/stores/catalog/catalog.ts';
import { testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';
import { untilEtcd } from './injuries.ts';
import {
  before,
  consent,
  kills,
  restoreCaseMs as caseMs,
  Restoring,
  type Report,
  say,
  untilBegun,
} from './restoring.ts';
import type { Stage } from './stage.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { useStageToSpoil } from './own-lab.ts';

describe('restore', () => {
  let restoring: Restoring;
  let stage: Stage;

  useStageToSpoil({}, async (ready) => {
    stage = ready;
    restoring = await Restoring.open(stage);
  });

  describe('without the plugin or an open port', () => {
    beforeEach(() => restoring.writeLater(), caseMs);

    /** Adds a routing rule on all nodes while `work` runs. */
    async function withRule<Value>(rule: string, work: () => Promise<Value>): Promise<Value> {
      await using cleanup = new AsyncDisposableStack();
      for (const node of restoring.nodes) {
        await stage.shell(node, `ip rule add ${rule}`);
        cleanup.defer(async () => {
          await stage.shell(node, `ip rule del ${rule}`);
        });
      }
      return await work();
    }

    testAll(
      'restores when the plugin can reach nothing but the API server',
      async () => {
        const { snapshot } = restoring;
        const ran = await withRule('to 10.99.0.1 ipproto tcp sport 2378 blackhole', async () => {
          const withoutAccessFile = { environment: { HOME: join(stage.work, 'stranger') } };
          const dry = await stage.plugin(['restore', snapshot, ...consent, '--dry-run'], withoutAccessFile);
          done(dry);
          expect(dry.stdout).toContain('only through the API server');
          return await restoring.restore('-o', 'json');
        });
        await restoring.expectRestored(ran);
        expect(ran.stderr).toContain('Waiting for the API server to come back');
        say('through the API server', ran);
      },
      caseMs,
    );

    testAll(
      'finishes a restore whose plugin is killed just after the first stop',
      async () => {
        const ran = await restoring.whenBegun('stop-control-plane.cp1.stop', (kill) => {
          kill();
          return Promise.resolve();
        });
        expect(ran).toMatchObject({ signal: 'SIGKILL', stderr: expect.not.stringContaining('exchange done') });
        for (const endMs = Date.now() + caseMs / 2; Date.now() < endMs && (await restoring.openOperation()) !== '';) {
          await sleep(5_000);
        }
        await restoring.expectWell();
        await restoring.expectServed();
      },
      caseMs,
    );

    testAll(
      'rolls back by itself if a step fails after SIGTERM has ended the plugin',
      async () => {
        let terminate = (): unknown => undefined;
        const [ran] = await Promise.all([
          stage.plugin(['restore', restoring.snapshot, ...consent], {
            meanwhile: (child) => void (terminate = () => child.kill('SIGTERM')),
          }),
          // Without the data that it has built, cp3 fails in the exchange.
          untilBegun(stage, 'stop-control-plane.cp3.stop').then(() => {
            terminate();
            return stage.shell(
              'cp3',
              'rm -r /var/lib/etcd-kubectl-etcd/*/kubectl-etcd-new || rm -r /var/lib/etcd/.kubectl-etcd/*/kubectl-etcd-new',
            );
          }),
        ]);
        expect(expectCode(ran, 6).stderr).toContain('has not stopped it');
        for (const endMs = Date.now() + caseMs / 2; Date.now() < endMs && (await restoring.openOperation()) !== '';) {
          await sleep(2_000);
        }
        await restoring.expectWell();
        expect(await restoring.laterIsThere()).toBe(true);
      },
      caseMs,
    );

    testAll(
      "restores through the plugin's connections when the port is closed between the nodes",
      async () => {
        const ran = await withRule('to 10.99.0.8/29 ipproto tcp sport 2378 blackhole', () =>
          restoring.restore('-o', 'json'),
        );
        await restoring.expectRestored(ran);
        expect(ran.stderr).toContain('cp1 cannot reach the agent on cp2, cp3');
        say('with a relay', ran);
      },
      caseMs,
    );
  });

  test(
    'shows what will be lost, brings back a deleted namespace, and drops later writes',
    async () => {
      await restoring.writeLater();
      await stage.kubectl('delete', 'namespace', before);
      const dry = await stage.plugin(['restore', restoring.snapshot, '--dry-run']);
      expect(dry.stdout).toMatch(/Loses: .*configmap/);
      expect(dry.stdout).toMatch(/Brought back: .*namespace restore-before/);
      expect(await restoring.laterIsThere()).toBe(true);
      const ran = await restoring.restore('-o', 'json');
      await restoring.expectRestored(ran);
      const report = JSON.parse(ran.stdout) as Report;
      expect(report.etcdDownMs).toBeLessThan(report.apiServerDownMs);
      expect(await stage.kubectl('-n', 'kube-system', 'get', 'configmap', 'kubeadm-config', '-o', 'yaml')).toMatch(
        /initial-cluster-state\W+(?:value: )?existing/,
      );
      const kept = await stage.plugin(['kept', 'list']);
      for (const node of restoring.nodes) {
        expect(kept.stdout).toMatch(new RegExp(`^${node} +${report.operation} +old data`, 'm'));
        expect(await stage.shell(node, 'grep -rl restore-later /var/lib/etcd* || true')).toContain(report.operation);
      }
    },
    caseMs,
  );

  testAll(
    'rolls back from a node after the plugin is killed midway',
    async () => {
      await restoring.writeLater();
      const ran = await restoring.whenBegun('stop-etcd.cp2.stop', kills);
      expect(ran.signal).toBe('SIGKILL');
      const id = await restoring.openOperation();
      const back = await stage.there('cp2', ['operation', 'rollback', id, ...consent]);
      done(back);
      await stage.lab.untilHealthy({ timeoutMs: 120_000 });
      expect(await restoring.laterIsThere()).toBe(true);
      await restoring.expectWell();
    },
    caseMs,
  );

  testAll(
    'reports an outage while an unfinished restore keeps the API servers stopped',
    async () => {
      await restoring.whenBegun('stop-control-plane.cp3.stop', kills);
      const ask = (...argv: string[]) => stage.plugin([...argv, '--access', stage.accessFile]);
      const doctor = await pollUntil({ timeoutMs: 60_000, intervalMs: 1_000 }, async (hasTimedOut) => {
        const ran = await ask('doctor');
        return ran.stdout.includes('API server on cp1, cp2, cp3') || hasTimedOut() ? ran : keepPolling;
      });
      const status = await ask('status');
      const back = done(await ask('operation', 'rollback', await restoring.openOperation(), ...consent));
      await stage.lab.untilHealthy({ timeoutMs: 120_000 });
      expect(expectCode(doctor, 1).stdout).toMatch(/CRITICAL +operation \S+ is not finished[^]*so Kubernetes is down/);
      expect(status.stdout).toContain('NO API SERVER');
      expect(back.stderr).toContain('may need a minute');
    },
    caseMs,
  );

  // Before any reboot, because uninstall needs the agents' pods.
  testAll(
    'suggests install after restoring a snapshot from before the agents were installed',
    async () => {
      const own = restoring.snapshot;
      done(await stage.plugin(['uninstall', ...consent]));
      const etcdctl =
        'ETCDCTL_API=3 /opt/lab/etcdctl --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt ' +
        '--key=/etc/kubernetes/pki/etcd/server.key --endpoints=https://127.0.0.1:2379 snapshot save /root/older.db > /dev/null && base64 /root/older.db';
      const text = await stage.shell('cp1', etcdctl);
      restoring.snapshot = join(stage.work, 'older.db');
      writeFileSync(restoring.snapshot, Buffer.from(text, 'base64'));
      await stage.untilWell();
      const ran = await restoring.restore();
      done(ran);
      expect(ran.stderr).toMatch(
        /Still to do: the snapshot was taken before the agents were installed.*kubectl etcd install/,
      );
      expectCode(await stage.plugin(['status', '--access', stage.accessFile]), 0);
      restoring.snapshot = own;
      await stage.untilWell();
    },
    caseMs,
  );

  testAll(
    'with the API servers down, refuses if a kubelet is stopped, but works after a kubelet restart or a reboot',
    async () => {
      await restoring.writeLater();
      await wipeAll();
      await stage.shell('cp1', 'pkill -9 -x kube-apiserver || true');
      await stage.shell('cp2', 'systemctl stop kubelet');
      const refused = await restoring.restore();
      expect(expectCode(refused, 5).stderr).toContain('kubelet is not running');
      await stage.shell('cp2', 'systemctl start kubelet');
      await stage.shell('cp3', 'systemctl restart kubelet');
      await stage.lab.happens('power-cut', 'cp1');
      await stage.lab.happens('boot', 'cp1');
      await restoring.untilReached();
      await restoring.expectRestored(await restoring.restore());
    },
    caseMs,
  );

  testAll(
    'refuses a corrupt or truncated snapshot, a wrong cluster name or missing consent, and stops nothing',
    async () => {
      const pids = await restoring.etcdPids();
      const bytes = readFileSync(restoring.snapshot);
      const flipped = Buffer.from(bytes);
      flipped[20_000] = (flipped[20_000] ?? 0) ^ 1;
      for (const [name, content] of [
        ['flipped', flipped],
        ['cut', bytes.subarray(0, -4096)],
      ] as const) {
        const file = join(stage.work, `${name}.db`);
        writeFileSync(file, content);
        const ran = await stage.plugin(['restore', file, ...consent]);
        expect({ name, ...ran }).toMatchObject({ code: 5, stderr: expect.stringMatching(/is damaged/) });
      }
      const wrong = await stage.plugin(['restore', restoring.snapshot, ...consent, '--different-cluster', 'other']);
      expect(wrong).toMatchObject({ code: 5 });
      const unnamed = await stage.plugin(['restore', restoring.snapshot, '--yes', '--cluster-name', 'other']);
      expect(unnamed).toMatchObject({ code: 5 });
      expect((await stage.plugin(['restore', restoring.snapshot])).stderr).toMatch(
        /cannot ask for confirmation: no terminal/,
      );
      expect(await restoring.etcdPids()).toEqual(pids);
      await restoring.expectWell();
    },
    caseMs,
  );

  testAll(
    'goes back to a second between two increments',
    async () => {
      const plugin = async (line: string) => done(await stage.plugin(line.split(' ')));
      const create = (name: string) => stage.kubectl('-n', before, 'create', 'configmap', name);
      const fromStore = '--store moments --identity moments.txt';
      writeFileSync(join(stage.work, 'moments.txt'), await generateIdentity(), { mode: 0o600 });
      const recipient = await identityToRecipient(readFileSync(join(stage.work, 'moments.txt'), 'utf8'));
      await plugin(`store add moments node:///var/backups/moments --encrypt-to ${recipient}`);
      await plugin('schedule set moments --store moments --every 1d --increments 10s');
      await plugin('schedule run moments');
      await sleep(2_000);
      await create('wanted');
      await sleep(1_000);
      const moment = new Date().toISOString();
      await sleep(1_000);
      await create('mistake');
      await stage.kubectl('-n', before, 'delete', 'configmap', 'wanted');
      await eventually(() => plugin(`snapshot get latest configmap/mistake -n ${before} ${fromStore}`));

      const undeleted = await plugin(`undelete configmap/wanted -n ${before} --at ${moment} ${fromStore} --dry-run`);
      const plan = await plugin(`restore latest@${moment} ${fromStore} --dry-run -o json`);
      const ran = await plugin(`restore latest@${moment} ${fromStore} ${consent.join(' ')} -o json`);
      const { moment: used } = JSON.parse(plan.stdout) as { moment: ResolvedMoment };
      expect(used).toMatchObject({ snapshot: expect.stringMatching(/\.inc\.zst\.age@r\d+$/), olderBy: null });
      expect(undeleted.stderr).toContain(`Using configmaps/wanted as of revision ${used.revision}`);
      const names = await stage.kubectl('-n', before, 'get', 'configmaps', '-o', 'name');
      expect([names.includes('wanted'), names.includes('mistake')]).toEqual([true, false]);
      say('to a second', ran);
      await plugin('schedule remove moments');
      await restoring.expectWell();
    },
    caseMs,
  );

  testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }), { usual: true });

  // Last, because it leaves copies of manifests, which doctor warns about, and a WAL that a reboot would erase.
  testAll(
    'handles symlinked and mounted data directories, a WAL on another file system, and odd or copied manifests',
    async () => {
      const folder = '/etc/kubernetes/manifests';
      const stop = `mv ${folder}/etcd.yaml /root/ && for i in $(seq 300); do pidof etcd > /dev/null || break; sleep 0.2; done`;
      const withLog =
        `sed 's|^    - --data-dir=.*|&\\n    - --wal-dir=/wal|; s|^    volumeMounts:|&\\n    - {mountPath: /wal, name: wal}|; ` +
        `s|^  volumes:|&\\n  - {hostPath: {path: /srv/wal, type: Directory}, name: wal}|' /root/etcd.yaml > ${folder}/etcd.yaml`;
      const linked = [
        stop,
        'mkdir -p /srv/data /srv/wal && mount -t tmpfs -o size=500m tmpfs /srv/wal',
        'cp -a /var/lib/etcd/member /srv/data/ && mv /srv/data/member/wal/* /srv/wal/ && rmdir /srv/data/member/wal',
        'chmod 700 /srv/data /srv/wal && mv /var/lib/etcd /root/etcd-before && ln -s /srv/data /var/lib/etcd',
        withLog,
        `cp ${folder}/etcd.yaml ${folder}/etcd.yaml.bak`,
        `cp ${folder}/kube-scheduler.yaml ${folder}/kube-scheduler.old`,
      ];
      const odd = [
        stop,
        `sed 's|    - --data-dir=\\(.*\\)|    - --data-dir # where it is\\n    - \\1|; 1i # an odd one' /root/etcd.yaml > ${folder}/99-database.yml`,
      ];
      await Promise.all([stage.shell('cp3', linked.join(' && ')), stage.shell('cp2', odd.join(' && '))]);
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      await restoring.writeLater();
      done(await restoring.restore());
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      await restoring.expectServed();
      expect(await stage.shell('cp3', 'readlink /var/lib/etcd; ls -A /srv/data')).toBe('/srv/data\nmember\n');
      expect(await stage.shell('cp3', 'ls -A /srv/data/member /srv/wal | grep -v "^.*[.]tmp$"')).toMatch(/\.wal\n/);
      for (const name of ['etcd.yaml', 'etcd.yaml.bak']) {
        expect(await stage.shell('cp3', `cat ${folder}/${name}`)).toMatch(/--initial-cluster-state=existing/);
      }
      const kept = (await stage.plugin(['kept', 'list'])).stdout;
      expect(kept).toMatch(/^cp3 .*old data .*\/srv\/data-kubectl-etcd\//m);
      expect(kept).toMatch(/^cp3 .*old write-ahead log .*\/srv\/wal\/\.kubectl-etcd\//m);

      const manifest = await stage.shell('cp2', `cat ${folder}/99-database.yml`);
      expect(manifest).toMatch(/^# an odd one\n/);
      expect(manifest).toMatch(/- --data-dir # where it is\n/);
      expect(manifest).toMatch(/--initial-cluster-state=existing/);
      expect(await stage.shell('cp2', 'ls -A /var/lib/etcd')).toBe('.kubectl-etcd\nlost+found\nmember\n');
    },
    caseMs,
  );

  /** Deletes etcd's data on all nodes, so that no API server can become ready. */
  async function wipeAll(): Promise<void> {
    for (const node of restoring.nodes) await stage.shell(node, 'mv /etc/kubernetes/manifests/etcd.yaml /root/');
    for (const node of restoring.nodes) await untilEtcd(stage, node, 'gone');
    for (const node of restoring.nodes) {
      await stage.shell(node, 'rm -rf /var/lib/etcd/member && mv /root/etcd.yaml /etc/kubernetes/manifests/');
    }
  }
});
