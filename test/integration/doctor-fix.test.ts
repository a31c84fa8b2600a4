/**
 * Tests the safety checks and the output of `doctor --fix`, on a single member that was killed. The cases build on each
 * other.
 */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import type { ChildProcess } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { once } from '../../core/base/async/once.ts';
import { Scene } from '../faults/disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { agentProgram, describedProcess, startLocalCluster } from '../support/local/local-cluster.ts';
import { runAtTerminal } from '../support/local/run-at-terminal.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { startSshNode } from '../support/local/ssh-node.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';
import { useUnreachableAddress } from '../support/local/unreachable-address.ts';

let scene: Scene;
beforeAll(async () => {
  const [directory, etcdDirectory] = [temporaryFolder(), await directoryOfEtcd()];
  scene = new Scene(await startLocalCluster({ directory, etcdDirectory, members: 1, tls: true }), etcdDirectory);
  await scene.powerCut();
}, 60_000);
afterAll(async () => {
  await scene.cleanUp.disposeAsync();
  await scene.cluster.stop();
  rmSync(scene.cluster.directory, { recursive: true, force: true });
});

const foreignAddress = useUnreachableAddress(6);
const confirmed = ['--yes', '--cluster-name', 'local'];
const start = { args: ['member', 'start', 'n1'] };
const isRunning = async () => (await describedProcess(scene.path('n1', 'etcd.json'))) !== undefined;

test.each([
  ['--fix', 5, 'no terminal'],
  ['--fix --yes --cluster-name other', 5, 'the cluster is "local", not "other"'],
  ['--fix --yes', 2, 'must be used together'],
  ['--allow-data-loss', 2, 'need --fix'],
  ['--fix --dead n9', 2, 'n9'],
])(
  '`doctor %s` is refused with exit code %d',
  async (flags, code, words) => {
    const ran = await scene.plugin('doctor', ...flags.split(' '));
    expect({ code: ran.code, stderr: ran.stderr }).toEqual({ code, stderr: expect.stringContaining(words) });
    expect(await isRunning()).toBe(false);
  },
  60_000,
);

test('recover refuses a peer URL that is neither in the member list nor on the machine', async () => {
  const advertise = (from: string, to: string) =>
    scene.configure('n1', (command) =>
      command.map((word) => (word.startsWith('--initial-advertise-peer-urls') ? word.replace(from, to) : word)),
    );
  await advertise('127.0.0.1', foreignAddress);
  const { stderr } = expectCode(await scene.plugin('recover', '--dry-run'), 5);
  expect(stderr).toMatch(/neither in its member list nor an address.*correct --initial-advertise-peer-urls/s);
  await advertise(foreignAddress, '127.0.0.1');
  done(await scene.plugin('recover', '--dry-run'));
}, 60_000);

test('-o json lists the remedy, and with --fix also the commands that ran', async () => {
  const before = await scene.plugin('doctor', '-o', 'json');
  expect(JSON.parse(before.stdout)).toMatchObject({
    findings: expect.arrayContaining([expect.objectContaining({ rule: 'quorum-lost', remedies: [start] })]),
  });
  const fixed = await scene.plugin('doctor', '--fix', '-o', 'json', ...confirmed);
  expect(JSON.parse(fixed.stdout)).toMatchObject({ quorum: { state: 'kept' }, ran: [start] });
  expect(JSON.parse(fixed.stdout)).toMatchObject({ whole: true, gaps: [] });
  expect(fixed.stderr).toMatch(/^Made \d repairs?, and the cluster is whole/m);
  await scene.etcdctl('n1', ['put', '/after', 'x']);
}, 60_000);

testAll.each([
  ['refuses to act on a wrong cluster name', 'other\r', 5, 'not "other"'],
  ['changes nothing on Ctrl-C', '\u0003', 130, 'nothing was touched'],
  ["runs the remedy once the user types the cluster's name", 'local\r', 0, 'Ran: kubectl etcd member start n1'],
])(
  'at a terminal, doctor --fix shows the plan and %s',
  async (_, type, exit, words) => {
    await scene.powerCut();
    const { environment, directory: cwd } = scene.cluster;
    const types = [{ when: /Start the member on n1.*Type the name of the cluster/s, type }];
    const { code, screen } = await runAtTerminal(['doctor', '--fix'], { environment, cwd, types });
    expect(screen).toContain(words);
    // Tolerate exit code 3, because a slow test disk produces a warning.
    expect(code === 3 ? 0 : code).toBe(exit);
    expect(screen.includes('Started in')).toBe(exit === 0);
    expect(await isRunning()).toBe(exit === 0);
  },
  60_000,
);

testAll(
  'after Ctrl-C during a remedy, runs no further remedy, and the next run finishes the interrupted one',
  async () => {
    await scene.powerCut();
    await scene.start();
    await scene.cluster.untilHealthy('n1');
    // Stopping an etcd that hangs takes seconds, so the signal arrives during that step.
    scene.cluster.member('n1').etcd.kill('SIGSTOP');
    const { environment, directory: cwd } = scene.cluster;
    const interrupted = await runPlugin(['doctor', '--fix', ...confirmed], {
      environment,
      cwd,
      meanwhile: (child, output) =>
        child.stderr?.on('data', () => {
          if (!child.killed && output.stderr.includes('stop-etcd on n1')) child.kill('SIGINT');
        }),
    });
    expect([6, 130]).toContain(interrupted.code);
    expect(interrupted.stderr.match(/^Remedy: /gm)).toHaveLength(1);
    const { stdout } = await scene.plugin('doctor', '--fix', '-o', 'json', ...confirmed);
    expect(JSON.parse(stdout)).toMatchObject({ quorum: { state: 'kept' }, critical: 0 });
    expect(stdout).not.toContain('operation-open');
    await scene.etcdctl('n1', ['put', '/after', 'x']);
  },
  120_000,
);

/** An sshd for n1, and an `ssh` whose login to the machine `slow` hangs until `slow-ends` holds its error. */
const sshEnvironment = once(async () => {
  const home = scene.cluster.directory;
  const script = `echo "$SSH_CONNECTION" >>${home}/logins
case $SSH_ORIGINAL_COMMAND in
*bridge*) KUBECTL_ETCD_SOCKET=${scene.cluster.member('n1').socketPath} exec ${agentProgram} bridge ;;
id*) echo 0 ;;
esac`;
  const { environment } = scene.cleanUp.use(await startSshNode(home, script));
  const slowSsh = `#!/bin/sh
case " $* " in *" -N "*" slow "*) ;; *) exec ${home}/ssh "$@" ;; esac
until [ -s ${home}/slow-ends ]; do sleep 0.1; done
cat ${home}/slow-ends >&2
exit 255
`;
  mkdirSync(`${home}/bin`);
  writeFileSync(`${home}/bin/ssh`, slowSsh, { mode: 0o755 });
  return { ...environment, PATH: `${home}/bin:${environment['PATH'] ?? ''}` };
});

testAll(
  'while a login hangs, doctor --ssh names the problem, but advises only after the timeout',
  async () => {
    await scene.powerCut();
    const home = scene.cluster.directory;
    rmSync(`${home}/slow-ends`, { force: true });
    let earlyOutput = '';
    const { stdout } = await runPlugin(['doctor', '--ssh', 'n1,slow'], {
      environment: await sshEnvironment(),
      cwd: home,
      meanwhile: (child, output) =>
        child.stderr?.on('data', () => {
          if (earlyOutput !== '' || !output.stderr.includes('Found so far')) return;
          earlyOutput = output.stdout + output.stderr;
          writeFileSync(`${home}/slow-ends`, 'connect to host slow port 22: Connection timed out\n');
        }),
    });
    expect(earlyOutput).toMatch(/Found so far:\n {2}critical: /);
    expect(earlyOutput).not.toContain('kubectl etcd');
    expect(stdout).toContain('kubectl etcd doctor --fix');
  },
  120_000,
);

testAll.each([
  ['changes nothing if the machine answers late', 'Permission denied (publickey).', 5, 'slow answered after all'],
  ['changes nothing on Ctrl-C', undefined, 130, 'run this command again'],
  ['repairs over a single login after the timeout', 'connect to host slow port 22: Connection timed out', 0, 'Ran: '],
])(
  'while a login hangs, doctor --fix --ssh chooses the remedy, and %s',
  async (_, loginError, exit, words) => {
    await scene.powerCut();
    const home = scene.cluster.directory;
    for (const file of ['logins', 'slow-ends']) rmSync(`${home}/${file}`, { force: true });
    const listOperations = async () => done(await scene.plugin('operation', 'list', '-o', 'name')).stdout;
    const operations = await listOperations();
    const waiting = Promise.withResolvers<ChildProcess>();
    const running = runPlugin(['doctor', '--fix', '--ssh', 'n1,slow', ...confirmed], {
      environment: await sshEnvironment(),
      cwd: home,
      meanwhile: (child, output) =>
        child.stderr?.on('data', () => {
          if (/^Remedy: [^]*waiting for an answer from slow/m.test(output.stderr)) waiting.resolve(child);
        }),
    });
    const child = await Promise.race([
      waiting.promise,
      running.then(({ stderr }) => Promise.reject(new Error(stderr))),
    ]);
    expect(await listOperations()).toBe(operations);
    if (loginError === undefined) child.kill('SIGINT');
    else writeFileSync(`${home}/slow-ends`, `${loginError}\n`);

    const { code, stdout, stderr } = await running;
    expect(stdout + stderr).toContain(words);
    // Tolerate exit code 3, because a slow test disk produces a warning.
    expect(code === 3 ? 0 : code).toBe(exit);
    expect(await isRunning()).toBe(exit === 0);
    expect((await listOperations()) !== operations).toBe(exit === 0);
    expect(stdout).not.toMatch(/^ {2}failed/m);
    expect(new Set(readFileSync(`${home}/logins`, 'utf8').trim().split('\n')).size).toBe(1);
  },
  120_000,
);

test('member start refuses a member that is already running or has no data', async () => {
  expect(await scene.plugin(...start.args, ...confirmed)).toMatchObject({
    code: 5,
    stderr: expect.stringContaining('is running'),
  });
  await scene.cluster.loseData('n1');
  const { code, stderr } = await scene.plugin(...start.args, ...confirmed);
  expect({ code, stderr }).toEqual({ code: 5, stderr: expect.stringContaining('its data is not usable') });
  expect(await isRunning()).toBe(false);
}, 60_000);

test('doctor --fix says so if it has no remedy for a critical problem', async () => {
  const { stdout, stderr } = await scene.plugin('doctor', '--fix', ...confirmed);
  expect(stdout).toContain('CRITICAL');
  expect(stderr).toContain('--fix has repaired nothing');
  expect(await isRunning()).toBe(false);
}, 60_000);
