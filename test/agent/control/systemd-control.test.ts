/**
 * Tests how a unit's files are held, edited and restored, in a temporary directory. test/e2e/systemd.test.ts uses the
 * real systemd.
 */
import { chmod, readFile, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, expect, jest, test } from '@jest/globals';
import { createEtcdFlagEditor } from '../../../agent/control/etcd-configuration.ts';
import { SystemdControl } from '../../../agent/control/systemd-control.ts';
import { wrapCommandForHost } from '../../../agent/host/host-commands.ts';
import type { Workload } from '../../../core/cluster/operation/workload.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const file = '/etc/etcd/etcd.conf';
const aside = '/etc/etcd/kubectl-etcd/r-2345/etcd.conf';
const hold = 'etc/systemd/system/etcd.service.d/99-kubectl-etcd-stopped.conf';
const before =
  '# ours\nETCD_NAME=cp1\nETCD_INITIAL_CLUSTER="cp1=https://10.0.0.1:2380"\nETCD_INITIAL_CLUSTER_STATE="new"\n';
const after =
  '# ours\nETCD_NAME=cp1\nETCD_INITIAL_CLUSTER="cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380"\nETCD_INITIAL_CLUSTER_STATE="existing"\n';
const unit = {
  by: 'systemd',
  component: 'etcd',
  unit: 'etcd.service',
  configuration: { file, aside },
} satisfies Workload;
const flags = {
  'initial-cluster': 'cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380',
  'initial-cluster-state': 'existing',
};

test('stops the unit, starts it with new variables, and undoes that, with every step idempotent', async () => {
  await using host = await scratchRoot({ [file]: before, '/etc/systemd/system/etcd.service': '[Service]\n' });
  await chmod(join(host.folder, file), 0o640);
  const asked: string[] = [];
  const run = (argv: readonly string[]) => {
    asked.push(argv.join(' '));
    return Promise.resolve('inactive\n');
  };
  const control = new SystemdControl(unit, { node: 'cp1', root: host.root, run, processDirectory: undefined });
  const options = { signal: new AbortController().signal, progress: () => undefined };
  const edit = (text: string) => createEtcdFlagEditor(unit)?.withFlags(text, flags) ?? '';
  const read = (path: string) => readFile(join(host.folder, path), 'utf8').catch(() => undefined);

  for (let times = 0; times < 2; times += 1) await control.stop(2, options);
  expect(await read(hold)).toMatch(/ConditionPathExists=/);
  expect(asked).toContain('systemctl stop etcd.service');
  for (let times = 0; times < 2; times += 1) await control.start({ ...options, edit });
  expect([await read(file), await read(aside), await read(hold)]).toEqual([after, before, undefined]);
  expect((await stat(join(host.folder, file))).mode & 0o777).toBe(0o640);
  for (let times = 0; times < 2; times += 1) await control.undoStart(2, options);
  expect([await read(file), await read(aside)]).toEqual([before, undefined]);
  expect(await read(hold)).toBeDefined();
  await control.start(options);
  expect([await read(file), await read(hold)]).toEqual([before, undefined]);
});

test('fails if the unit is still active after it was stopped', async () => {
  await using host = await scratchRoot({});
  const control = new SystemdControl(unit, {
    node: 'cp1',
    root: host.root,
    run: () => Promise.resolve('active\n'),
  } as never);
  await expect(control.stop(2, { progress: () => undefined } as never)).rejects.toMatchObject({
    reason: 'not-stopped',
  });
});

test("builds no command for this machine if the host's root is only a copy of a node's files", async () => {
  await using host = await scratchRoot({});
  await expect(wrapCommandForHost(host.folder, ['true'])).rejects.toMatchObject({ reason: 'host-command-failed' });
});

afterEach(() => {
  jest.useRealTimers();
});

test.each([
  ['etcd itself when the grace period ends', '/usr/local/bin/etcd\0', 'main', 1_000],
  ['a script named etcd only after its ExecStop has had time', '/bin/bash\0/usr/local/bin/etcd\0', 'all', 13_000],
  ["Docker's client only after its ExecStop has had time", '/usr/bin/docker\0run\0etcd\0', 'all', 13_000],
])('if a unit does not stop, kills %s', async (_, cmdline, target, afterMs) => {
  await using host = await scratchRoot({ '/proc/77/cmdline': cmdline });
  jest.useFakeTimers({ doNotFake: ['nextTick', 'setImmediate'] });
  const [stopping, killed] = [Promise.withResolvers<string>(), Promise.withResolvers<string>()];
  const asked: string[] = [];
  const run = (argv: readonly string[]) => {
    if (argv[1] === 'stop') {
      stopping.resolve('');
      return killed.promise;
    }
    if (argv[1] === 'kill' || argv[1] === 'reset-failed') asked.push(`${Date.now() - startMs} ms: ${argv.join(' ')}`);
    if (argv[1] === 'kill') killed.resolve('');
    return Promise.resolve(argv.includes('--property=MainPID') ? '77\n' : 'inactive\n');
  };
  const control = new SystemdControl(unit, { node: 'cp1', root: host.root, run, processDirectory: undefined });
  const startMs = Date.now();

  const stopped = control.stop(1, { signal: new AbortController().signal, progress: () => undefined });
  await Promise.all([stopped, stopping.promise.then(() => jest.advanceTimersToNextTimer())]);
  expect(asked).toEqual([
    `${afterMs} ms: systemctl kill --signal=SIGKILL --kill-who=${target} etcd.service`,
    `${afterMs} ms: systemctl reset-failed etcd.service`,
  ]);
  expect(jest.getTimerCount()).toBe(0);
});

test('offers a configuration file to edit only for an etcd unit that has an environment file', () => {
  expect(createEtcdFlagEditor({ ...unit, component: 'kube-apiserver' })).toBeUndefined();
  expect(createEtcdFlagEditor({ by: 'systemd', component: 'etcd', unit: 'etcd.service' })).toBeUndefined();
  // In local mode, the driver edits etcd.json itself.
  expect(createEtcdFlagEditor({ by: 'process', component: 'etcd' })?.file).toBeUndefined();
});
