/**
 * A production node backs up to a real S3 server. Its key is changed, and copies of it run on a spare machine: a
 * rehearsal, a rebuild without --rehearse, and a clone of its disk.
 */
import { ListObjectsV2Command, S3Client } from '@aws-sdk/client-s3';
import { expect } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { NetworkAccessFile } from '../../plugin/connect/agent/access-file-format.ts';
import type { ReportedFinding } from '../../plugin/diagnosis/finding.ts';
import type { ReportedBackupProblem } from '../../plugin/diagnosis/restorable-text.ts';
import type { ListedSnapshot } from '../../plugin/stores/catalog/list-rows.ts';
import { until, type CommandResult } from '../lab/command.ts';
import { onNode } from '../lab/machine.ts';
import { cloneToSpare, spareOf, wipeSpare } from '../lab/spare.ts';
import { bridge, nodeNumber } from '../lab/where.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import type { Ran } from '../support/local/run-plugin.ts';
import { testAll } from '../support/local/tier.ts';
import { makeBucket, startSwift, type SwiftServer } from '../integration/stores/swift-server.ts';
import { useOwnLab } from './own-lab.ts';
import { admin } from './rebuilding.ts';
import { consent, restoreCaseMs as caseMs } from './restoring.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import type { Stage } from './stage.ts';

/** Runs the plugin for one copy of the cluster. */
type Side = (...argv: string[]) => Promise<Ran | CommandResult>;

const bucket = 's3://backups/prod';
const spare = spareOf({ count: 1 });
const newKey = ['--identity', 'new.key'];
const [ben, carl] = ['ben@laptop', 'carl@laptop'];

let stage: Stage;
let swift: SwiftServer;
let ssh: SshToNodes;
/** Has the old key, and a bundle in which all access files are valid. */
let firstBackup: string;

useOwnLab(
  (usual) => ({ ...usual, count: 1, worker: false }),
  async (user, cleanup) => {
    stage = user;
    swift = cleanup.adopt(await startSwift({ address: bridge.address }), (server) => server.stop());
    ssh = cleanup.use(await sshToNodes({ work: stage.work, lab: { ...stage.lab, nodes: [spare] } }));
    await Promise.all([makeBucket(swift, 'backups'), stage.untilWell()]);
    for (const name of [ben, carl]) done(await production('access', 'save', `${name}.json`, '--name', name));
    const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--credentials-env'];
    done(await production('store', 'add', 'offsite', bucket, ...server, '--encrypt-to', await makeKey('old.key')));
    // No backup becomes due during the tests.
    const cron = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`;
    done(await production('schedule', 'set', 'main', '--cron', cron, '--store', 'offsite', '--keep-last', '3'));
    firstBackup = await backUp(production);
    done(await production('access', 'revoke', ben));
  },
);

function plugin(argv: readonly string[], more: NodeJS.ProcessEnv = {}): Promise<Ran> {
  const environment = {
    PATH: ssh.PATH,
    AWS_ACCESS_KEY_ID: swift.credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: swift.credentials.secretAccessKey,
    AWS_ENDPOINT_URL_S3: swift.endpoint,
    AWS_REGION: swift.region,
  };
  return stage.plugin(argv, { environment: { ...environment, ...more } });
}

const production: Side = (...argv) => plugin(argv);
const withoutCluster: Side = (...argv) => plugin(argv, { HOME: join(stage.work, 'empty'), KUBECONFIG: '' });
const onSpare: Side = (...argv) => onNode(spare, ['/usr/local/bin/kubectl-etcd', ...argv], { timeoutMs: 60_000 });
const kubectlOnSpare = (...argv: string[]) => onNode(spare, [...admin, '--request-timeout=10s', ...argv]);
const separateAccess = (name: string) => ['--access', join(dirname(stage.accessFile), 'rehearsals', `${name}.json`)];
const rebuild = (snapshot: string, ...more: string[]) =>
  production('rebuild', '--snapshot', snapshot, '--ssh', `deploy@ssh-${spare.name}`, ...newKey, ...more);

/** @returns the key's recipient. */
async function makeKey(file: string): Promise<string> {
  const identity = await generateIdentity();
  await writeFile(join(stage.work, file), `${identity}\n`, { mode: 0o600 });
  return await identityToRecipient(identity);
}

async function backUp(side: Side): Promise<string> {
  return (JSON.parse(done(await side('schedule', 'run', 'main', '-o', 'json')).stdout) as { name: string }).name;
}

async function listBackups(side: Side): Promise<ListedSnapshot[]> {
  const { stdout } = done(await side('snapshot', 'list', 'offsite', '-o', 'json'));
  return (JSON.parse(stdout) as { snapshots: ListedSnapshot[] }).snapshots;
}

/** The bucket's objects, as the server lists them. */
async function readBucket() {
  const { endpoint, region, credentials } = swift;
  const client = new S3Client({ endpoint, region, credentials, forcePathStyle: true });
  const { Contents = [] } = await client.send(new ListObjectsV2Command({ Bucket: 'backups' }));
  client.destroy();
  return Contents.map(({ Key = '', ETag, LastModified }) => ({ Key, ETag, time: LastModified?.toISOString() }));
}

/**
 * Runs the schedule twice with the tightest retention, and expects every other backup to stay.
 * @param mayDelete the writer's own backups, if nothing in the store is unexplained to it.
 */
async function backUpAndPrune(side: Side, { mayDelete }: { readonly mayDelete?: readonly string[] } = {}) {
  const others = (await readBucket()).filter(
    ({ Key }) => mayDelete?.some((name) => Key.includes(name.slice(0, name.indexOf('.db')))) !== true,
  );
  done(await side('schedule', 'set', 'main', '--keep-last', '1'));
  const [first, second] = [await backUp(side), await backUp(side)];
  const after = await readBucket();
  expect(after.some(({ Key }) => Key.includes(first))).toBe(mayDelete === undefined);
  expect(after).toEqual(expect.arrayContaining(others));
  return second;
}

async function expectVerdict(side: Side, ...kinds: string[]): Promise<readonly ReportedBackupProblem[]> {
  const ran = await side('schedule', 'status', '-o', 'json');
  const { verdict, problems } = JSON.parse(expectCode(ran, kinds.length === 0 ? 0 : 3).stdout) as {
    verdict: string;
    problems: ReportedBackupProblem[];
  };
  expect({ verdict, problems }).toMatchObject({
    verdict: kinds.length === 0 ? 'restorable' : 'at-risk',
    problems: kinds.map((kind) => ({ kind })),
  });
  return problems;
}

/** Follows the advice about the other writer, and deletes its backups by name. */
async function retire(copy: Side): Promise<void> {
  const [problem] = await expectVerdict(production, 'backup-other-writer');
  const [suspend = [], list = []] = (problem?.next ?? []).map((step) => step.split('kubectl etcd ')[1]?.split(' '));
  done(await copy(...suspend));
  expect(done(await production(...list)).stdout).toContain('other writer');
  const names = (await listBackups(production)).filter(({ fromCopy }) => fromCopy).map(({ name }) => name);
  done(await production('snapshot', 'delete', 'offsite', ...names, ...consent));
  await expectVerdict(production);
}

/** Presents an access file of production to the spare machine's agent. @returns `accepted`, or the failure's reason. */
async function tryOnSpare(holder: string): Promise<string> {
  const access = JSON.parse(await readFile(join(stage.work, `${holder}.json`), 'utf8')) as NetworkAccessFile;
  const nodes = access.nodes.map(({ port }) => ({ name: spare.name, addresses: [spare.address], port }));
  await writeFile(join(stage.work, 'spare.json'), JSON.stringify({ ...access, nodes }), { mode: 0o600 });
  const { code, stderr } = await production('access', 'list', '--access', 'spare.json', '-v');
  return code === 0 ? 'accepted' : (/reason +(\S+)/.exec(stderr)?.[1] ?? stderr);
}

async function untilAgentPodRuns(node: string, kubectl: (...argv: string[]) => Promise<CommandResult>): Promise<void> {
  const isRunning = async () => {
    const { code, stderr } = await kubectl(
      '-n',
      'kubectl-etcd',
      'get',
      'pods',
      `--field-selector=spec.nodeName=${node},status.phase=Running`,
    );
    return (code === 0 && stderr === '') || stderr;
  };
  await until("the agent's pod", isRunning, { timeoutMs: 90_000, intervalMs: 1_000, node });
}

async function untilAgentAnswers(side: Side): Promise<void> {
  const answers = async () => {
    const { code, stdout, stderr } = await side('schedule', 'status');
    return (code === 0 || code === 3) && stdout !== '' ? true : stderr;
  };
  await until('the agent', answers, { timeoutMs: 120_000, intervalMs: 2_000 });
}

testAll(
  'after a change of key, the next backup opens only with the new key',
  async () => {
    done(await production('store', 'add', 'offsite', bucket, '--overwrite', '--encrypt-to', await makeKey('new.key')));
    const next = await backUp(production);
    const verify = (name: string, key: string) =>
      production('snapshot', 'verify', name, '--store', 'offsite', '--identity', key, '-v');
    done(await verify('latest', 'new.key'));
    done(await verify(next, 'new.key'));
    expect((await verify(next, 'old.key')).stderr).toContain('seal-wrong-identity');
    done(await verify(firstBackup, 'old.key'));
    await expectVerdict(production);
    // No bundle records this, but the owner's access file does.
    done(await production('access', 'revoke', carl));
  },
  caseMs,
);

testAll(
  "a rehearsal leaves the bucket and production alone, and accepts none of production's access files",
  async () => {
    await wipeSpare();
    const before = { objects: await readBucket(), access: await readFile(stage.accessFile, 'utf8') };
    done(await rebuild(bucket, '--rehearse', '--yes', '--cluster-name', 'demo-rehearsal'));
    expect(done(await kubectlOnSpare('get', 'configmap', 'kept', '-o', 'yaml')).stdout).toContain('swordfish');
    await untilAgentPodRuns(spare.name, kubectlOnSpare);
    expect((await onSpare('status')).stdout).toContain('demo-rehearsal');
    await expectVerdict((...argv) => production(...argv, ...separateAccess('demo-rehearsal')), 'no-backup-schedule');
    expect([await tryOnSpare(ben), await tryOnSpare(carl)]).toEqual(['agent-untrusted', 'agent-untrusted']);
    await expectVerdict(production);
    expect({ objects: await readBucket(), access: await readFile(stage.accessFile, 'utf8') }).toEqual(before);
  },
  caseMs,
);

testAll(
  "a rebuild without --rehearse is reported on both sides, and deletes none of production's backups",
  async () => {
    await wipeSpare();
    const before = await readBucket();
    const oldest = [`${bucket}/${firstBackup}`, '--identity', 'old.key', ...consent] as const;
    const { stderr } = expectCode(await rebuild(...oldest), 5);
    const endpoint = /--endpoint \S+/.exec(stderr)?.[0].split(' ') ?? [];
    const plan = done(await rebuild(...oldest, ...endpoint)).stderr;
    expect(plan).toMatch(/warning: the cluster's agent on cp1 still answers/);
    const copy: Side = (...argv) => production(...argv, ...separateAccess('demo'));

    // The newest bundle has the new key and the first revocation, and the access file has the second.
    expect(/Access files that will be valid: .*/.exec(plan)?.[0]).not.toMatch(/\w+@laptop/);
    await untilAgentPodRuns(spare.name, kubectlOnSpare);
    expect([await tryOnSpare(ben), await tryOnSpare(carl)]).toEqual(['access-refused', 'access-refused']);

    const ofCopy = (await listBackups(production)).filter(({ fromCopy }) => fromCopy).map(({ name }) => name);
    const theirs = await backUpAndPrune(copy, { mayDelete: ofCopy });
    expect(await readBucket()).toEqual(expect.arrayContaining(before));
    done(await copy('snapshot', 'verify', theirs, '--store', 'offsite', ...newKey));
    const ours = await backUp(production);
    const newest = await backUp(copy);
    await expectVerdict(copy, 'backup-other-writer');

    const planned = done(await production('restore', 'latest', ...newKey, '--dry-run', '-o', 'json'));
    expect(JSON.parse(planned.stdout)).toMatchObject({ title: expect.stringContaining(ours) as unknown });
    expect(planned.stdout).not.toContain(spare.address);
    const asked = expectCode(await withoutCluster('snapshot', 'verify', `${bucket}/latest`, ...newKey, '-v'), 5);
    for (const part of ['whose-latest', ours, newest]) expect(asked.stderr).toContain(part);
    await retire(copy);
  },
  caseMs,
);

testAll(
  "a clone and production keep each other's backups, and restore latest gives production's data",
  async () => {
    // Until production's next backup, a clone takes the shared backups for its own.
    done(await production('schedule', 'set', 'main', '--keep-last', '10'));
    const shared = await backUp(production);
    await cloneToSpare(nodeNumber(1));
    await stage.lab.untilHealthy({ timeoutMs: 150_000 });
    const isServed = async () => (await kubectlOnSpare('get', '--raw', '/readyz')).code === 0 || 'not ready';
    await until("the clone's API server", isServed, { timeoutMs: 120_000, intervalMs: 1_000 });
    for (const side of [production, onSpare]) await untilAgentAnswers(side);
    await stage.kubectl('create', 'configmap', 'of-production');
    // The clone gets far ahead in revisions.
    const many = 'for n in $(seq 30); do "$@" create configmap of-clone-$n || exit; done';
    done(await onNode(spare, ['sh', '-c', many, 'sh', ...admin]));

    // Production could also have been reverted to an earlier state, so it asks.
    const first = await backUp(onSpare);
    const asked = expectCode(await production('restore', 'latest', ...newKey, ...consent, '-v'), 5);
    for (const part of ['which-latest', shared, first]) expect(asked.stderr).toContain(part);

    const ours = await backUpAndPrune(production);
    const theirs = await backUpAndPrune(onSpare);
    for (const side of [production, onSpare]) await expectVerdict(side, 'backup-other-writer');
    const doctor = await production('doctor', '-o', 'json');
    const { findings } = JSON.parse(doctor.stdout) as { findings: ReportedFinding[] };
    expect(findings.map(({ rule }) => rule)).toContain('backup-other-writer');
    expect(findings.filter(({ severity }) => severity === 'critical')).toEqual([]);
    expect(findings.flatMap(({ commands }) => commands).join('\n')).not.toMatch(/etcd (?:restore|recover)/);

    await stage.kubectl('create', 'configmap', 'after-the-backup');
    const timeline = (await listBackups(production)).find(({ name }) => name === ours)?.timeline ?? 0;
    expect(done(await production('restore', 'latest', ...newKey, ...consent)).stderr).toContain(`skipping ${theirs}`);
    const names = await stage.kubectl('get', 'configmaps', '-o', 'name');
    expect(names.match(/of-\w+|after-the-backup/g)).toEqual(['of-production']);
    const isFollowed = async () =>
      (await listBackups(production)).some(
        (snapshot) => snapshot.timeline === timeline + 1 && snapshot.increment === null && snapshot.fromCopy === false,
      ) || 'none yet';
    await until('a full backup of the new timeline', isFollowed, { timeoutMs: 90_000, intervalMs: 2_000 });
    await retire(onSpare);
  },
  caseMs,
);
