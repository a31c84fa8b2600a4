/** The lab, the S3 server and the steps that the stories of chart.test.ts share. */
import { expect } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { attempt } from '../lab/command.ts';
import { discardLab } from '../lab/down.ts';
import { helmProgram } from '../lab/fetch-helm.ts';
import { loadAgentImage } from '../lab/load-image.ts';
import { currentState } from '../lab/state.ts';
import { bridge, checkout } from '../lab/where.ts';
import { done } from '../support/local/expect-code.ts';
import { makeBucket, startSwift, type SwiftServer } from '../integration/stores/swift-server.ts';
import { eventually } from '../support/local/until.ts';
import { discardLabOf } from './injuries.ts';
import { restoreCaseMs as caseMs } from './restoring.ts';
import { clusterName, openStage, type Stage } from './stage.ts';

/** What the docs promise for a first backup. */
export const twoMinutesMs = 120_000;
export const chart = join(checkout, 'manifests/chart');
export const inNamespace = ['-n', 'kubectl-etcd'];

const newKey = async () => {
  const identity = await generateIdentity();
  return { identity, recipient: await identityToRecipient(identity) };
};
export const [oldKey, nextKey] = [await newKey(), await newKey()];

export let nodes: string[];
export let stage: Stage;
export let swift: SwiftServer;

export async function openChartStage(): Promise<void> {
  // Earlier files leave their agents behind.
  await discardLab(await currentState());
  stage = await openStage({ installed: false });
  nodes = stage.lab.nodes.map(({ name }) => name);
  await loadAgentImage(undefined);
  swift = await startSwift({ address: bridge.address });
  await makeBucket(swift, 'etcd-backups');
}

export async function closeChartStage(): Promise<void> {
  await swift.stop();
  await stage.close();
  await discardLabOf(stage);
}

export function file(name: string, text: string): string {
  writeFileSync(join(stage.work, name), text, { mode: 0o600 });
  return join(stage.work, name);
}

/** @param folder keeps each story's backups apart. */
export function valuesFor(folder: string, { recipient } = oldKey, schedule: object = { every: '2h' }): string {
  const store = { url: `s3://etcd-backups/${folder}`, endpoint: swift.endpoint, existingSecret: 's3-credentials' };
  const main = { store: 'main', keepDaily: 7, keepLast: 20, drill: '0 5 * * 0', ...schedule };
  const backups = { encryptTo: [recipient], stores: { main: { ...store, region: swift.region } }, schedules: { main } };
  return file('values.yaml', JSON.stringify({ clusterName, backups, monitoring: { enabled: true } }));
}

export const helm = async (...argv: string[]) =>
  await attempt([await helmProgram(), ...argv, ...inNamespace], {
    env: { KUBECONFIG: stage.lab.kubeconfig, HOME: join(stage.work, 'helm') },
    timeoutMs: caseMs,
  });
export const upgrade = async (values: string, ...flags: string[]) =>
  done(await helm('upgrade', '--install', 'kubectl-etcd', chart, '-f', values, '--wait', ...flags));
export const podLogs = () =>
  stage.kubectl(...inNamespace, 'logs', '-l', 'app.kubernetes.io/name=kubectl-etcd-agent', '--tail=-1', '--prefix');
export const helmTest = () => helm('test', 'kubectl-etcd', '--logs');
export const applied = (text: string) => stage.kubectl('apply', '-f', file('applied.yaml', text));

export async function applySecret(): Promise<void> {
  const { accessKeyId, secretAccessKey } = swift.credentials;
  const stringData = { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey };
  const metadata = { name: 's3-credentials', namespace: 'kubectl-etcd' };
  await applied(JSON.stringify({ apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'kubectl-etcd' } }));
  await applied(JSON.stringify({ apiVersion: 'v1', kind: 'Secret', metadata, stringData }));
}

interface Listed {
  readonly name: string;
  readonly state: string;
  readonly takenFrom: string | null;
  readonly verified: unknown;
}

/** The verified backups, newest first. */
export async function backups(): Promise<Listed[]> {
  const { stdout } = done(await stage.plugin(['snapshot', 'list', 'main', '-o', 'json']));
  const { snapshots } = JSON.parse(stdout) as { snapshots: Listed[] };
  return snapshots.filter(({ state, verified }) => state === 'complete' && verified !== null);
}

/** Reads the nodes' disks, because polling with the plugin would take the CPU that the agents need. */
export const onEachNode = (line: string) => Promise.all(nodes.map((node) => stage.shell(node, line)));
export const authorities = async () => new Set(await onEachNode('cat /var/lib/kubectl-etcd/access/ca.crt'));

async function settingsInForce() {
  const registers = await onEachNode('cat /var/lib/kubectl-etcd/access/register.json');
  return registers.map((text) => {
    const { stores, schedules } = JSON.parse(text) as {
      stores: { encryptTo: string[] }[];
      schedules: { cron: string }[];
    };
    return { key: stores[0]?.encryptTo[0], cron: schedules[0]?.cron };
  });
}

export const untilInForce = ({ recipient: key }: typeof oldKey, cron: string) =>
  eventually(async () => expect(await settingsInForce()).toEqual(nodes.map(() => ({ key, cron }))), twoMinutesMs);

export async function expectFirstBackup(sinceMs: number): Promise<void> {
  await untilInForce(oldKey, '0 */2 * * *');
  await eventually(async () => expect((await backups())[0]?.name).toMatch(/^demo-.*\.db\.zst\.age$/), twoMinutesMs);
  process.stderr.write(`    a verified backup after ${Math.round((Date.now() - sinceMs) / 1000)} s\n`);
  expect(Date.now() - sinceMs).toBeLessThan(twoMinutesMs);
  expect((await authorities()).size).toBe(1);
}

const keysFolder = '/var/lib/kubectl-etcd/access';
/** Lets the next story start from nothing. */

export async function expectNoService({ hasKeys }: { readonly hasKeys: boolean }): Promise<void> {
  const left =
    'systemctl is-active kubectl-etcd-agent | grep -x active; ls -d /etc/systemd/system/kubectl-etcd-agent.service ' +
    `/usr/local/bin/kubectl-etcd ${keysFolder} /var/lib/kubectl-etcd/program 2> /dev/null; true`;
  await eventually(
    async () => expect(await onEachNode(left)).toEqual(nodes.map(() => (hasKeys ? `${keysFolder}\n` : ''))),
    60_000,
  );
}

/** Does what Argo CD does: applies the chart, waits for the rollout, and runs the PostSync hook. @returns how the hook ended. */
export async function sync(...flags: string[]): Promise<string> {
  const { stdout } = done(
    await helm(
      'template',
      'kubectl-etcd',
      chart,
      '-f',
      valuesFor('argo'),
      '--set',
      'monitoring.enabled=false',
      ...flags,
    ),
  );
  const { hooks = [], others = [] } = Object.groupBy(stdout.split(/^(?=---$)/m), (text) =>
    text.includes('argocd.argoproj.io/hook: PostSync') ? 'hooks' : 'others',
  );
  await applied(others.join(''));
  await stage.kubectl(...inNamespace, 'delete', 'pod', 'kubectl-etcd-test', '--ignore-not-found');
  await eventually(
    () => stage.kubectl(...inNamespace, 'rollout', 'status', 'daemonset/kubectl-etcd-agent', '--timeout=10s'),
    twoMinutesMs,
  );
  await applied(hooks.join(''));
  const outcome = () =>
    stage.kubectl(
      ...inNamespace,
      'get',
      'pod',
      'kubectl-etcd-test',
      '-o',
      'jsonpath={.status.phase} {..terminated.message}',
    );
  await eventually(async () => expect(await outcome()).toMatch(/^(Succeeded|Failed)/), twoMinutesMs);
  return await outcome();
}

export async function expectNoAgents(options = { hasKeys: false }): Promise<void> {
  await expectNoService(options);
  await eventually(async () =>
    expect(await stage.kubectl(...inNamespace, 'get', 'pods', '-o', 'name')).not.toContain('agent'),
  );
}
