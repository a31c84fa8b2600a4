/**
 * Deploys the agents and their backups from files, on a lab without agents and with a real S3 server. The plugin only
 * checks and restores. The cases build on each other (@sequence).
 */
import { afterAll, beforeAll, describe, expect } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { attempt, run } from '../lab/command.ts';
import { discardLab } from '../lab/down.ts';
import { helmProgram } from '../lab/fetch-helm.ts';
import { loadAgentImage } from '../lab/load-image.ts';
import { currentState } from '../lab/state.ts';
import { bridge, checkout } from '../lab/where.ts';
import { done, expectCode } from '../local/expect-code.ts';
import { eventually } from '../local/local-kubernetes.ts';
import { everything, testAll } from '../local/tier.ts';
import { makeBucket, startSwift, type SwiftServer } from '../stores/swift-server.ts';
import { discardLabOf } from './injuries.ts';
import { joinAsControlPlane } from './join.ts';
import { damageDatabases } from './outages.ts';
import { consent, restoreCaseMs as caseMs } from './restoring.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import { clusterName, openStage, type Stage } from './stage.ts';

/** What the docs promise for a first backup. */
const twoMinutesMs = 120_000;
const nodes = ['cp1', 'cp2', 'cp3'];
const chart = join(checkout, 'manifests/chart');
const inNamespace = ['-n', 'kubectl-etcd'];

const newKey = async () => {
  const identity = await generateIdentity();
  return { identity, recipient: await identityToRecipient(identity) };
};
const [oldKey, nextKey] = [await newKey(), await newKey()];

let stage: Stage;
let swift: SwiftServer;
beforeAll(async () => {
  if (!everything) return;
  await helmProgram();
  // Earlier files leave their agents behind.
  await discardLab(await currentState());
  stage = await openStage({ installed: false });
  await loadAgentImage(undefined);
  swift = await startSwift({ address: bridge.address });
  await makeBucket(swift, 'etcd-backups');
}, caseMs);
afterAll(async () => {
  if (!everything) return;
  await swift.stop();
  await stage.close();
  await discardLabOf(stage);
}, caseMs);

function file(name: string, text: string): string {
  writeFileSync(join(stage.work, name), text, { mode: 0o600 });
  return join(stage.work, name);
}

/** @param folder keeps each story's backups apart. */
function valuesFor(folder: string, { recipient } = oldKey, schedule: object = { every: '2h' }): string {
  const store = { url: `s3://etcd-backups/${folder}`, endpoint: swift.endpoint, existingSecret: 's3-credentials' };
  const main = { store: 'main', keepDaily: 7, keepLast: 20, drill: '0 5 * * 0', ...schedule };
  const backups = { encryptTo: [recipient], stores: { main: { ...store, region: swift.region } }, schedules: { main } };
  return file('values.yaml', JSON.stringify({ clusterName, backups, monitoring: { enabled: true } }));
}

const helm = async (...argv: string[]) =>
  await attempt([await helmProgram(), ...argv, ...inNamespace], {
    env: { KUBECONFIG: stage.lab.kubeconfig, HOME: join(stage.work, 'helm') },
    timeoutMs: caseMs,
  });
const upgrade = async (values: string) => done(await helm('upgrade', 'kubectl-etcd', chart, '-f', values, '--wait'));
const helmTest = () => helm('test', 'kubectl-etcd', '--logs');
const applied = (text: string) => stage.kubectl('apply', '-f', file('applied.yaml', text));

async function applySecret(): Promise<void> {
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
async function backups(): Promise<Listed[]> {
  const { stdout } = done(await stage.plugin(['snapshot', 'list', 'main', '-o', 'json']));
  const { snapshots } = JSON.parse(stdout) as { snapshots: Listed[] };
  return snapshots.filter(({ state, verified }) => state === 'complete' && verified !== null);
}

/** Reads the nodes' disks, because polling with the plugin would take the CPU that the agents need. */
const onEachNode = (line: string) => Promise.all(nodes.map((node) => stage.shell(node, line)));
const authorities = async () => new Set(await onEachNode('cat /var/lib/kubectl-etcd/access/ca.crt'));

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

const untilInForce = ({ recipient: key }: typeof oldKey, cron: string) =>
  eventually(async () => expect(await settingsInForce()).toEqual(nodes.map(() => ({ key, cron }))), twoMinutesMs);

async function expectFirstBackup(sinceMs: number): Promise<void> {
  await untilInForce(oldKey, '0 */2 * * *');
  await eventually(async () => expect((await backups())[0]?.name).toMatch(/^demo-.*\.db\.zst\.age$/), twoMinutesMs);
  process.stderr.write(`    a verified backup after ${Math.round((Date.now() - sinceMs) / 1000)} s\n`);
  expect(Date.now() - sinceMs).toBeLessThan(twoMinutesMs);
  expect((await authorities()).size).toBe(1);
}

async function expectNoAgents(): Promise<void> {
  const left =
    'systemctl is-active kubectl-etcd-agent | grep -x active; ls -d /etc/systemd/system/kubectl-etcd-agent.service ' +
    '/usr/local/bin/kubectl-etcd /var/lib/kubectl-etcd/access /var/lib/kubectl-etcd/program 2> /dev/null; true';
  await eventually(async () => expect(await onEachNode(left)).toEqual(['', '', '']), 60_000);
  await eventually(async () =>
    expect(await stage.kubectl(...inNamespace, 'get', 'pods', '-o', 'name')).not.toContain('agent'),
  );
}

describe('with Helm', () => {
  let withNextKey = '';

  testAll(
    'install leads to one CA and a verified backup within two minutes',
    async () => {
      await applySecret();
      const sinceMs = Date.now();
      done(await helm('install', 'kubectl-etcd', chart, '--create-namespace', '-f', valuesFor('helm'), '--wait'));
      await expectFirstBackup(sinceMs);
      expect(done(await helmTest()).stdout).toContain('Newest verified backup: demo-');
      const refused = expectCode(await stage.plugin(['schedule', 'set', 'main', '--every', '1h']), 5);
      expect(refused.stderr).toContain('change backups.schedules.main');
      expect(expectCode(await stage.plugin(['uninstall']), 5).stderr).toContain('helm uninstall');
    },
    caseMs,
  );

  testAll(
    'a bad value is reported, and changes nothing',
    async () => {
      await upgrade(valuesFor('helm', nextKey, { every: '1h', timeZone: 'Mars/Olympus' }));
      const reason = /backups\.schedules\.main: .*Mars\/Olympus/;
      const tested = expectCode(await helmTest(), 1);
      expect(tested.stdout + tested.stderr).toMatch(reason);
      expect(
        await stage.kubectl(...inNamespace, 'get', 'events', '--field-selector=reason=DeclarationRejected'),
      ).toMatch(reason);
      expect((await stage.plugin(['doctor'])).stdout.replaceAll(/\s+/g, ' ')).toMatch(reason);
      const metrics = await fetch(`http://${stage.lab.nodes[0]?.address ?? ''}:2382/metrics`);
      expect(await metrics.text()).toMatch(/backup-declaration-ignored.* 1$/m);
      await untilInForce(oldKey, '0 */2 * * *');
    },
    caseMs,
  );

  testAll(
    'upgrade changes the schedule and the key',
    async () => {
      await upgrade(valuesFor('helm', nextKey, { every: '1m', jitter: '0s' }));
      await untilInForce(nextKey, '*/1 * * * *');
    },
    caseMs,
  );

  testAll(
    'a new control-plane node takes over',
    async () => {
      const [authority] = await authorities();
      await stage.lab.happens('wipe', 'cp3');
      const { stdout: members } = await stage.lab.etcdctl('cp1', ['member', 'list']);
      done(await stage.lab.etcdctl('cp1', ['member', 'remove', /^(\w+), \w+, cp3,/m.exec(members)?.[1] ?? '']));
      await stage.kubectl('delete', 'node', 'cp3');
      await loadAgentImage(undefined);
      await joinAsControlPlane(stage, 'cp3', '--skip-phases=preflight');
      await eventually(async () => expect([...(await authorities())]).toEqual([authority]), twoMinutesMs);
      const [before] = await backups();
      const signal = (name: string) =>
        Promise.all(['cp1', 'cp2'].map((node) => stage.shell(node, `systemctl kill -s ${name} kubectl-etcd-agent`)));
      await signal('STOP');
      try {
        const done = `grep -hs '"kind":"backup"' /var/lib/kubectl-etcd/backup/* | grep -c '"result":"done"' || true`;
        const count = Number(await stage.shell('cp3', done));
        await eventually(
          async () => expect(Number(await stage.shell('cp3', done))).toBeGreaterThan(count),
          2 * twoMinutesMs,
        );
      } finally {
        await signal('CONT');
      }
      const later = (await backups()).filter(({ name }) => name > (before?.name ?? ''));
      withNextKey = later.find(({ takenFrom }) => takenFrom === 'cp3')?.name ?? '';
      expect(withNextKey).not.toBe('');
    },
    2 * caseMs,
  );

  testAll(
    'that backup is restored over SSH while the API server is down, without an access file',
    async () => {
      await stage.kubectl('create', 'configmap', 'later');
      await using ssh = await sshToNodes(stage);
      await damageDatabases(stage, nodes);
      expect((await stage.lab.kubectl(['get', 'nodes', '--request-timeout=3s'])).code).toBe(1);
      expect(existsSync(stage.accessFile)).toBe(false);
      const backup = [withNextKey, '--store', 'main', '--identity', file('next.txt', nextKey.identity)];
      const machines = ['--ssh', nodes.map((node) => `root@${node}`).join()];
      done(await stage.plugin(['restore', ...backup, ...machines, ...consent], { environment: { PATH: ssh.PATH } }));
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      expect(await stage.kubectl('get', 'configmaps', '-o', 'name')).not.toContain('later');
    },
    caseMs,
  );

  testAll(
    'rollback brings back the first schedule and key',
    async () => {
      done(await helm('rollback', 'kubectl-etcd', '1', '--wait'));
      await untilInForce(oldKey, '0 */2 * * *');
    },
    caseMs,
  );

  testAll(
    'a restore on a node brings back the retired key, which the agents do not use',
    async () => {
      await stage.shell('cp1', `umask 077; echo ${nextKey.identity} > /root/next.txt`);
      const restore = ['restore', withNextKey, '--store', 'main', '--identity', '/root/next.txt', ...consent];
      done(await stage.lab.on('cp1', ['/usr/local/bin/kubectl-etcd', ...restore], { timeoutMs: caseMs }));
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      expect(await stage.kubectl(...inNamespace, 'get', 'daemonset', '-o', 'yaml')).toContain(nextKey.recipient);
      const isReported = async () =>
        expect((await stage.plugin(['schedule', 'status'])).stdout).toContain('brought back an older declaration');
      await eventually(isReported, twoMinutesMs);
      await untilInForce(oldKey, '0 */2 * * *');
      await upgrade(valuesFor('helm'));
      done(await helmTest());
      done(
        await stage.plugin([
          'snapshot',
          'verify',
          'latest',
          '--store',
          'main',
          '--identity',
          file('old.txt', oldKey.identity),
        ]),
      );
    },
    2 * caseMs,
  );

  testAll(
    'uninstall leaves no service on the nodes',
    async () => {
      done(await helm('uninstall', 'kubectl-etcd', '--wait'));
      await expectNoAgents();
    },
    caseMs,
  );
});

testAll(
  'the output of helm template, applied twice, does the same',
  async () => {
    await applySecret();
    await stage.kubectl(...inNamespace, 'delete', 'pod', 'kubectl-etcd-test', '--ignore-not-found');
    const sinceMs = Date.now();
    const values = ['-f', valuesFor('template'), '--set', 'monitoring.enabled=false'];
    const { stdout: objects } = done(await helm('template', 'kubectl-etcd', chart, ...values));
    await applied(objects);
    await applied(objects);
    await expectFirstBackup(sinceMs);
    expect(await stage.kubectl(...inNamespace, 'get', 'daemonset', '-o', 'jsonpath={..generation}')).toBe('1');
    await stage.kubectl('delete', '-f', file('applied.yaml', objects));
    await expectNoAgents();
  },
  caseMs,
);

testAll(
  'kustomize does the same',
  async () => {
    await applySecret();
    const sinceMs = Date.now();
    const folder = join(stage.work, 'overlay');
    mkdirSync(folder);
    await run(['cp', valuesFor('kustomize'), folder]);
    const manifests = relative(folder, join(checkout, 'manifests'));
    const configMapGenerator = [{ name: 'kubectl-etcd-values', files: ['values.yaml'] }];
    file(
      'overlay/kustomization.yaml',
      JSON.stringify({ resources: [manifests], components: [`${manifests}/declared`], configMapGenerator }),
    );
    await stage.kubectl('apply', '-k', folder);
    await expectFirstBackup(sinceMs);
    expect(done(await stage.plugin(['status'])).stdout).toContain(clusterName);
    await stage.kubectl('delete', '-k', folder);
    await expectNoAgents();
  },
  caseMs,
);

testAll(
  'Helm adopts a cluster that install has set up, and install then leaves its objects alone',
  async () => {
    await applySecret();
    done(await stage.install());
    const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--encrypt-to', nextKey.recipient];
    const secret = ['--credentials-secret', 'kubectl-etcd/s3-credentials'];
    done(await stage.plugin(['store', 'add', 'main', 's3://etcd-backups/adopted', ...server, ...secret]));
    done(await stage.plugin(['schedule', 'set', 'main', '--every', '1d']));
    done(await stage.plugin(['schedule', 'run', 'main']));
    const [authority, [first]] = [await authorities(), await backups()];

    await stage.kubectl(...inNamespace, 'delete', 'daemonset', 'kubectl-etcd-agent');
    done(await helm('install', 'kubectl-etcd', chart, '-f', valuesFor('adopted'), '--take-ownership', '--wait'));
    await untilInForce(oldKey, '0 */2 * * *');
    done(await helmTest());
    expect(await authorities()).toEqual(authority);
    expect(await backups()).toContainEqual(expect.objectContaining({ name: first?.name }));
    done(await stage.plugin(['status', '--access', stage.accessFile]));

    const owners = () =>
      stage.kubectl(...inNamespace, 'get', 'daemonset,role,serviceaccount', '-o', 'jsonpath={..generation}{..manager}');
    const before = await owners();
    expect(done(await stage.install()).stderr).toContain('leaves their objects alone');
    expect(expectCode(await stage.plugin(['install', '--port', '2390']), 5).stderr).toContain(
      'change port in the values',
    );
    expect(await owners()).toBe(before);
  },
  2 * caseMs,
);
