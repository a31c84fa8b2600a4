/**
 * Reinstalls one, two and all three machines of an external etcd that runs under systemd. Each case starts from
 * three healthy members.
 */
import { expect } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { cp, mkdir, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { type CertificateAndKey, createCertificateAuthority } from '../../core/cluster/access/certificates.ts';
import { issueKeyPair } from '../../core/cluster/certificates/issue-pair.ts';
import { memberProfile } from '../../core/cluster/operation/certificate-profile.ts';
import { externalMembers } from '../lab/machines.ts';
import { bridge, nodeNumber } from '../lab/where.ts';
import { makeBucket, startSwift } from '../integration/stores/swift-server.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { testAll } from '../support/local/tier.ts';
import { sshToNodes, type SshToNodes } from './ssh-to-nodes.ts';
import { caseTimeoutMs, clusterName, type Stage } from './stage.ts';
import { expectWholeCluster } from './whole-cluster.ts';
import { useStageToSpoil } from './own-lab.ts';

const consent = ['--yes', '--cluster-name', clusterName];
const etcdMachines = ['etcd1', 'etcd2', 'etcd3'];
const allMachines = ['--ssh', ['cp1', ...etcdMachines].map((name) => `ssh-${name}`).join()];
const ssl = '/etc/etcd/ssl';
let stage: Stage;
let ssh: SshToNodes;

useStageToSpoil(
  { count: 1, probes: 'health', externalEtcd: 'systemd', withoutAgents: true },
  async (ready, cleanup) => {
    stage = ready;
    ssh = cleanup.use(
      await sshToNodes({ ...stage, lab: { ...stage.lab, nodes: [nodeNumber(1), ...externalMembers] } }),
    );
    await run(0, 'install', '--name', clusterName, ...allMachines);
    await stage.kubectl('create', 'configmap', 'kept');
    await run(0, 'snapshot', 'save', 'before.db');
  },
);

const story = (title: string, play: () => Promise<void>) => testAll(title, play, 3 * caseTimeoutMs);

async function run(code: number | number[], ...argv: string[]): Promise<string> {
  const ran = await stage.plugin(argv, { environment: { PATH: ssh.PATH } });
  expectCode(ran, [code].flat().find((candidate) => candidate === ran.code) ?? 0);
  return ran.stdout + ran.stderr;
}

/** The exit code may be 3, because this cluster has no scheduled backups. */
const fix = (...flags: string[]) => run([0, 3], 'doctor', '--fix', ...allMachines, ...consent, ...flags);

function pathOn(machine: string, path: string): string {
  return join([nodeNumber(1), ...externalMembers].find(({ name }) => name === machine)?.root ?? '', path);
}

/** Asks etcd itself, on every machine. */
async function expectThreeVoters(): Promise<void> {
  const etcdctl = `etcdctl --endpoints https://127.0.0.1:2379 --cacert ${ssl}/ca.crt --cert ${ssl}/peer.crt --key ${ssl}/peer.key`;
  for (const machine of etcdMachines) {
    const list = await stage.shell(
      machine,
      `for i in $(seq 30); do ${etcdctl} endpoint health >&2 && exec ${etcdctl} member list; sleep 1; done; exit 1`,
    );
    const voters = list
      .trim()
      .split('\n')
      .map((line) => /started, (\S+),.*, false$/.exec(line)?.[1]);
    expect(voters.toSorted()).toEqual(etcdMachines.map((name) => `member-${name}`));
    const owners = await stage.shell(machine, `stat -c %U:%G /var/lib/etcd ${ssl}/peer.key ${ssl}/server.key | uniq`);
    expect(owners).toBe('etcd:etcd\n');
  }
  const { members } = (await stage.status()).document;
  expect(members.map(({ node, status }) => `${node} ${status}`)).toEqual(etcdMachines.map((name) => `${name} healthy`));
  await stage.lab.untilHealthy({ timeoutMs: 150_000 });
  expect(await stage.kubectl('get', 'configmaps', '-o', 'name')).toContain('kept');
}

async function expectWhole(): Promise<void> {
  await expectThreeVoters();
  await expectWholeCluster({ lab: stage.lab, run: (argv) => stage.plugin(argv, { environment: { PATH: ssh.PATH } }) });
}

/** Returns a function that puts etcd's programs on a reinstalled machine. */
async function savePrograms(): Promise<(machine: string) => Promise<void>> {
  const programs = join(stage.work, 'programs');
  await cp(pathOn('etcd1', '/usr/local/bin'), programs, {
    recursive: true,
    filter: (path) => /(?:bin|\/etcd\w*)$/.test(path),
  });
  return (machine) => cp(programs, pathOn(machine, '/usr/local/bin'), { recursive: true });
}

story(
  'with all three reinstalled, the restore that doctor advises needs only the bucket, the key and the programs',
  async () => {
    const swift = await startSwift({ address: bridge.address });
    await using _stopSwift = { [Symbol.asyncDispose]: () => swift.stop() };
    await makeBucket(swift, 'etcd-backups');
    const identity = await generateIdentity();
    await writeFile(join(stage.work, 'key.txt'), `${identity}\n`, { mode: 0o600 });
    const { accessKeyId, secretAccessKey } = swift.credentials;
    const store = [
      'store',
      'add',
      'offsite',
      's3://etcd-backups/demo',
      '--encrypt-to',
      await identityToRecipient(identity),
    ];
    const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--credentials-env'];
    const environment = { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey };
    expectCode(await stage.plugin([...store, ...server], { environment }), 0);
    await run(0, 'schedule', 'set', 'main', '--cron', '0 3 * * *', '--store', 'offsite', '--with-pki');
    await run(0, 'schedule', 'run', 'main');
    expect(await run(0, 'schedule', 'status')).toContain(
      'even after a reinstall of etcd1, etcd2, etcd3, but not to rebuild the control plane',
    );

    const installPrograms = await savePrograms();
    await stage.lab.happens('wipe', ...etcdMachines);
    const report = await run([1, 3, 4], 'doctor', ...allMachines);
    const restore = ['restore', 'latest', '--store', 'offsite', '--identity', 'key.txt', ...allMachines, ...consent];
    await installPrograms('etcd1');
    expect(await run(5, ...restore)).toContain(`etcd ${stage.lab.etcdVersion} is not installed on etcd2, etcd3`);
    await stage.shell('etcd1', 'test ! -e /etc/etcd');

    for (const machine of ['etcd2', 'etcd3']) await installPrograms(machine);
    await run(5, ...restore.with(-1, 'another-cluster'));
    await stage.shell('etcd1', 'test ! -e /etc/etcd');
    await run(0, ...restore);
    const caKeys = await Promise.all(etcdMachines.map((machine) => stage.shell(machine, `find ${ssl} -name ca.key`)));
    expect(caKeys).toEqual([`${ssl}/ca.key\n`, '', '']);
    await expectWhole();
    expect(report).toContain(`restore latest --store offsite --identity KEY_FILE ${allMachines.join(' ')}`);
    await run(0, 'schedule', 'remove', 'main');
    // This store's server stops when the story ends, so later recoveries would warn that they can't check it.
    await run(0, 'store', 'remove', 'offsite', ...consent);
  },
);

story('doctor brings two reinstalled machines back, and the cluster survives a reboot', async () => {
  await stage.lab.happens('wipe', 'etcd2', 'etcd3');
  expect(await fix('--allow-data-loss')).toMatch(/etcd recover[^]*member replace etcd2[^]*member replace etcd3/);
  await expectWhole();
});

story('a member change ends only when the controllers work again, whatever their back-off', async () => {
  // The controllers lose their leases twice, so that the kubelet delays their next start.
  const freeze = 'kill -STOP $(pidof kube-apiserver); sleep 13; kill -CONT $(pidof kube-apiserver)';
  await stage.shell('cp1', `${freeze}; until pidof kube-controller-manager; do sleep 1; done; sleep 4; ${freeze}`);
  expect(await run(0, 'member', 'move-leader', 'etcd2')).toContain('the API servers and controllers work');
  await stage.kubectl('create', 'namespace', 'served');
  await stage.kubectl('-n', 'served', 'wait', '--for=create', 'serviceaccount/default', '--timeout=10s');
});

story('a key or a machine that is missing from the newest backup is found in an older one', async () => {
  const identity = await generateIdentity();
  await writeFile(join(dirname(stage.accessFile), 'older.agekey'), `${identity}\n`, { mode: 0o600 });
  await run(
    0,
    'store',
    'add',
    'older',
    'node:///var/backups/older',
    '--encrypt-to',
    await identityToRecipient(identity),
  );
  await run(0, 'schedule', 'set', 'older', '--cron', '0 3 * * *', '--store', 'older', '--with-pki');
  await run(0, 'schedule', 'run', 'older');
  const installPrograms = await savePrograms();
  const findCaKeys = () => Promise.all(etcdMachines.map((machine) => stage.shell(machine, `find ${ssl} -name ca.key`)));

  await stage.lab.happens('wipe', 'etcd1', 'etcd3');
  await run(0, 'recover', '--node', 'etcd2', ...allMachines, ...consent);
  await run([0, 3], 'schedule', 'run', 'older');
  const report = await fix();
  expect(report).toMatch(/Its own certificates come from the backup \S+ It also gets back the key of etcd's CA/);
  expect(report.match(/restart its API server with all \d members/g)?.join()).not.toContain('2');
  expect(await findCaKeys()).toEqual([`${ssl}/ca.key\n`, '', '']);
  await expectThreeVoters();

  await run([0, 3], 'schedule', 'run', 'older');
  await stage.lab.happens('wipe', 'etcd3');
  await run([0, 3], 'schedule', 'run', 'older');
  await stage.lab.happens('wipe', 'etcd1', 'etcd2');
  for (const machine of etcdMachines) await installPrograms(machine);
  const restored = await run([0, 3], 'restore', 'latest', '--store', 'older', ...allMachines, ...consent);
  expect(restored).toMatch(/Those of etcd3 come from [^]*the cluster is whole: all 3 members vote, and the API/);
  await run(0, 'schedule', 'remove', 'older');
  await run(0, 'store', 'remove', 'older', ...consent);
  await expectThreeVoters();
});

story('with all three reinstalled and the CA lost, restore says what one machine needs, and then works', async () => {
  const installPrograms = await savePrograms();
  await stage.lab.happens('wipe', ...etcdMachines);
  const refusal = await run(5, 'restore', 'before.db', ...allMachines, ...consent);
  const [, peerUrl = '', address = ''] = /member-etcd1: peer URL (https:\/\/(\S+):2380)/.exec(refusal) ?? [];
  expect(refusal).toContain(`https://${address}:2379`);

  // Do what it says.
  const authority = createCertificateAuthority({ clusterName: 'etcd' });
  const pair = (
    path: string,
    { certificate, key }: CertificateAndKey = issueKeyPair({ authority, profile: memberProfile('etcd1', [address]) }),
  ) => ({ [`${path}.crt`]: certificate, [`${path}.key`]: key });
  const variables = {
    NAME: 'member-etcd1',
    DATA_DIR: '/var/lib/etcd',
    LISTEN_CLIENT_URLS: `https://${address}:2379,https://127.0.0.1:2379`,
    ADVERTISE_CLIENT_URLS: `https://${address}:2379`,
    LISTEN_PEER_URLS: peerUrl,
    INITIAL_ADVERTISE_PEER_URLS: peerUrl,
    INITIAL_CLUSTER: `member-etcd1=${peerUrl}`,
    TRUSTED_CA_FILE: `${ssl}/ca.crt`,
    CERT_FILE: `${ssl}/server.crt`,
    KEY_FILE: `${ssl}/server.key`,
    PEER_TRUSTED_CA_FILE: `${ssl}/ca.crt`,
    PEER_CERT_FILE: `${ssl}/peer.crt`,
    PEER_KEY_FILE: `${ssl}/peer.key`,
  };
  await installPrograms('etcd1');
  await writeFiles('etcd1', {
    ...pair(`${ssl}/ca`, authority),
    ...pair(`${ssl}/server`),
    ...pair(`${ssl}/peer`),
    '/etc/etcd/etcd.env': Object.entries(variables)
      .map(([name, value]) => `ETCD_${name}=${value}\n`)
      .join(''),
    '/etc/systemd/system/etcd.service':
      '[Service]\nType=notify\nUser=etcd\nEnvironmentFile=/etc/etcd/etcd.env\nExecStart=/usr/local/bin/etcd\nRestart=always\n[Install]\nWantedBy=multi-user.target\n',
  });
  await stage.shell(
    'etcd1',
    `useradd --system etcd && chown -R etcd: ${ssl} && install -d -o etcd -g etcd -m 700 /var/lib/etcd && systemctl enable etcd`,
  );
  await writeFiles('cp1', {
    '/etc/kubernetes/pki/etcd/ca.crt': authority.certificate,
    ...pair('/etc/kubernetes/pki/apiserver-etcd-client'),
  });

  await run(0, 'restore', 'before.db', ...allMachines, ...consent);
  await fix();
  await expectWhole();
});

story("without the CA's key, doctor says where to put it, and then brings the machine back", async () => {
  const savedKey = join(stage.work, 'ca.key');
  await cp(pathOn('etcd1', `${ssl}/ca.key`), savedKey);
  for (const machine of ['etcd2', 'etcd3']) await stage.shell(machine, `rm -f ${ssl}/ca.key`);
  await stage.lab.happens('wipe', 'etcd1');
  const report = await run([1, 3], 'doctor', '--fix', ...allMachines, ...consent);
  const [, machine = '', keyFile = ''] = /put\s+it\s+on\s+(\S+)\s+as\s+(\S+),/.exec(report) ?? [report];
  expect({ keyFile, report }).toMatchObject({ keyFile: `${ssl}/ca.key` });
  await stage.shell('etcd1', 'test ! -e /etc/etcd');

  await cp(savedKey, pathOn(machine, keyFile));
  await fix();
  await expectWhole();
});

story("a plan checks that etcd can read its key, and a step shows etcd's error", async () => {
  await stage.shell('etcd2', `chown root ${ssl}/peer.key`);
  const refusal = await run(5, 'member', 'rejoin', 'etcd2', ...consent);
  await stage.shell('etcd2', /chown .*/.exec(refusal)?.[0] ?? 'false');

  // No check can foresee this one. As with Debian's unit, systemd doesn't restart etcd after the error.
  const dropIn = '/etc/systemd/system/etcd.service.d/hide.conf';
  const hide = `printf '[Service]\\nRestart=on-abnormal\\nInaccessiblePaths=${ssl}/peer.key\\n' > ${dropIn}`;
  await stage.shell('etcd2', `mkdir -p $(dirname ${dropIn}) && ${hide} && systemctl daemon-reload`);
  const output = await run(6, 'member', 'rejoin', 'etcd2', ...consent);
  expect(output).toMatch(/etcd2: etcd is down: .*permission denied/);
  await stage.shell('etcd2', `rm ${dropIn} && systemctl daemon-reload`);
  await run(0, 'operation', 'resume', /operation resume (\S+)/.exec(output)?.[1] ?? '', ...consent);
  await expectWhole();
});

async function writeFiles(machine: string, files: Readonly<Record<string, string>>): Promise<void> {
  for (const [path, text] of Object.entries(files)) {
    await mkdir(join(pathOn(machine, path), '..'), { recursive: true });
    await writeFile(pathOn(machine, path), text, { mode: path.endsWith('.key') ? 0o600 : 0o644 });
  }
}
