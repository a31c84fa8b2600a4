import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { once } from 'node:events';
import { copyFile, readFile } from 'node:fs/promises';
import { connect, createServer } from 'node:net';
import { join } from 'node:path';
import { pipeline } from 'node:stream';
import type { NetworkAccessFile } from '../../plugin/connect/agent/access-file-format.ts';
import { pausedEtcd, poweredOff, untilEtcd, endEtcd } from './injuries.ts';
import { consent, recoverCaseMs as caseMs, Recovering, nodes } from './recovering.ts';
import { testEndsWhole } from './whole-cluster.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { freePort } from '../support/local/free-ports.ts';
import { pluginCoordinates } from '../support/local/plugin-coordinates.ts';
import { testAll } from '../support/local/tier.ts';

describe('recover', () => {
  let recovering: Recovering;

  beforeAll(async () => {
    recovering = await Recovering.open();
  }, caseMs);
  afterAll(() => recovering.close(), caseMs);

  test(
    'one command on the survivor rebuilds two members that lost their data',
    async () => {
      const { stage } = recovering;
      // Pause cp1, or it could send its data to the empty members and let them vote.
      await using _silent = await pausedEtcd(stage, 'cp1');
      for (const node of ['cp2', 'cp3']) await stage.shell(node, 'mv /etc/kubernetes/manifests/etcd.yaml /root/');
      for (const node of ['cp2', 'cp3']) await untilEtcd(stage, node, 'gone');
      for (const node of ['cp2', 'cp3']) {
        await stage.shell(node, 'rm -rf /var/lib/etcd/member && mv /root/etcd.yaml /etc/kubernetes/manifests/');
      }
      await recovering.untilNoQuorum(() => recovering.on('cp1', 'status'));
      done(await recovering.on('cp1', 'recover', ...consent));
      await recovering.expectWhole();
      for (const node of ['cp1', 'cp2', 'cp3']) {
        expect(await recovering.initialCluster(node)).toEqual(['cp1', 'cp2', 'cp3']);
      }
    },
    caseMs,
  );

  test(
    'recovers with two of three nodes powered off, then fences and rejoins them when they boot',
    async () => {
      const { stage } = recovering;
      await using off = await poweredOff(stage, 'cp2', 'cp3');
      await recovering.untilNoQuorum();
      expectCode(await recovering.plugin('recover', ...consent), 5);
      const ran = done(await recovering.plugin('recover', '--dead', 'cp2', '--dead', 'cp3', ...consent, '-o', 'json'));
      const report = JSON.parse(ran.stdout) as { outcome: string; wholeMs: number };
      expect(report.outcome).toBe('done');
      await recovering.keptIsThere();
      await recovering.annotate();
      await recovering.expectNoFlag('cp1');

      await off.undo();
      for (const node of ['cp2', 'cp3']) {
        await recovering.untilFenced(node);
        await untilEtcd(stage, node, 'gone');
      }
      for (const node of ['cp2', 'cp3']) {
        // Until their agents stopped them, the two had a quorum, and their API servers could write.
        const rejoined = done(await recovering.plugin('member', 'rejoin', node, '--allow-data-loss', ...consent));
        expect(rejoined.stderr).not.toContain('could not be checked');
      }
      await recovering.expectWhole();
    },
    caseMs,
  );

  test(
    "rejoins without --access after the kubeconfig's node is lost and the kubeconfig is changed as advised",
    async () => {
      const { stage } = recovering;
      const kubeconfig = join(stage.work, 'kubeconfig');
      await copyFile(stage.lab.kubeconfig, kubeconfig);
      const plugin = (...argv: string[]) => stage.plugin([...argv, '--kubeconfig', kubeconfig, ...consent]);
      const readAccess = async () => JSON.parse(await readFile(stage.accessFile, 'utf8')) as NetworkAccessFile;
      const { certificate } = await readAccess();
      await using off = await poweredOff(stage, 'cp1', 'cp3');
      await recovering.untilNoQuorum();
      const { stderr } = done(await plugin('recover', '--dead', 'cp1,cp3'));
      const advice = /--kubeconfig \S+ config set-cluster \S+ --server \S+/.exec(stderr)?.[0] ?? '';
      expect(advice).toContain('https://10.99.0.12:6443');
      await stage.kubectl(...advice.split(' '));

      await off.undo();
      for (const node of ['cp1', 'cp3']) {
        await recovering.untilFenced(node);
        await untilEtcd(stage, node, 'gone');
      }
      for (const node of ['cp1', 'cp3']) done(await plugin('member', 'rejoin', node));
      await recovering.expectWhole();
      expect(await readAccess()).toMatchObject({ certificate, confirmedNodeUrls: ['https://10.99.0.12:6443'] });

      // A load balancer's address is no node's, so only an exec can show whose it is.
      const balancer = createServer((client) => pipeline(client, connect(6443, '10.99.0.12'), client, () => undefined));
      using _close = { [Symbol.dispose]: () => void balancer.close() };
      const port = await freePort();
      await once(balancer.listen(port, '127.0.0.1'), 'listening');
      const balanced = advice.replace(/https:\S+/, `https://127.0.0.1:${port} --tls-server-name kubernetes`);
      await stage.kubectl(...balanced.split(' '));
      expect(done(await stage.plugin(['access', 'show', '--kubeconfig', kubeconfig])).stdout).toContain(
        stage.accessFile,
      );
    },
    caseMs,
  );

  // A rollback leaves unsafe static pods outside the kubelet's folder. The next repair must still find them.
  describe('after a rollback,', () => {
    const manifests = '/etc/kubernetes/manifests';

    /** Deletes the node's data, and lets its agent block the empty folder before the kubelet restarts etcd. */
    async function wipe(node: string): Promise<void> {
      const { shell } = recovering.stage;
      await shell(node, 'until [ -f /var/lib/kubectl-etcd/member.json ]; do sleep 0.5; done');
      await shell(node, `systemctl stop kubelet; ${endEtcd}; rm -r /var/lib/etcd/member`);
      await shell(node, 'until [ -f /var/lib/etcd/member ]; do sleep 0.5; done; systemctl start kubelet');
    }

    /** Kills the command once everything is stopped, and rolls its operation back. @returns the rollback's notes. */
    async function rolledBack(...words: string[]): Promise<string> {
      const { stage } = recovering;
      const killed = await stage.plugin([...words, ...consent, '--access', stage.accessFile], {
        environment: pluginCoordinates,
        meanwhile: (child, output) =>
          child.stderr?.on('data', () => output.stderr.includes('stop-etcd done') && child.kill('SIGKILL')),
      });
      expect(killed).toMatchObject({ signal: 'SIGKILL', stderr: expect.stringContaining('stop-etcd done') as unknown });
      const listed = await recovering.plugin('operation', 'list', '-o', 'json');
      const { operations } = JSON.parse(listed.stdout) as { operations: { id: string; open: boolean }[] };
      const { id = '' } = operations.find(({ open }) => open) ?? {};
      return done(await recovering.plugin('operation', 'rollback', id, ...consent)).stderr;
    }

    async function expectCured(): Promise<void> {
      const ran = await recovering.plugin('doctor', '--fix', '--allow-data-loss', ...consent);
      // Tolerate exit code 3, because the lab's slow disk produces a warning.
      if (ran.code !== 3) done(ran);
      await recovering.expectWhole();
      for (const node of nodes) {
        expect(await recovering.stage.shell(node, `ls ${manifests}`)).toContain('kube-scheduler');
      }
    }

    testAll(
      'doctor --fix recovers two wiped nodes that a rollback has left stopped',
      async () => {
        const { shell } = recovering.stage;
        for (const node of ['cp2', 'cp3']) await wipe(node);
        await recovering.untilNoQuorum();
        expect(await rolledBack('recover')).toMatch(/cp2 had no data.*kubectl etcd doctor --fix/);
        expect(await shell('cp2', `ls ${manifests}`)).not.toContain('kube-apiserver');
        const { stdout } = await recovering.plugin('doctor');
        expect(stdout).toContain('doctor --fix can run: kubectl etcd recover');
        expect(stdout).not.toContain('has no manifest');
        await expectCured();
      },
      caseMs,
    );
  });

  testEndsWhole(() => ({ lab: recovering.stage.lab, run: recovering.stage.plugin }), { usual: true });
});
