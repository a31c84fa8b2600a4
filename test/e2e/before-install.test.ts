/** A new user tries the plugin on a healthy cluster, with only a kubeconfig. */
import type { ChildProcess } from 'node:child_process';
import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect } from '@jest/globals';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import { currentState } from '../lab/state.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { runAtTerminal } from '../support/local/run-at-terminal.ts';
import { testAll } from '../support/local/tier.ts';
import { startSftp } from '../integration/stores/sftp-server.ts';
import { expireKeptProgram } from './kept-program.ts';
import { useOwnLab } from './own-lab.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import { caseTimeoutMs } from './stage.ts';
import type { Stranger } from './stranger.ts';

let user: Stranger;
useOwnLab(
  (usual) => ({ ...usual, count: 3 }),
  (ready) => (user = ready),
);

const flag = '--temporary-pods';
const story = (title: string, run: () => Promise<void>) => testAll(title, run, caseTimeoutMs);
const isOldLab = async () => (await currentState()).kubernetes === '1.20';
const kubectl = (line: string) => user.kubectl(...line.split(' '));
const objects = (kinds = 'jobs,pods') =>
  kubectl(`get ${kinds} -A -l app.kubernetes.io/name=kubectl-etcd-temporary -o name`);
const onNode = `find /var/lib/kubelet/pods /var/lib /tmp /run /dev/shm -maxdepth 5 -name 'kubectl-etc[d]*' 2>/dev/null
  grep -ls 'kubectl-etc[d]-temporary' /proc/[0-9]*/cmdline; true`;

function until(what: string, isSo: () => Promise<boolean> | boolean): Promise<void> {
  return pollUntil({ timeoutMs: 100_000, intervalMs: 500 }, async (hasTimedOut) => {
    if (await isSo()) return undefined;
    if (hasTimedOut()) throw new Error(`timed out waiting for ${what}`);
    return keepPolling;
  });
}

async function expectNothingLeft(): Promise<void> {
  expect(await objects()).toBe('');
  for (const node of user.names) {
    await expireKeptProgram(user, node);
    await until(`${node} to be clean`, async () => (await user.shell(node, onNode)) === '');
  }
}

function atTerminal(argv: readonly string[], answer: string) {
  const environment = { ...process.env, KUBECONFIG: user.lab.kubeconfig, HOME: join(user.work, 'home'), NO_COLOR: '1' };
  return runAtTerminal(argv, { environment, cwd: user.work, types: [{ when: /\[y\/N\]/, type: `${answer}\n` }] });
}

function startWatching() {
  const started = Promise.withResolvers<{ child: ChildProcess; output: { stdout: string } }>();
  const ended = user.plugin(['status', '--watch', flag], {
    meanwhile: (child, output) => started.resolve({ child, output }),
  });
  return started.promise.then((running) => ({ ...running, ended }));
}

story('without consent, reports what the API server shows', async () => {
  const status = await user.status();
  expectCode(status, 1);
  expect(status.document.health).toBe('unknown');
  expect(status.document.apiServerView?.nodes).toMatchObject(
    user.names.map((name) => ({ name, kubeletReports: true })),
  );
  const save = await user.plugin(['snapshot', 'save']);
  expectCode(save, 1);
  expect(save.stderr).toContain(`add ${flag}`);
  const { code, screen } = await atTerminal(['doctor'], 'n');
  expect(screen).toMatch(/cp1: its etcd pod is/);
  expect(screen).not.toMatch(/CRITICAL|rebuild/);
  expect(code).toBe(1);
  expect(await objects()).toBe('');
});

const podSecurity = {
  enforce: 'label namespace kube-system pod-security.kubernetes.io/enforce=baseline',
  lift: 'label namespace kube-system pod-security.kubernetes.io/enforce-',
  refusal: 'violates PodSecurity',
};
/** For Kubernetes 1.20, which has no Pod Security admission. */
const podQuota = {
  enforce: 'create quota no-pods -n kube-system --hard=pods=0',
  lift: 'delete quota no-pods -n kube-system',
  refusal: 'no-pods',
};

story('names the missing permission, or the policy that forbids the pods', async () => {
  await kubectl('create clusterrole lister --verb=list --resource=nodes,pods');
  await kubectl('create clusterrolebinding lister --clusterrole=lister --user=viewer');
  const { stderr } = await user.plugin(['doctor', '--as', 'viewer']);
  const [, ...advice] = /aren't installed:\s+kubectl (.+) && kubectl (.+)/.exec(stderr) ?? [];
  for (const line of advice) await kubectl(line);
  expect((await user.plugin(['member', 'list'])).stderr).toContain('there is no agent on any control-plane node');
  const viewer = await user.plugin(['doctor', flag, '--as', 'viewer']);
  await kubectl('create clusterrole starter --verb=create,patch,delete --resource=jobs,pods');
  await kubectl('create clusterrolebinding starter --clusterrole=starter --user=viewer');
  const starter = await user.plugin(['doctor', flag, '--as', 'viewer']);
  const { enforce, lift, refusal } = (await isOldLab()) ? podQuota : podSecurity;
  await kubectl(enforce);
  const policy = await user.plugin(['doctor', flag]);
  await kubectl(lift);
  expect(viewer.stdout).toContain('cannot create resource "jobs"');
  expect(starter.stdout).toContain('resource "pods/exec"');
  expect(policy.stdout).toContain(refusal);
  for (const ran of [viewer, starter, policy]) {
    expectCode(ran, 1);
    expect(ran.stdout).toContain('the API server answers');
    expect(ran.stdout).not.toMatch(/CRITICAL|rebuild/);
  }
  await expectNothingLeft();
});

story('doctor checks all nodes', async () => {
  const ran = await user.plugin(['doctor', flag, '-o', 'json']);
  expectCode(ran, 0);
  expect(JSON.parse(ran.stdout)).toMatchObject({ quorum: { voting: 3 }, controlPlaneWorks: true });
  await expectNothingLeft();
});

story('snapshot save asks, and then saves the cluster', async () => {
  expect(await atTerminal(['snapshot', 'save', 'first.db'], 'y')).toMatchObject({ code: 0 });
  expect((await user.plugin(['snapshot', 'objects', 'first.db', 'configmaps', '-n', 'default'])).stdout).toContain(
    'kept',
  );
  await expectNothingLeft();
});

story('snapshot save sends the named member to a store through this machine', async () => {
  const server = await startSftp();
  try {
    const keys = join(user.work, 'home/.ssh');
    await mkdir(keys, { recursive: true });
    await writeFile(join(keys, 'id_ed25519'), server.privateKey, { mode: 0o600 });
    await writeFile(join(keys, 'known_hosts'), `[${server.address}]:${server.port} ${server.hostKey}\n`);
    const ran = await user.plugin([
      'snapshot',
      'save',
      server.url('backups'),
      '--node',
      'cp2',
      '--no-encryption',
      flag,
      '-o',
      'json',
    ]);
    expectCode(ran, 0);
    expect(ran.stderr).toContain('saving from cp2');
    expect(JSON.parse(ran.stdout)).toHaveProperty('verified');
    expect(await readdir(join(server.files, 'backups'))).toContainEqual(expect.stringMatching(/\.db(?:\.zst)?$/));
  } finally {
    await server.stop();
  }
});

story('Ctrl-C deletes pods that are still starting', async () => {
  const { child, ended } = await startWatching();
  await until('a pod', async () => (await objects('pods')) !== '');
  child.kill('SIGINT');
  await ended;
  await expectNothingLeft();
});

story('Kubernetes deletes the pods of a plugin that was killed', async () => {
  const { child, output, ended } = await startWatching();
  try {
    await until('the status', () => output.stdout !== '');
    expect(output.stdout).toContain('3 of 3 healthy');
    expect(await user.shell('cp1', onNode)).toMatch(/kubectl-etcd-temporary[^]*cmdline/);
    const deadline = () => kubectl('get jobs -n kube-system -o jsonpath={.items[0].spec.activeDeadlineSeconds}');
    await until('a renewal', async () => Number(await deadline()) > 70);
  } finally {
    child.kill('SIGKILL');
    await ended;
  }
  if (await isOldLab()) {
    // It doesn't delete finished Jobs.
    await until('the pods to stop', async () => (await objects('pods --field-selector=status.phase=Running')) === '');
    await kubectl('delete jobs -n kube-system --all');
  }
  await until('the pods to expire', async () => (await objects()) === '');
  await expectNothingLeft();
});

story('snapshot save over SSH needs a login on only one node', async () => {
  await using ssh = await sshToNodes(user);
  // A follower would be the first choice, so leave only the leader's node open.
  const { members } = (await user.status([flag])).document;
  const leader = members.find((member) => member.leader)?.node ?? '';
  for (const node of user.names) if (node !== leader) await ssh.stop(node);
  const argv = ['snapshot', 'save', 'ssh.db', '--ssh', `deploy@ssh-${leader}`];
  const ran = await user.plugin(argv, { environment: { PATH: ssh.PATH } });
  expectCode(ran, 0);
  expect(ran.stderr).toContain(`saving from ${leader}`);
  expect((await readFile(join(user.work, 'ssh.db'))).includes('/registry/configmaps/default/kept')).toBe(true);
});

story('doctor finds a broken member, and advises SSH if its node starts no pods', async () => {
  await user.shell('cp3', 'mv /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/');
  await until('etcd to stop', async () => (await user.shell('cp3', 'pidof etcd; true')) === '');
  const ran = await user.plugin(['doctor', flag]);
  expectCode(ran, 1);
  // A kubelet of 1.20 uses the cluster's endpoint instead of its own node's API server, so it still starts the pod.
  expect(ran.stdout).toMatch(
    (await isOldLab())
      ? /etcd on cp3 has no manifest[^]*kubectl etcd config repair cp3 etcd/
      : /etcd on cp3 does not answer[^]*kubectl etcd doctor --ssh/,
  );
  expect(ran.stdout).not.toContain('member replace');
  expect(ran.stderr).toContain('or first run: kubectl etcd install');
  expect(await objects()).toBe('');
});
