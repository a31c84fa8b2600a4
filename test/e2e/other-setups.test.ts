/**
 * One cluster whose three nodes all differ from a standard kubeadm setup: cp1's etcd reads a configuration file, cp2
 * has a second etcd for events, and cp3 has lost its disk and started its own empty cluster. The cases build on each
 * other.
 */
import { describe, expect, test } from '@jest/globals';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { endEtcd } from './injuries.ts';
import type { Lab } from '../lab/cluster.ts';
import { consent, restoreCaseMs as caseMs, Restoring } from './restoring.ts';
import { clusterName, type Stage } from './stage.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { useStageToSpoil } from './own-lab.ts';

const manifest = '/etc/kubernetes/manifests/etcd.yaml';
const configFile = '/etc/kubernetes/pki/etcd/etcd.conf.yaml';
const eventsManifest = '/etc/kubernetes/manifests/etcd-events.yaml';
const tls = ['cert-file', 'key-file', 'trusted-ca-file', 'client-cert-auth'];

/**
 * Converts the flags of kubeadm's manifest to a configuration file, which names the TLS settings differently and gives
 * durations in nanoseconds.
 */
function configurationOf(text: string): string {
  const flags = new Map(
    [...text.matchAll(/^ *- --([a-z-]+)=(.*)$/gm)].map(([, name = '', value = '']) => [name, value]),
  );
  const section = (prefix: string) =>
    tls.map((name) => {
      const value = flags.get(`${prefix}${name}`) ?? '';
      flags.delete(`${prefix}${name}`);
      return `  ${name}: ${value}\n`;
    });
  const written = (value: string) => value.replace(/^(\d+)s$/, '$1000000000');
  const sections = ['peer-transport-security:\n', ...section('peer-'), 'client-transport-security:\n', ...section('')];
  return [...[...flags].map(([name, value]) => `${name}: ${written(value)}\n`), ...sections].join('');
}

const addressOf = (lab: Lab, node: string) => lab.nodes.find(({ name }) => name === node)?.address ?? '';

async function readsConfigurationFile({ shell }: Stage, node: string): Promise<void> {
  const text = await shell(node, `cat ${manifest}`);
  const command = text.replace(/(?:^ *- --.*\n)+/m, `    - --config-file=${configFile}\n`);
  await shell(node, `printf %s '${configurationOf(text)}' > ${configFile}`);
  // Write outside the kubelet's directory, so that it can't read a partial file.
  await shell(node, `printf %s '${command}' > /root/etcd.yaml && mv /root/etcd.yaml ${manifest}`);
}

/** Adds a second etcd for events on separate ports, as kOps and others do. */
async function hasEtcdForEvents({ shell, lab }: Stage, node: string): Promise<void> {
  const text = (await shell(node, `cat ${manifest}`))
    .replaceAll(/:23(79|80|81)\b/g, ':24$1')
    .replaceAll('/var/lib/etcd', '/var/lib/etcd-events')
    .replace(/^( *name: )etcd$/m, '$1etcd-events')
    .replace(/^( *component: )etcd$/m, '$1etcd-events')
    .replace(/(port: )2381$/gim, '$12481')
    .replace(/(--initial-cluster=).*/, `$1${node}=https://${addressOf(lab, node)}:2480`)
    .replace(/^ *- --initial-cluster-state=.*\n/m, '');
  await shell(node, `printf %s '${text}' > /root/events.yaml && mv /root/events.yaml ${eventsManifest}`);
}

/**
 * Wipes a node and gives it the single-member manifest of kubeadm init. Also deletes the agent's record of the old
 * data, or the agent would stop etcd.
 */
async function foundsEmptyCluster({ shell, lab }: Stage, node: string): Promise<void> {
  const alone = `s#--initial-cluster=.*#--initial-cluster=${node}=https://${addressOf(lab, node)}:2380#`;
  await shell(
    node,
    `sed -e '${alone}' -e /initial-cluster-state/d ${manifest} > /root/etcd.yaml && mv /root/etcd.yaml ${manifest}`,
  );
  await shell(node, 'sleep 3; systemctl mask --runtime --now kubectl-etcd-agent');
  await shell(node, `rm -rf /var/lib/kubectl-etcd/member.json /var/lib/etcd/member; ${endEtcd}`);
  await shell(node, 'for i in $(seq 300); do [ -e /var/lib/etcd/member/snap/db ] && exit 0; sleep 0.2; done; exit 1');
  await shell(node, 'systemctl unmask --runtime kubectl-etcd-agent; systemctl start kubectl-etcd-agent');
  await shell(node, "for i in $(seq 300); do ss -ltn | grep -q ':2378 ' && exit 0; sleep 0.2; done; exit 1");
}

describe('three nodes with non-standard setups', () => {
  let restoring: Restoring;
  let stage: Stage;
  const past = (...argv: string[]) => stage.plugin([...argv, '--access', stage.accessFile]);
  const eventsEtcd = (...argv: string[]) => stage.lab.etcdctl('cp2', ['--endpoints=https://127.0.0.1:2479', ...argv]);

  useStageToSpoil({}, async (ready) => {
    stage = ready;
    restoring = await Restoring.open(stage);
    await readsConfigurationFile(stage, 'cp1');
    await stage.lab.untilHealthy({ timeoutMs: 120_000 });
    await hasEtcdForEvents(stage, 'cp2');
    await foundsEmptyCluster(stage, 'cp3');
    await stage.shell(
      'cp2',
      `for i in $(seq 300); do [ $(pidof etcd | wc -w) = 2 ] && exit 0; sleep 0.2; done; exit 1`,
    );
  });

  test(
    'identifies and saves the cluster of cp1 and cp2, without the events etcd',
    async () => {
      expectCode(await eventsEtcd('put', '/events/1', 'x'), 0);
      const status = await past('status');
      expectCode(status, 3);
      expect(status.stdout).toMatch(/MEMBERS 2 of 3 healthy/);
      expect(status.stdout).toMatch(/^cp3 .*has its own cluster/m);

      const saved = await past('snapshot', 'save', 'odd.db');
      done(saved);
      const { node } = JSON.parse(readFileSync(join(stage.work, 'odd.db.json'), 'utf8')) as { node: string };
      expect(['cp1', 'cp2']).toContain(node);

      // Only cp2 knows about the second etcd.
      const told = await past('snapshot', 'save', 'told.db', '--node', 'cp2');
      expect(told.stderr).toMatch(/not contain the data of etcd-events/);

      const { stdout: advice } = await past('doctor');
      expect(advice).toMatch(/^CRITICAL +cp3 is a cluster of its own/m);
      expect(advice).not.toMatch(/kubectl etcd (?:recover|restore)|\bmv \S*\/manifests|rm -/);
    },
    caseMs,
  );

  test(
    'diagnoses and defragments the events etcd with --etcd',
    async () => {
      const events = ['--etcd', 'etcd-events.yaml'];
      expect((await past('doctor', ...events)).stdout).toMatch(/-etcd-events: .*\(1 voting member\)/);
      const inode = async (name: string) => await stage.shell('cp2', `stat -c %i /var/lib/${name}/member/snap/db`);
      const before = await Promise.all([inode('etcd'), inode('etcd-events')]);
      done(await past('defrag', 'cp2', ...events, '--yes', '--cluster-name', `${clusterName}-etcd-events`));
      // Defragmentation writes a new file.
      expect(await inode('etcd')).toBe(before[0]);
      expect(await inode('etcd-events')).not.toBe(before[1]);
    },
    caseMs,
  );

  test(
    'rejoins cp3 once the user gives up the writes to its own cluster',
    async () => {
      const onlyThere = async () => (await stage.lab.etcdctl('cp3', ['get', '/only-cp3', '--print-value-only'])).stdout;
      done(await stage.lab.etcdctl('cp3', ['put', '/only-cp3', 'x']));
      const refused = expectCode(await past('member', 'rejoin', 'cp3', ...consent), 5);
      expect(refused.stderr).toMatch(/the writes that only cp3 has[^]*add --allow-data-loss/);
      expect(await onlyThere()).toBe('x\n');

      done(await past('member', 'rejoin', 'cp3', ...consent, '--allow-data-loss'));
      expect(await onlyThere()).toBe('');
      const kept = await stage.lab.etcdctl('cp3', ['get', '/registry/configmaps/', '--prefix', '--keys-only']);
      expect(kept.stdout).toContain('/restore-before/kept');
      await restoring.expectServed();
    },
    caseMs,
  );

  test(
    'restore edits the configuration file and leaves the events etcd running',
    async () => {
      const pid = 'pgrep -f "^etcd .*etcd-events"';
      const before = await stage.shell('cp2', pid);
      await restoring.writeLater();
      done(await restoring.restore());
      await restoring.expectServed();
      expect(await stage.shell('cp2', pid)).toBe(before);
      expect((await eventsEtcd('get', '/events/1', '--print-value-only')).stdout).toBe('x\n');
      expect(await stage.shell('cp1', `cat ${manifest}`)).toMatch(/--config-file=(?!.*\n *- --)/);
      expect(await stage.shell('cp1', `cat ${configFile}`)).toMatch(/^initial-cluster: .*cp1=.*cp2=.*cp3=/m);
    },
    caseMs,
  );

  testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }));
});
