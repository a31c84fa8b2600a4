/**
 * Restores the lab under faults: killed agents, nodes that fail and return, full disks, expired
 * certificates and bad snapshots.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from '@jest/globals';
import { join } from 'node:path';
import { testAll } from '../local/tier.ts';
import { changedSnapshot } from './changed-snapshot.ts';
import { expiredCertificate } from './expired-certificate.ts';
import { replaced } from './injuries.ts';
import { consent, restoreCaseMs as caseMs, Restoring, say } from './restoring.ts';
import type { Stage } from './stage.ts';
import { expectCode } from '../local/expect-code.ts';

/**
 * The steps at which each fault hits the node that the step names. test/crash/restore.test.ts kills the agent at the
 * steps that it can reach without a kubelet.
 */
const killedAt = ['stop-control-plane.cp3.stop', 'start-api-server.cp1.start'];
/** Before the first stop, while the data is replaced, and once it is served. */
const unpluggedAt = ['stage.cp1.receive', 'exchange.cp3.exchange', 'start-api-server.cp1.start'];
/** Each leaves the node with other manifests or data to boot from. */
const cutAt = [
  'prepare.cp3.build',
  'stop-control-plane.cp3.stop',
  'stop-etcd.cp2.stop',
  'exchange.cp3.exchange',
  'start-etcd.cp2.start',
  'check.cp1.check',
  'start-api-server.cp1.start',
];
const agentProgram = '[k]ubectl-etcd-agent.cjs serve';

describe('a restore', () => {
  let restoring: Restoring;
  let stage: Stage;

  beforeAll(async () => {
    restoring = await Restoring.open();
    ({ stage } = restoring);
  }, caseMs);
  afterAll(() => restoring.close(), caseMs);
  afterEach(() => restoring.tidy(), caseMs);

  const killAgents = (...nodes: readonly string[]) =>
    Promise.all(nodes.map((node) => stage.shell(node, `pkill -9 -f '${agentProgram}' || true`)));
  const refused = async (snapshot: string, reason: RegExp) => {
    const ran = await stage.plugin(['restore', snapshot, ...consent]);
    expect({ stderr: ran.stderr, code: ran.code }).toEqual({
      stderr: expect.stringMatching(reason) as unknown,
      code: 5,
    });
    await restoring.expectWell();
  };

  test(
    'continues after all agents are killed while etcd is being stopped',
    async () => {
      await restoring.writeLater();
      const ran = await restoring.whenBegun('stop-etcd.cp2.stop', () => killAgents(...restoring.nodes));
      say('all agents killed in stop-etcd', ran);
      await restoring.expectRestored(ran);
    },
    caseMs,
  );

  testAll.each(killedAt)(
    'continues after the agent is killed during %s',
    async (step) => {
      await restoring.writeLater();
      const ran = await restoring.whenBegun(step, () => killAgents(step.split('.')[1] ?? ''));
      say(`agent killed in ${step}`, ran);
      await restoring.expectRestored(ran);
    },
    caseMs,
  );

  testAll.each(unpluggedAt)(
    'resumes after the node is unplugged during %s',
    async (step) => {
      const node = step.split('.')[1] ?? '';
      await restoring.writeLater();
      const ran = await restoring.whenBegun(step, () => stage.lab.happens('unplug', node));
      expect([0, 6]).toContain(ran.code);
      await stage.lab.happens('plug', node);
      const ended = ran.code === 0 ? ran : await restoring.resumed();
      await restoring.expectRestored(ended);
      say(`unplugged in ${step}, exit code ${ran.code ?? ''}`, ended);
    },
    caseMs,
  );

  testAll.each(cutAt)(
    'resumes after the node loses power during %s',
    async (step) => {
      const node = step.split('.')[1] ?? '';
      await restoring.writeLater();
      const ran = await restoring.whenBegun(step, () => stage.lab.happens('power-cut', node));
      expect([0, 6]).toContain(ran.code);
      await stage.lab.happens('boot', node);
      const ended = ran.code === 0 ? ran : await restoring.resumed();
      await restoring.expectRestored(ended);
      say(`power cut in ${step}, exit code ${ran.code ?? ''}`, ended);
    },
    caseMs,
  );

  testAll(
    'refuses a disk too small for both old and new data, and stops nothing',
    async () => {
      await onOwnFileSystem('cp2', 'size=230m', async () => {
        await refused(
          restoring.snapshot,
          /not enough space for the restore on the file system of \/var\/lib\/etcd\n +node +cp2/,
        );
      });
    },
    caseMs,
  );

  testAll(
    'rolls back and stops nothing if the disk fills up while the new data is built',
    async () => {
      await onOwnFileSystem('cp2', 'size=900m', async () => {
        // Suspend the plugin after the space check and before the build.
        const ran = await restoring.whenBegun('stage.cp1.receive', async (signal) => {
          signal('SIGSTOP');
          await stage.shell('cp2', 'cat /dev/zero > /var/lib/etcd/filler || true');
          signal('SIGCONT');
        });
        await stage.shell('cp2', 'rm -f /var/lib/etcd/filler');
        expectCode(ran, 5);
        expect(ran.stderr).toMatch(/nothing was stopped; the preparations were removed/);
        expect(await restoring.openOperation()).toBe('');
      });
    },
    caseMs,
  );

  test(
    'refuses an expired etcd or API server certificate, naming node and file, and stops nothing',
    async () => {
      for (const path of ['/etc/kubernetes/pki/etcd/peer.crt', '/etc/kubernetes/pki/apiserver.crt']) {
        const content = await expiredCertificate(stage, { node: 'cp2', path });
        await using _ = await replaced(stage, { node: 'cp2', path, content });
        const ran = await restoring.restore();
        expect({ path, code: ran.code }).toEqual({ path, code: 5 });
        expect(ran.stderr).toMatch(
          new RegExp(`certificate ${path} has expired, so nothing can start with it\\n +node +cp2`),
        );
      }
      await restoring.expectWell();
    },
    caseMs,
  );

  testAll(
    'refuses a Secret encrypted with a key that no API server has, and stops nothing',
    async () => {
      const encrypted = join(stage.work, 'encrypted.db');
      const key = '/registry/secrets/default/sealed';
      const change = (etcdctl: (...argv: string[]) => string) =>
        void etcdctl('put', key, 'k8s:enc:aescbc:v1:lost-key:0123456789abcdef');
      await changedSnapshot({ lab: stage.lab, from: restoring.snapshot, into: encrypted, change });
      await refused(encrypted, /could not read the snapshot's data[^]*1 secrets: aescbc lost-key/);
    },
    caseMs,
  );

  testAll(
    "shows the snapshot's NOSPACE alarm in the plan, and the restored cluster accepts writes",
    async () => {
      const full = join(stage.work, 'full.db');
      await changedSnapshot({
        lab: stage.lab,
        from: restoring.snapshot,
        into: full,
        etcdFlags: ['--quota-backend-bytes=8388608'],
        change: (etcdctl) => {
          for (let key = 0; key < 120; key += 1)
            try {
              etcdctl('put', `/kubectl-etcd-e2e/full/${key}`, 'x'.repeat(100_000));
            } catch {
              // etcd rejects writes once the quota is reached.
            }
          expect(etcdctl('alarm', 'list')).toMatch(/alarm:NOSPACE/);
        },
      });
      await restoring.writeLater();
      const dry = await stage.plugin(['restore', full, '--dry-run']);
      expect(dry.stdout).toMatch(/The snapshot has alarm NOSPACE: defragmenting the members clears it/);
      const ran = await stage.plugin(['restore', full, ...consent, '-o', 'json']);
      await restoring.expectRestored(ran);
      say('an alarm cured', ran);
      expect((await stage.lab.etcdctl('cp1', ['alarm', 'list'])).stdout).toBe('');
      expect(JSON.parse(ran.stdout)).toMatchObject({ warnings: [] });
      await restoring.writeLater();
    },
    caseMs,
  );

  /** Runs `what` with the node's etcd data directory on a separate file system. */
  async function onOwnFileSystem(node: string, options: string, what: () => Promise<void>): Promise<void> {
    const stop =
      'mv /etc/kubernetes/manifests/etcd.yaml /root/; for i in $(seq 300); do pidof etcd > /dev/null || break; sleep 0.2; done';
    const start = 'mv /root/etcd.yaml /etc/kubernetes/manifests/';
    const there =
      `rm -rf /root/member && mv /var/lib/etcd/member /root/ && mount -t tmpfs -o ${options} tmpfs /var/lib/etcd && ` +
      'chmod 700 /var/lib/etcd && cp -a /root/member /var/lib/etcd/';
    const back =
      'rm -rf /root/member && cp -a /var/lib/etcd/member /root/ && umount /var/lib/etcd && mv /root/member /var/lib/etcd/';
    await stage.shell(node, `${stop}; ${there} && ${start}`);
    try {
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      await what();
    } finally {
      await stage.shell(node, `${stop}; ${back} && ${start}`);
    }
  }
});
