/** A cluster run by systemd loses one member to a reinstall, or loses quorum. */
import { afterAll, beforeAll, describe, expect } from '@jest/globals';
import { join } from 'node:path';
import { run } from '../lab/command.ts';
import { everything, testAll } from '../local/tier.ts';
import { becomesUnit, variables } from './as-unit.ts';
import { discardLabOf } from './injuries.ts';
import { consent, kills, restoreCaseMs as caseMs } from './restoring.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import type { SshToNodes } from './ssh-to-nodes.ts';
import { openStage } from './stage.ts';
import type { Stage } from './stage.ts';
import { done } from '../local/expect-code.ts';

describe('lost members under systemd', () => {
  let stage: Stage;
  let ssh: SshToNodes;
  beforeAll(async () => {
    if (!everything) return;
    stage = await openStage();
    ssh = await sshToNodes(stage);
    await Promise.all(stage.lab.nodes.map(({ name }) => stage.shell(name, becomesUnit)));
    await stage.lab.untilHealthy({ timeoutMs: 120_000 });
  }, caseMs);
  afterAll(async () => {
    if (!everything) return;
    await ssh[Symbol.asyncDispose]();
    await stage.close();
    await discardLabOf(stage);
  }, caseMs);
  const replace = (...more: string[]) =>
    stage.plugin(['member', 'replace', 'cp3', '--ssh', 'root@cp3', ...consent, ...more], {
      environment: { PATH: ssh.PATH },
    });

  testAll(
    'replaces a reinstalled member, including its systemd setup, after being killed halfway',
    async () => {
      await stage.lab.happens('wipe', 'cp3');
      // Kill the plugin while it copies the programs, before it asks for confirmation.
      const killed = await stage.plugin(['member', 'replace', 'cp3', '--ssh', 'root@cp3', ...consent], {
        environment: { PATH: ssh.PATH },
        meanwhile: (child, output) => {
          const timer = setInterval(() => {
            if (!output.stderr.includes("copying etcd's programs")) return;
            clearInterval(timer);
            void kills(() => child.kill('SIGKILL'));
          }, 50);
        },
      });
      expect(killed.signal).toBe('SIGKILL');
      done(await replace());
      const { document } = await stage.status();
      expect(document.members.map(({ status }) => status)).toEqual(['healthy', 'healthy', 'healthy']);
      const text = await stage.shell('cp3', `cat ${variables}; systemctl is-enabled etcd; stat -c %a /var/lib/etcd`);
      for (const line of [/^ETCD_NAME="cp3"$/m, /^ETCD_INITIAL_CLUSTER_STATE="?existing"?$/m, /^enabled\n700$/m])
        expect(text).toMatch(line);
    },
    caseMs,
  );

  testAll(
    "restores all three members from an older tool's archive after two lose their data",
    async () => {
      const archive = join(stage.work, `prod-backup-etcd-${stage.lab.etcdVersion}-20261124030000.db.tar.gz`);
      done(await stage.plugin(['snapshot', 'save', 'snapshot.db']));
      await run(['tar', '-czf', archive, '-C', stage.work, 'snapshot.db']);
      await stage.kubectl('create', 'configmap', 'later', '--from-literal=a=b');
      const lost = 'systemctl stop etcd && rm -rf /var/lib/etcd/member';
      await Promise.all(['cp2', 'cp3'].map((node) => stage.shell(node, lost)));
      done(await stage.plugin(['restore', archive, ...consent]));
      expect(await stage.kubectl('get', 'configmaps', '-o', 'name')).not.toContain('later');
      const { document } = await stage.status();
      expect(document.members.map(({ status }) => status)).toEqual(['healthy', 'healthy', 'healthy']);
    },
    caseMs,
  );
});
