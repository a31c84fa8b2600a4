/**
 * Follows doctor's advice to a restored cluster, with backups that were made without this program. The cases build on
 * each other.
 */
import { expect, jest, test } from '@jest/globals';
import { chmodSync, cpSync, mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { stripVTControlCharacters } from 'node:util';
import { gzipSync } from 'node:zlib';
import type { ReportedFinding } from '../../plugin/diagnosis/finding.ts';
import { History } from '../core/backups/survey/histories.ts';
import { keyOf, prefix, Scene } from '../faults/disasters/scene.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runAtTerminal } from '../support/local/run-at-terminal.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { startSshNode } from '../support/local/ssh-node.ts';
import { testAll } from '../support/local/tier.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

const caseMs = 300_000;
jest.setTimeout(caseMs);
const consent = ['--yes', '--cluster-name', 'local'];
const uid = '91fe22b0-0000-4000-8000-000000000001';
/** A local cluster has no CA, so nothing identifies it once its data is gone. A person would be asked instead. */
const vouched = ['--different-cluster', uid];
let work: string;
let cluster: LocalCluster;
let scene: Scene;

const onNode = (path: string) => scene.path('n1', path);
const keys = async () => (await scene.etcdctl('n1', ['get', prefix, '--prefix', '--keys-only'])).match(/^\//gm)?.length;

function leave(path: string, bytes: Buffer, hoursAgo: number): void {
  mkdirSync(dirname(onNode(path)), { recursive: true, mode: 0o755 });
  writeFileSync(onNode(path), bytes, { mode: 0o600 });
  const time = new Date(Date.now() - hoursAgo * 3_600_000);
  utimesSync(onNode(path), time, time);
}

async function snapshot(): Promise<Buffer> {
  await scene.etcdctl('n1', ['snapshot', 'save', join(work, 'now.db')]);
  return readFileSync(join(work, 'now.db'));
}

function findingIn({ stdout }: { readonly stdout: string }) {
  type Printed = Omit<ReportedFinding, 'remedies'> & { remedies?: { args: string[] }[] };
  return (JSON.parse(stdout) as { findings: Printed[] }).findings.find(({ rule }) => rule === 'backups-found');
}

useLocalCluster({ members: 1, tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  scene = new Scene(cluster, ready.etcdDirectory);
  const namespace = { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'kube-system', uid } };
  await scene.etcdctl('n1', ['put', '/registry/namespaces/kube-system'], JSON.stringify(namespace));
  await scene.write(10);
  leave('root/etcd-copied-tonight.db', await snapshot(), 0);
  await scene.write(30);
  const nightly = await snapshot();
  leave('var/backups/etcd/night 1.db.gz', gzipSync(nightly), 30);
  leave('var/backups/etcd/night 2.db', nightly.subarray(0, 20_480), 9);
  leave('var/backups/etcd/notes.gz', gzipSync(JSON.stringify(process.versions)), 1);
});

test('at 80 by 24, the question of doctor --fix shows the cluster, what stops, and the only statement of the loss', async () => {
  await cluster.loseData('n1');
  const { code, screen } = await runAtTerminal(['doctor', '--fix'], {
    // A dumb terminal gets no spinner, so each line of output is one row on the screen.
    environment: { ...cluster.environment, TERM: 'dumb' },
    cwd: work,
    window: { columns: 80, rows: 24 },
    types: [{ when: /Type the name of the cluster/, type: '\r' }],
  });
  const text = stripVTControlCharacters(screen).replaceAll('\r', '').split('Type the name')[0] ?? '';
  const rows = text.split('\n');
  expect([code, rows.length > 24]).toEqual([5, true]);
  expect(rows.slice(-24).join('\n')).toMatch(/^Cluster: +local\nStops: +etcd.* on n1\nLoses: +anything written/m);
  expect(text.match(/\b(?:loses|lost)\b/gi)).toEqual(['Loses']);
  expect(rows.filter((row) => row.length > 80 && !row.trimStart().startsWith('kubectl etcd'))).toEqual([]);
});

test('with no data left, doctor offers the intact backup with the highest revision, and its command restores it', async () => {
  const { what, evidence, commands, remedies = [] } = findingIn(await scene.plugin('doctor', '-o', 'json')) ?? {};
  expect(what).toContain('night 2.db may be the newest, but is damaged');
  expect(evidence).toEqual([
    expect.stringMatching(/night 1\.db\.gz: file written 30h ago, .*, verified, revision 42$/),
    expect.stringMatching(/etcd-copied-tonight\.db: .* not verified, revision 12$/),
    expect.stringMatching(/night 2\.db: file written 9h ago, .* damaged: it is truncated/),
  ]);
  expect(commands).toEqual([
    'kubectl etcd doctor --fix',
    `kubectl etcd restore 'node://n1${onNode('var/backups/etcd/night 1.db.gz')}'`,
  ]);
  done(await scene.plugin(...(remedies[0]?.args ?? []), ...vouched, ...consent));
  expect(await keys()).toBe(40);
});

test('restore refuses to pass over a damaged backup on a node, and needs consent for a snapshot of events', async () => {
  const refused = expectCode(await scene.plugin('restore', `node://n1${onNode('var/backups')}`, '--dry-run'), 5);
  expect(refused.stderr).toMatch(/night 1\.db\.gz may not be the newest[^]*night 2\.db.* truncated/);
  const { stdout } = done(await scene.plugin('snapshot', 'list', `node://n1${onNode('var/backups')}`));
  expect(stdout).toMatch(/night 1\.db\.gz .* 42 .* cluster 91fe22b0/);
  const events = join(work, 'events.db');
  writeFileSync(events, History.empty().objects(5, 'events').snapshot());
  expect(expectCode(await scene.plugin('restore', events, ...consent), 5).stderr).toContain('--allow-non-kubernetes');
  done(await scene.plugin('restore', events, '--allow-non-kubernetes', '--dry-run'));
  expect(await keys()).toBe(40);
});

testAll('a healthy cluster is not searched, and its live data is not served', async () => {
  expect(findingIn(await scene.plugin('doctor', '-o', 'json'))).toBeUndefined();
  expect((await scene.plugin('snapshot', 'verify', `node://n1${onNode('data')}`)).stderr).toContain('etcd is running');
  expect((await scene.plugin('snapshot', 'verify', 'node://n1/no/such.db')).stderr).toContain('no such file');
});

testAll("--fix fills the gaps of a damaged database from a cron job's file, and loses nothing", async () => {
  await scene.write(5);
  leave('var/backups/etcd/night 3.db', await snapshot(), 0);
  await scene.write(5);
  await scene.flushed('n1');
  await scene.powerCut();
  await scene.spoil(scene.database('n1'), keyOf(20), 'page');
  const { stdout } = await scene.plugin('doctor', '--fix', ...consent);
  expect(stdout).toMatch(/Ran: kubectl etcd salvage --restore --exact --fill-from .*night 3/);
  expect(await keys()).toBe(50);
});

testAll('--fix restores a data directory that was renamed by hand, unless any user can write to it', async () => {
  await scene.write(5);
  await scene.powerCut();
  cpSync(onNode('data'), onNode('data.bak'), { recursive: true });
  await cluster.loseData('n1');
  chmodSync(onNode('data.bak'), 0o777);
  expect(findingIn(await scene.plugin('doctor', '-o', 'json'))).toMatchObject({
    commands: [`kubectl etcd restore node://n1${onNode('data.bak/member')}`],
    remedies: [],
  });
  chmodSync(onNode('data.bak'), 0o700);
  // The directory has this backup's last write, so the later date only shows when it was copied.
  leave('var/backups/etcd/later.db', readFileSync(onNode('var/backups/etcd/night 3.db')), 0);
  await scene.plugin('doctor', '--fix', '--allow-data-loss', ...consent);
  expect(await keys()).toBe(55);
});

testAll('--fix prefers an intact backup to salvaging a truncated one that someone copied into place', async () => {
  await scene.write(5);
  const intact = await snapshot();
  leave('var/backups/etcd/night 4.db', intact, 0);
  await cluster.loseData('n1');
  leave('data/member/snap/db', intact.subarray(0, 20_480), 0);
  await scene.crash('n1');
  const { stderr } = await scene.plugin('doctor', '--fix');
  expect(stderr).toMatch(/Remedy: kubectl etcd .*night 4[^]*no terminal/);
  expect((await scene.plugin('doctor', '--fix', ...consent)).stderr).toMatch(
    /stopped before kubectl etcd restore .*night 4/,
  );
  done(await scene.plugin('restore', `node://n1${onNode('var/backups/etcd/night 4.db')}`, ...consent));
  expect(await keys()).toBe(60);
});

// The node gets a /var/lib of its own, which takes a mount namespace. Installing needs systemd, so this ends at the plan.
(process.getuid?.() === 0 ? testAll : test.skip)(
  "over SSH and without an agent, the command for kubeadm's copy leads to a plan",
  async () => {
    await scene.write(5);
    await scene.flushed('n1');
    await scene.powerCut();
    const copy = onNode('etc/kubernetes/tmp/kubeadm-backup-etcd-2026-11-20-10-00-00/etcd');
    cpSync(onNode('data'), copy, { recursive: true });
    await cluster.removeAgents();
    await cluster.loseData('n1');
    mkdirSync(join(work, 'var-lib'));
    await using node = await startSshNode(
      work,
      `export NODE_NAME=n1 KUBECTL_ETCD_PROCESS_DIR=${onNode('')}
exec unshare --mount sh -c 'mount --bind ${work}/var-lib /var/lib && exec sh -c "$SSH_ORIGINAL_COMMAND"'`,
    );
    const overSsh = (...words: string[]) =>
      runPlugin([...words, '--ssh', 'root@n1'], { environment: node.environment, cwd: work });
    const { stdout } = await overSsh('doctor');
    expect(stdout).toContain('-> kubectl etcd doctor --fix --ssh root@n1\n');
    expect(stdout).toContain(`doctor --fix can run: kubectl etcd restore node://n1${copy}/member (loses`);
    const plan = await overSsh('restore', `node://n1${copy}/member`, ...vouched, '--dry-run');
    expect(done(plan).stdout).toContain('66 keys');
  },
  caseMs,
);

testAll(
  'with one machine dead and two damaged, --fix salvages their logs before it thinks of an old backup',
  async () => {
    const etcdDirectory = await directoryOfEtcd();
    await cluster.stop();
    await using three = await startLocalCluster({ directory: join(work, 'three'), etcdDirectory, tls: true });
    cluster = three;
    scene = new Scene(cluster, etcdDirectory);
    const namespace = { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'kube-system', uid } };
    await scene.etcdctl('n1', ['put', '/registry/namespaces/kube-system'], JSON.stringify(namespace));
    await scene.write(10);
    leave('var/backups/etcd/old.db', await snapshot(), 500);
    await scene.write(10);
    for (const node of ['n1', 'n2']) await scene.flushed(node);
    await scene.powerCut();
    await cluster.powerOff('n3');
    for (const node of ['n1', 'n2']) await scene.overwrite(scene.database(node), 0, Buffer.alloc(2 * 4096));
    await scene.crash('n1', 'n2');
    const { stdout, stderr } = await scene.plugin('doctor', '--fix', '--dead', 'n3', '--allow-data-loss', ...consent);
    expect(stdout + stderr).toMatch(/Ran: kubectl etcd salvage --restore .*--dead n3/);
    expect(await keys()).toBe(20);
  },
);
