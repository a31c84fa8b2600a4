/** Runs commands over SSH on a node that has etcd but no agent. Installing needs systemd, so test/e2e covers that. */
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { appendFileSync, existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { unpackArchive } from '../e2e/stranger.ts';
import { until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin, type RunOptions } from '../support/local/run-plugin.ts';
import { startSshNode, type SshNode } from '../support/local/ssh-node.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

const timeoutMs = 180_000;
jest.setTimeout(timeoutMs);
// The node gets a /var/lib of its own, which takes a mount namespace.
const asRoot = process.getuid?.() === 0 ? describe : describe.skip;

asRoot('on a node without an agent', () => {
  const work = temporaryFolder();
  let cluster: LocalCluster;
  let node: SshNode;
  const varLib = () => join(work, 'var-lib');
  const plugin = (argv: readonly string[], options: RunOptions = {}) =>
    runPlugin([...argv, '--ssh', 'root@n1'], { environment: node.environment, cwd: work, ...options });

  beforeAll(async () => {
    mkdirSync(varLib());
    const etcdDirectory = await directoryOfEtcd();
    cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, members: 1 });
    await cluster.removeAgents();
    node = await startSshNode(
      work,
      `export NODE_NAME=n1 KUBECTL_ETCD_PROCESS_DIR=${cluster.member('n1').directory}
exec unshare --mount sh -c 'mount --bind ${varLib()} /var/lib && exec sh -c "$SSH_ORIGINAL_COMMAND"'`,
    );
  }, timeoutMs);
  afterAll(async () => {
    await node[Symbol.asyncDispose]();
    await cluster.stop();
  });

  test('snapshot save works, and leaves nothing on the node', async () => {
    const { stderr } = done(await plugin(['snapshot', 'save', 'now.db']));
    expect(stderr).toContain('No agent is installed on n1; using a temporary one');
    done(await runPlugin(['snapshot', 'verify', 'now.db'], { cwd: work }));
    expect(readdirSync(varLib())).toEqual([]);
    expect(existsSync(join(work, '.kube'))).toBe(false);
  });

  testAll('the Linux archive sends its own Node.js, even if it cannot write temporary files', async () => {
    await unpackArchive(join(work, 'archive'));
    const environment = { ...node.environment, TMPDIR: join(work, 'missing') };
    const { stderr } = done(await plugin(['doctor'], { program: join(work, 'archive/kubectl-etcd'), environment }));
    expect(stderr).toContain('No agent is installed on n1; using a temporary one');
  });

  testAll('a plan includes the installation, and nothing is installed without consent', async () => {
    const { stdout } = done(await plugin(['config', 'set', 'snapshot-count=100', '--dry-run', '-o', 'json']));
    expect(JSON.parse(stdout)).toMatchObject({ installsAgentsOn: ['n1'] });
    const { stderr } = expectCode(await plugin(['config', 'set', 'snapshot-count=100']), 5);
    expect(stderr).toContain('the agent is installed on n1');
    expect(readdirSync(varLib())).toEqual([]);
  });

  testAll('a dry run finds that /var/lib is mounted with noexec, and passes once its advice is followed', async () => {
    const hardened = join(work, 'hardened');
    mkdirSync(join(hardened, 'var-lib'), { recursive: true });
    const mounts = join(hardened, 'mounts');
    writeFileSync(mounts, `mount --bind ${hardened}/var-lib /var/lib && mount -o remount,bind,noexec /var/lib\n`);
    await using machine = await startSshNode(
      hardened,
      `export NODE_NAME=n1 KUBECTL_ETCD_PROCESS_DIR=${cluster.member('n1').directory}
exec unshare --mount sh -c '. ${mounts} && exec sh -c "$SSH_ORIGINAL_COMMAND"'`,
    );
    const dryRun = () =>
      plugin(['config', 'set', 'snapshot-count=100', '--dry-run'], { environment: machine.environment });
    const { stderr } = expectCode(await dryRun(), 5);
    expect(stderr).toContain('/var/lib is mounted with noexec');
    expect(readdirSync(join(hardened, 'var-lib'))).toEqual([]);
    appendFileSync(mounts, /mkdir -p .*/.exec(stderr)?.[0] ?? 'false');
    done(await dryRun());
  });

  testAll('a command whose result the agent would have to remember is refused', async () => {
    const { stderr } = expectCode(
      await plugin(['store', 'add', 'disk', `node://${work}/backups`, '--no-encryption']),
      5,
    );
    expect(stderr).toMatch(/kubectl etcd install\n/);
    expect(readdirSync(varLib())).toEqual([]);
  });

  testAll('needs no temporary files on this machine', async () => {
    const environment = { ...node.environment, TMPDIR: join(work, 'none') };
    expect(expectCode(await plugin(['status'], { environment }), 0).stderr).toContain('using a temporary one');
  });

  testAll('without etcd, advice keeps the destination, and mentions --ssh only for our commands', async () => {
    const bare = join(work, 'bare');
    mkdirSync(bare);
    await using machine = await startSshNode(
      bare,
      `export NODE_NAME=n1 KUBECTL_ETCD_HOST_ROOT=${bare}
exec unshare --mount sh -c 'mount --bind ${varLib()} /var/lib && sh -c "$SSH_ORIGINAL_COMMAND"'`,
    );
    const { environment } = machine;
    const status = await plugin(['status'], { environment });
    expect(status.stdout + status.stderr).toMatch(/kubectl get nodes(?!.*--ssh)/);
    expect(status.stdout + status.stderr).toContain('kubectl etcd doctor --ssh root@n1');
    const doctor = await plugin(['doctor'], { environment });
    expect(doctor.stdout).toContain('rebuild --snapshot BACKUP --ssh root@n1');
  });

  for (const signal of ['SIGINT', 'SIGKILL'] as const) {
    testAll(`the agent and its files are gone after ${signal}`, async () => {
      let wasThere = false;
      await plugin(['logs', 'n1', '--follow'], {
        meanwhile: (child) =>
          void child.stdout?.once('data', () => {
            wasThere = readdirSync(varLib()).length === 1;
            child.kill(signal);
          }),
      });
      expect(wasThere).toBe(true);
      await until('the clean-up', () => Promise.resolve(readdirSync(varLib()).join() || true), { timeoutMs: 60_000 });
    });
  }
});
