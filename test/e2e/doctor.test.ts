/** What the doctor says on the real cluster: nothing where nothing is wrong, and the right thing first where something is. */
import { afterAll, afterEach, beforeAll, describe, expect, test } from '@jest/globals';
import { setTimeout as sleep } from 'node:timers/promises';
import { until } from '../lab/command.ts';
import { expiredCertificate } from './expired-certificate.ts';
import { pausedEtcd, replaced, untilEtcd, withoutApiServers } from './injuries.ts';
import { caseTimeoutMs, clusterName, openStage, testAll } from './stage.ts';
import type { Stage } from './stage.ts';
import { done, expectCode } from '../local/expect-code.ts';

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
      // The disk is the machine's that the lab runs on, with whatever else runs there.
      .filter(({ rule }) => rule !== 'slow-disk')
      .map(({ severity, rule, where }) => `${severity} ${rule} ${where.join()}`.trim());
    const isNote = (line: string) => line.startsWith('info');
    return { code, findings, alarms: said.filter((line) => !isNote(line)), notes: said.filter(isNote) };
  }

  /** On a busy machine API servers and members that have just started need a while before nothing is wrong with them. */
  async function untilAlarmsAre(...wanted: string[]): Promise<void> {
    const saysSo = async () => {
      const { code, findings, alarms } = await doctor();
      const isWell = findings.every(({ severity }) => severity === 'info');
      return alarms.join() === wanted.join() && code === (isWell ? 0 : 3) ? true : `${code}: ${alarms.join()}`;
    };
    await until(`the alarms to be [${wanted.join()}]`, saysSo, { timeoutMs: 60_000 });
  }

  test(
    'a healthy cluster: no alarm; that kubeadm’s manifest names its node alone is a note',
    async () => {
      await untilAlarmsAre();
      const { notes } = await doctor();
      // kubeadm's own, unless something has rewritten it since.
      const alone: string[] = [];
      for (const { name } of stage.lab.nodes) {
        const text = await stage.shell(name, 'cat /etc/kubernetes/manifests/etcd.yaml');
        if (/--initial-cluster=[^,\n]*$/m.test(text) && !text.includes('--initial-cluster-state=existing'))
          alone.push(name);
      }
      expect(notes.filter((note) => note.includes('initial-cluster-alone'))).toEqual(
        alone.length === 0 ? [] : [`info initial-cluster-alone ${alone.join()}`],
      );
    },
    caseTimeoutMs,
  );

  test(
    'a member that hangs: down, quorum is there, and nothing is to be recovered',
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
    'a copy in the manifest directory',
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

  testAll(
    'the API servers are gone: past them, and etcd is well',
    async () => {
      await using _ = await withoutApiServers(stage);
      await untilAlarmsAre();
    },
    caseTimeoutMs,
  );

  test('every certificate of etcd has expired on every node: found, renewed, and the cluster is back', async () => {
    const nodes = stage.lab.nodes.map(({ name }) => name);
    for (const node of nodes)
      for (const path of certificates)
        // Not undone: what renews them is what puts it right.
        await replaced(stage, { node, path, content: await expiredCertificate(stage, { node, path }) });
    await Promise.all(nodes.map((node) => stage.shell(node, 'pkill -9 -x etcd')));
    await sleep(5_000);
    await untilEtcd(stage, 'cp1', 'there');
    const straight = ['--access', stage.accessFile];
    const sick = await doctor(...straight);
    expect({ code: sick.code, first: sick.alarms[0] }).toEqual({ code: 4, first: 'critical quorum-lost cp1,cp2,cp3' });
    expect(sick.findings[0]?.commands[0]).toBe('kubectl etcd certs renew');
    expectCode(await stage.plugin(['certs', 'check', ...straight]), 1);
    const renewed = await stage.plugin(['certs', 'renew', ...straight, '--yes', '--cluster-name', clusterName]);
    done(renewed);
    await stage.lab.untilHealthy({ timeoutMs: 90_000 });
    expectCode(await stage.plugin(['certs', 'check']), 0);
    await untilAlarmsAre();
  }, 300_000);

  testAll(
    'renewed one node after the other: one API server or another answers throughout',
    async () => {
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
      expect(answers.length).toBeGreaterThan(3);
      expect(answers.filter((answer) => !answer)).toEqual([]);
    },
    300_000,
  );
});
