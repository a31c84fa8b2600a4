/** Runs doctor on the real cluster. It must report nothing when healthy, and otherwise list the right finding first. */
import { afterAll, afterEach, beforeAll, describe, expect, test } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../lab/command.ts';
import { testAll } from '../support/local/tier.ts';
import { expiredCertificate } from './expired-certificate.ts';
import { pausedEtcd, replaced, untilEtcd, withoutApiServers } from './injuries.ts';
import { caseTimeoutMs, clusterName, openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';

const pki = '/etc/kubernetes/pki';
const certificates = [
  ...['server', 'peer', 'healthcheck-client'].map((name) => `${pki}/etcd/${name}.crt`),
  `${pki}/apiserver-etcd-client.crt`,
];

interface Said {
  readonly findings: readonly {
    readonly severity: string;
    readonly rule: string;
    readonly where: readonly string[];
    readonly commands: readonly string[];
  }[];
}

describe('doctor', () => {
  let stage: Stage;
  beforeAll(async () => (stage = await openStage()), caseTimeoutMs);
  afterAll(() => stage.close());
  afterEach(() => stage.lab.untilHealthy({ timeoutMs: 90_000 }), caseTimeoutMs);

  async function doctor(...flags: string[]) {
    const { code, stdout } = await stage.plugin(['doctor', '-o', 'json', ...flags]);
    const { findings } = JSON.parse(stdout) as Said;
    const said = findings
      // The lab shares its disk with everything else on the host.
      .filter(({ rule }) => rule !== 'slow-disk')
      .map(({ severity, rule, where }) => `${severity} ${rule} ${where.join()}`.trim());
    const isNote = (line: string) => line.startsWith('info');
    return { code, findings, alarms: said.filter((line) => !isNote(line)), notes: said.filter(isNote) };
  }

  /**
   * Waits until doctor reports exactly these problems. Freshly started API servers and members need time to settle on a
   * busy machine.
   */
  async function untilAlarmsAre(...wanted: string[]): Promise<void> {
    const saysSo = async () => {
      const { code, findings, alarms } = await doctor();
      const isWell = findings.every(({ severity }) => severity === 'info');
      return alarms.join() === wanted.join() && code === (isWell ? 0 : 3)
        ? true
        : `${code}: ${JSON.stringify(findings)}`;
    };
    await until(`the alarms to be [${wanted.join()}]`, saysSo, { timeoutMs: 60_000 });
  }

  test(
    'reports no problems on a healthy cluster, only a note about single-member kubeadm manifests',
    async () => {
      await untilAlarmsAre();
      const { notes } = await doctor();
      // kubeadm's manifest lists only its own node, unless an earlier test has rewritten it.
      const alone: string[] = [];
      for (const { name } of stage.lab.nodes) {
        const text = await stage.shell(name, 'cat /etc/kubernetes/manifests/etcd.yaml');
        if (/--initial-cluster=[^,\n]*$/m.test(text) && !text.includes('--initial-cluster-state=existing')) {
          alone.push(name);
        }
      }
      expect(notes.filter((note) => note.includes('initial-cluster-alone'))).toEqual(
        alone.length === 0 ? [] : [`info initial-cluster-alone ${alone.join()}`],
      );
    },
    caseTimeoutMs,
  );

  test(
    'reports a hung member as down, without suggesting recover or restore',
    async () => {
      await using _ = await pausedEtcd(stage, 'cp3');
      await sleep(3_000);
      const { code, findings, alarms } = await doctor();
      expect({ code, first: alarms[0] }).toEqual({ code: 1, first: 'critical member-down cp3' });
      expect(findings[0]?.commands.join()).not.toMatch(/recover|restore/);
    },
    caseTimeoutMs,
  );

  test(
    'warns about a copy of a manifest in the manifest directory',
    async () => {
      const copy = '/etc/kubernetes/manifests/kube-scheduler.yaml.bak';
      await stage.shell('cp2', `cp /etc/kubernetes/manifests/kube-scheduler.yaml ${copy}`);
      try {
        await untilAlarmsAre('warning manifest-copy cp2');
      } finally {
        await stage.shell('cp2', `rm ${copy}`);
      }
    },
    caseTimeoutMs,
  );

  test(
    'save and status name a server certificate that has expired while etcd runs',
    async () => {
      const file = { node: 'cp2', path: `${pki}/etcd/server.crt` };
      await using _ = await replaced(stage, { ...file, content: await expiredCertificate(stage, file) });
      const { stdout, stderr } = expectCode(await stage.plugin(['snapshot', 'save', 'c.db', '--node', 'cp2']), 1);
      expect(stdout).toBe('');
      expect(stderr).toContain(`error: the certificate ${file.path} has expired\n  node  cp2\n`);
      expect(stderr).toMatch(/why +it was valid until 2020-12-31T00:00:00Z\n +next +kubectl etcd certs check/);
      const { document, code } = await stage.status();
      // etcd rereads its certificate for every new connection, so the other agents see the expired one.
      expect({ code, healthy: document.quorum?.healthy }).toEqual({ code: 3, healthy: 2 });
      expect(document.members.find(({ node }) => node === 'cp2')?.status).toMatch(/certificate has expired/);
    },
    caseTimeoutMs,
  );

  testAll(
    'bypasses stopped API servers and blames their manifests, not etcd',
    async () => {
      await using _ = await withoutApiServers(stage);
      const { code, findings, alarms } = await doctor();
      expect(code).toBe(1);
      expect(JSON.stringify(findings[0])).toContain('kube-apiserver.yaml');
      expect(alarms.join()).not.toMatch(/member|quorum/);
    },
    caseTimeoutMs,
  );

  test('finds expired etcd certificates on all nodes, and certs renew brings the cluster back', async () => {
    const nodes = stage.lab.nodes.map(({ name }) => name);
    for (const node of nodes) {
      for (const path of certificates) {
        // Not undone, because `certs renew` is the repair.
        await replaced(stage, { node, path, content: await expiredCertificate(stage, { node, path }) });
      }
    }
    await Promise.all(nodes.map((node) => stage.shell(node, 'pkill -9 -x etcd')));
    await sleep(5_000);
    await untilEtcd(stage, 'cp1', 'there');
    const straight = ['--access', stage.accessFile];
    const sick = await doctor(...straight);
    expect({ code: sick.code, first: sick.alarms[0] }).toEqual({
      code: 4,
      first: 'critical certificate-expired cp1,cp2,cp3',
    });
    expect(sick.alarms).toContain('critical quorum-lost cp1,cp2,cp3');
    expect(sick.findings[0]?.commands.slice(0, 2)).toEqual(['kubectl etcd doctor --fix', 'kubectl etcd certs renew']);
    expectCode(await stage.plugin(['certs', 'check', ...straight]), 1);
    const renewed = await stage.plugin(['certs', 'renew', ...straight, '--yes', '--cluster-name', clusterName]);
    done(renewed);
    await stage.lab.untilHealthy({ timeoutMs: 90_000 });
    expectCode(await stage.plugin(['certs', 'check']), 0);
    await untilAlarmsAre();
  }, 300_000);

  testAll(
    'certs renew keeps at least one API server available throughout',
    async () => {
      const readCertificates = () =>
        Promise.all(stage.lab.nodes.map(({ name }) => stage.shell(name, `cat ${pki}/etcd/server.crt`)));
      const old = await readCertificates();
      const answers: boolean[] = [];
      const over = new AbortController();
      const asking = (async () => {
        while (!over.signal.aborted) {
          const each = await Promise.allSettled(
            stage.lab.nodes.map(({ address }) =>
              stage.kubectl('-s', `https://${address}:6443`, 'get', 'ns', 'kube-system', '--request-timeout=5s'),
            ),
          );
          answers.push(each.some(({ status }) => status === 'fulfilled'));
        }
      })();
      const renewed = await stage.plugin(['certs', 'renew', '--yes', '--cluster-name', clusterName]);
      over.abort();
      await asking;
      done(renewed);
      for (const certificate of await readCertificates()) expect(old).not.toContain(certificate);
      expect(answers.length).toBeGreaterThan(3);
      expect(answers.filter((answer) => !answer)).toEqual([]);
    },
    300_000,
  );

  testEndsWhole(() => ({ lab: stage.lab, run: stage.plugin }));
});
