/**
 * Deploys the agents and their backups from files, on a lab without agents and with a real S3 server. The plugin only
 * checks and restores. The cases build on each other.
 */
import { afterAll, beforeAll, describe, expect } from '@jest/globals';
import { existsSync, mkdirSync } from 'node:fs';
import { join, relative } from 'node:path';
import { run } from '../lab/command.ts';
import { helmProgram } from '../lab/fetch-helm.ts';
import { loadAgentImage } from '../lab/load-image.ts';
import { checkout } from '../lab/where.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { everything, testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';
import { joinAsControlPlane } from './join.ts';
import { damageDatabases } from './outages.ts';
import { consent, restoreCaseMs as caseMs } from './restoring.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import { clusterName } from './stage.ts';
import {
  applied,
  applySecret,
  authorities,
  backups,
  chart,
  closeChartStage,
  openChartStage,
  expectFirstBackup,
  expectNoAgents,
  expectNoService,
  file,
  helm,
  helmTest,
  inNamespace,
  nextKey,
  nodes,
  oldKey,
  onEachNode,
  podLogs,
  stage,
  swift,
  sync,
  twoMinutesMs,
  untilInForce,
  upgrade,
  valuesFor,
} from './chart-stage.ts';
import { testEndsWhole } from './whole-cluster.ts';

if (everything) {
  beforeAll(helmProgram, caseMs);
  beforeAll(openChartStage, caseMs);
  afterAll(closeChartStage, caseMs);
}

describe('with Helm', () => {
  let withNextKey = '';

  testAll(
    'install leads to one CA and a verified backup within two minutes',
    async () => {
      await applySecret();
      const sinceMs = Date.now();
      done(await helm('install', 'kubectl-etcd', chart, '--create-namespace', '-f', valuesFor('helm'), '--wait'));
      await expectFirstBackup(sinceMs);
      expect(done(await helmTest()).stdout).toContain('Newest verified backup: demo-');
      const [first] = await backups();
      await eventually(async () => expect(await podLogs()).toContain(first?.name));
      const refused = expectCode(await stage.plugin(['schedule', 'set', 'main', '--every', '1h']), 5);
      expect(refused.stderr).toContain('change backups.schedules.main');
      expect(expectCode(await stage.plugin(['uninstall']), 5).stderr).toContain('helm uninstall');
    },
    caseMs,
  );

  testAll(
    'a bad value is reported, and changes nothing',
    async () => {
      await upgrade(valuesFor('helm', nextKey, { every: '1h', timeZone: 'Mars/Olympus' }));
      const reason = /backups\.schedules\.main: .*Mars\/Olympus/;
      const tested = expectCode(await helmTest(), 1);
      expect(tested.stdout + tested.stderr).toMatch(reason);
      expect(
        await stage.kubectl(...inNamespace, 'get', 'events', '--field-selector=reason=DeclarationRejected'),
      ).toMatch(reason);
      expect((await stage.plugin(['doctor'])).stdout.replaceAll(/\s+/g, ' ')).toMatch(reason);
      const metrics = await fetch(`http://${stage.lab.nodes[0]?.address ?? ''}:2382/metrics`);
      expect(await metrics.text()).toMatch(/backup-declaration-ignored.* 1$/m);
      await untilInForce(oldKey, '0 */2 * * *');
    },
    caseMs,
  );

  testAll(
    'upgrade changes the schedule and the key',
    async () => {
      await upgrade(valuesFor('helm', nextKey, { every: '1m', jitter: '0s' }));
      await untilInForce(nextKey, '*/1 * * * *');
    },
    caseMs,
  );

  testAll(
    'a new control-plane node takes over',
    async () => {
      const [authority] = await authorities();
      await stage.lab.happens('wipe', 'cp3');
      const { stdout: members } = await stage.lab.etcdctl('cp1', ['member', 'list']);
      done(await stage.lab.etcdctl('cp1', ['member', 'remove', /^(\w+), \w+, cp3,/m.exec(members)?.[1] ?? '']));
      await stage.kubectl('delete', 'node', 'cp3');
      await loadAgentImage(undefined);
      await joinAsControlPlane(stage, 'cp3', '--skip-phases=preflight');
      await eventually(async () => expect([...(await authorities())]).toEqual([authority]), twoMinutesMs);
      const [before] = await backups();
      const signal = (name: string) =>
        Promise.all(['cp1', 'cp2'].map((node) => stage.shell(node, `systemctl kill -s ${name} kubectl-etcd-agent`)));
      await signal('STOP');
      try {
        const done = `grep -hs '"kind":"backup"' /var/lib/kubectl-etcd/backup/* | grep -c '"result":"done"' || true`;
        const count = Number(await stage.shell('cp3', done));
        await eventually(
          async () => expect(Number(await stage.shell('cp3', done))).toBeGreaterThan(count),
          2 * twoMinutesMs,
        );
      } finally {
        await signal('CONT');
      }
      const later = (await backups()).filter(({ name }) => name > (before?.name ?? ''));
      withNextKey = later.find(({ takenFrom }) => takenFrom === 'cp3')?.name ?? '';
      expect(withNextKey).not.toBe('');
    },
    2 * caseMs,
  );

  testAll(
    'that backup is restored over SSH while the API server is down, without an access file',
    async () => {
      await stage.kubectl('create', 'configmap', 'later');
      await using ssh = await sshToNodes(stage);
      await damageDatabases(stage, nodes);
      expect((await stage.lab.kubectl(['get', 'nodes', '--request-timeout=3s'])).code).toBe(1);
      expect(existsSync(stage.accessFile)).toBe(false);
      const backup = [withNextKey, '--store', 'main', '--identity', file('next.txt', nextKey.identity)];
      const machines = ['--ssh', nodes.map((node) => `deploy@ssh-${node}`).join()];
      done(await stage.plugin(['restore', ...backup, ...machines, ...consent], { environment: { PATH: ssh.PATH } }));
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      expect(await stage.kubectl('get', 'configmaps', '-o', 'name')).not.toContain('later');
    },
    caseMs,
  );

  testAll(
    'rollback brings back the first schedule and key',
    async () => {
      done(await helm('rollback', 'kubectl-etcd', '1', '--wait'));
      await untilInForce(oldKey, '0 */2 * * *');
    },
    caseMs,
  );

  testAll(
    'a restore on a node brings back the retired key, which the agents do not use',
    async () => {
      await stage.shell('cp1', `umask 077; echo ${nextKey.identity} > /root/next.txt`);
      const restore = ['restore', withNextKey, '--store', 'main', '--identity', '/root/next.txt', ...consent];
      done(await stage.lab.on('cp1', ['/usr/local/bin/kubectl-etcd', ...restore], { timeoutMs: caseMs }));
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      expect(await stage.kubectl(...inNamespace, 'get', 'daemonset', '-o', 'yaml')).toContain(nextKey.recipient);
      const isReported = async () =>
        expect((await stage.plugin(['schedule', 'status'])).stdout).toContain('brought back an older declaration');
      await eventually(isReported, twoMinutesMs);
      await untilInForce(oldKey, '0 */2 * * *');
      await upgrade(valuesFor('helm'));
      done(await helmTest());
      done(
        await stage.plugin([
          'snapshot',
          'verify',
          'latest',
          '--store',
          'main',
          '--identity',
          file('old.txt', oldKey.identity),
        ]),
      );
    },
    2 * caseMs,
  );

  testAll(
    'with agent.keepKeys, after a prune and a redeploy, an earlier backup restores without extra flags',
    async () => {
      await upgrade(valuesFor('helm'), '--set', 'agent.keepKeys=true');
      done(await helmTest());
      const [authority, [earlier]] = [await authorities(), await backups()];
      done(await helm('uninstall', 'kubectl-etcd', '--wait', '--cascade', 'foreground'));
      await expectNoAgents({ hasKeys: true });
      const redeploy = () => upgrade(valuesFor('helm'), '--set', 'agent.limits.memory=2Gi');
      await redeploy();
      done(await helmTest());
      expect(await authorities()).toEqual(authority);

      const backup = [earlier?.name ?? '', '--store', 'main', '--identity', file('old.txt', oldKey.identity)];
      const { stdout, stderr } = done(await stage.plugin(['restore', ...backup, ...consent]));
      expect(stdout + stderr).toContain('apply your current values');
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      // A pod repeats its warning if its API server was down in between.
      const podsThatWarn = async () => new Set((await podLogs()).match(/^\S+(?= .*older than the agent's)/gm));
      await eventually(async () => expect((await podsThatWarn()).size).toBe(nodes.length), twoMinutesMs);
      expect(await stage.shell('cp1', 'systemctl show -p MemoryMax kubectl-etcd-agent')).toContain(`=${2 * 1024 ** 3}`);
      await redeploy();
      expect(done(await helmTest()).stdout).not.toContain('is not changed');
    },
    2 * caseMs,
  );

  testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }));

  testAll(
    'uninstall removes the service and the keys',
    async () => {
      done(await helm('uninstall', 'kubectl-etcd', '--wait'));
      await expectNoAgents();
    },
    caseMs,
  );
});

testAll(
  'the output of helm template, applied twice, does the same',
  async () => {
    await applySecret();
    await stage.kubectl(...inNamespace, 'delete', 'pod', 'kubectl-etcd-test', '--ignore-not-found');
    const sinceMs = Date.now();
    const values = ['-f', valuesFor('template'), '--set', 'monitoring.enabled=false'];
    const { stdout: objects } = done(await helm('template', 'kubectl-etcd', chart, ...values));
    await applied(objects);
    await applied(objects);
    await expectFirstBackup(sinceMs);
    expect(await stage.kubectl(...inNamespace, 'get', 'daemonset', '-o', 'jsonpath={..generation}')).toBe('1');
    await stage.kubectl('delete', '-f', file('applied.yaml', objects));
    await expectNoAgents();
  },
  caseMs,
);

describe('as Argo CD deploys it', () => {
  testAll(
    'a mistyped bucket fails the sync',
    async () => {
      await applySecret();
      expect(await sync('--set', 'backups.stores.main.url=s3://typo/argo')).toMatch(
        /^Failed .*no bucket typo.*backups\.stores\.main\.url/s,
      );
      await eventually(async () => expect(await podLogs()).toContain('no bucket typo'));
      await eventually(async () => expect((await authorities()).size).toBe(1));
    },
    caseMs,
  );

  testAll(
    'the agents move into their pods, and back up and restore from there',
    async () => {
      const authority = await authorities();
      expect(await sync('--set', 'agent.runIn=pod')).toMatch(/^Succeeded/);
      await expectNoService({ hasKeys: true });
      expect(await authorities()).toEqual(authority);
      await stage.kubectl('create', 'configmap', 'after-backup');
      done(await stage.plugin(['restore', 'latest', '--identity', file('old.txt', oldKey.identity), ...consent]));
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      expect(await stage.kubectl('get', 'configmaps', '-o', 'name')).not.toContain('after-backup');
    },
    2 * caseMs,
  );

  testAll(
    'the agents move back to the host, and remove themselves if their pods are force-deleted',
    async () => {
      expect(await sync()).toMatch(/^Succeeded/);
      await eventually(() => onEachNode('systemctl is-active kubectl-etcd-agent'));
      await stage.kubectl(...inNamespace, 'delete', 'daemonset', 'kubectl-etcd-agent', '--cascade=orphan');
      await stage.kubectl(...inNamespace, 'delete', 'pods', '--all', '--force');
      await expectNoAgents();
      await onEachNode('journalctl -u kubectl-etcd-agent | grep "removes itself"');
    },
    caseMs,
  );
});

testAll(
  'kustomize does the same',
  async () => {
    await applySecret();
    const sinceMs = Date.now();
    const folder = join(stage.work, 'overlay');
    mkdirSync(folder);
    await run(['cp', valuesFor('kustomize'), folder]);
    const manifests = relative(folder, join(checkout, 'manifests'));
    const configMapGenerator = [{ name: 'kubectl-etcd-values', files: ['values.yaml'] }];
    file(
      'overlay/kustomization.yaml',
      JSON.stringify({ resources: [manifests], components: [`${manifests}/declared`], configMapGenerator }),
    );
    await stage.kubectl('apply', '-k', folder);
    await expectFirstBackup(sinceMs);
    expect(done(await stage.plugin(['status'])).stdout).toContain(clusterName);
    await stage.kubectl('delete', '-k', folder);
    await expectNoAgents();
  },
  caseMs,
);

testAll(
  'Helm adopts a cluster that install has set up, and install then leaves its objects alone',
  async () => {
    await applySecret();
    done(await stage.install());
    const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--encrypt-to', nextKey.recipient];
    const secret = ['--credentials-secret', 'kubectl-etcd/s3-credentials'];
    done(await stage.plugin(['store', 'add', 'main', 's3://etcd-backups/adopted', ...server, ...secret]));
    done(await stage.plugin(['schedule', 'set', 'main', '--every', '1d']));
    done(await stage.plugin(['schedule', 'run', 'main']));
    const [authority, [first]] = [await authorities(), await backups()];

    await stage.kubectl(...inNamespace, 'delete', 'daemonset', 'kubectl-etcd-agent');
    done(await helm('install', 'kubectl-etcd', chart, '-f', valuesFor('adopted'), '--take-ownership', '--wait'));
    await untilInForce(oldKey, '0 */2 * * *');
    done(await helmTest());
    expect(await authorities()).toEqual(authority);
    expect(await backups()).toContainEqual(expect.objectContaining({ name: first?.name }));
    done(await stage.plugin(['status', '--access', stage.accessFile]));

    const owners = () =>
      stage.kubectl(...inNamespace, 'get', 'daemonset,role,serviceaccount', '-o', 'jsonpath={..generation}{..manager}');
    const before = await owners();
    expect(done(await stage.install()).stderr).toContain('leaves their objects alone');
    expect(expectCode(await stage.plugin(['install', '--port', '2390']), 5).stderr).toContain(
      'change port in the values',
    );
    expect(await owners()).toBe(before);
  },
  2 * caseMs,
);
