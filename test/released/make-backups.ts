/** Makes the samples of snapshots, stores and schedules. */
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { nodes, folderOf, consent } from './cluster.ts';
import { cluster, plugin } from './make-cluster.ts';
import { root, until } from './processes.ts';

/**
 * Makes a plain and an encrypted chain, each with a full snapshot and two increments. `moments.json` records etcd's
 * contents after each. The schedules end up paused, so no agent extends or prunes the chains later.
 */
export async function increments(recipient: string): Promise<void> {
  const chains = { chain: ['--compress', 'none'], 'sealed-chain': ['--encrypt-to', recipient] };
  const names = Object.keys(chains);
  const moments: { time: string; contents: Record<string, string> }[] = [];
  const saved = async () => {
    const { header } = JSON.parse(await cluster.etcdctl('n1', 'get', '/plain/text', '-w', 'json')) as {
      header: { revision: number };
    };
    const has = (folder: string) =>
      readdirSync(folder).some(
        (name) =>
          name.endsWith('.json') &&
          (JSON.parse(readFileSync(join(folder, name), 'utf8')) as { revision: number }).revision === header.revision,
      );
    await until(
      `a backup of revision ${header.revision}`,
      () => names.every((name) => has(join(root, `${name}-store`))),
      150_000,
    );
    await secondPasses();
    moments.push({ time: new Date().toISOString().replace(/\.\d+/, ''), contents: await cluster.contents('n1') });
  };
  for (const [name, seal] of Object.entries(chains)) {
    await plugin(['store', 'add', name, `node://${root}/${name}-store`, ...seal]);
    await plugin([
      'schedule',
      'set',
      name,
      '--cron',
      '0 0 29 2 *',
      '--store',
      name,
      '--keep-last',
      '2',
      '--jitter',
      '1s',
    ]);
    await plugin(['schedule', 'run', name]);
  }
  await saved();
  await plugin(['put', '/plain/changed', 'first', ...consent]);
  await cluster.etcdctl('n1', 'put', '/plain/passing', 'für eine\nMinute');
  for (const name of names) await plugin(['schedule', 'set', name, '--increments', '1m']);
  await saved();
  await plugin(['put', '/plain/changed', 'second', ...consent]);
  await plugin(['del', '/plain/passing', ...consent]);
  await saved();
  for (const name of names) await plugin(['schedule', 'set', name, '--suspend']);
  writeFileSync(join(root, 'moments.json'), `${JSON.stringify(moments, null, 1)}\n`);
  // Collect the files in which `put` and `del` saved the old values. They are in the working directory.
  mkdirSync(join(root, 'old-values'));
  for (const name of readdirSync(root))
    if (name.endsWith('.value')) renameSync(join(root, name), join(root, 'old-values', name));
}

/** Lets a schedule fail on every node, and waits until the agents have recorded a notification. */
export async function notified(): Promise<void> {
  const webhook = createServer((request, response) => request.resume().once('end', () => response.end())).listen(
    12384,
    '127.83.0.9',
  );
  await once(webhook, 'listening');
  try {
    await plugin(['store', 'add', 'nowhere', `node://${root}/sockets.json/store`]);
    const failing = ['schedule', 'set', 'failing'];
    const notify = ['--notify', 'http://127.83.0.9:12384/hooks/sample', '--notify', 'exec://sample-pager'];
    await plugin([
      ...failing,
      '--cron',
      '* * * * *',
      '--store',
      'nowhere',
      '--keep-last',
      '1',
      '--jitter',
      '1s',
      '--defrag',
      '50%',
      ...notify,
    ]);
    const isTold = (file: string) => existsSync(file) && readFileSync(file, 'utf8').includes('failed\\"');
    await until(
      'the notification',
      () => nodes.some((node) => isTold(join(folderOf(node), 'state/backup/told.json'))),
      180_000,
    );
    await plugin([...failing, '--suspend']);
  } finally {
    webhook.close().closeAllConnections();
  }
}

/** Saves plain, compressed and encrypted snapshots, and records etcd's own contents for comparison. */
export async function snapshots(recipient: string): Promise<void> {
  mkdirSync(join(root, 'files'));
  mkdirSync(join(root, 'store'));
  writeFileSync(join(root, 'contents.json'), `${JSON.stringify(await cluster.contents('n1'), null, 1)}\n`);
  await plugin(['snapshot', 'save', 'files/plain.db']);
  const seal = ['--encrypt-to', recipient];
  for (const how of [
    ['--compress', 'none'],
    ['--compress', 'gzip'],
    ['--compress', 'zstd'],
    seal,
    [...seal, '--compress', 'none'],
  ]) {
    await plugin(['snapshot', 'save', './store', ...how]);
    await secondPasses();
  }
  await plugin(['snapshot', 'import', 'files/plain.db', './store', '--compress', 'zstd']);
}

/** Waits for the next second, because snapshot names in a store have a resolution of one second. */
async function secondPasses(): Promise<void> {
  const second = Math.floor(Date.now() / 1000);
  await until('the next second', () => Math.floor(Date.now() / 1000) > second);
}

/**
 * Defines each kind of store, and runs schedules so that the agents write their records. All schedules end up paused.
 */
export async function stores(recipient: string): Promise<void> {
  const write = (name: string, text: string) => writeFileSync(join(root, name), text, { mode: 0o600 });
  write(
    's3.txt',
    '[default]\naws_access_key_id = SAMPLEACCESSKEY\naws_secret_access_key = sample-secret-of-no-bucket\n',
  );
  write('password.txt', 'sample password\n');
  await plugin(['store', 'add', 'nas', `node://${root}/store`, '--encrypt-to', recipient]);
  await plugin(['store', 'add', 'plain', `node://${root}/plain-store`, '--compress', 'gzip']);
  const bucket = [
    '--endpoint',
    'http://127.83.0.9:9',
    '--region',
    'eu-central-1',
    '--path-style',
    '--checksums',
    'required',
  ];
  await plugin([
    'store',
    'add',
    'bucket',
    's3://samples/demo',
    ...bucket,
    '--storage-class',
    'STANDARD_IA',
    '--credentials-file',
    's3.txt',
  ]);
  await plugin([
    'store',
    'add',
    'bucket-by-file',
    's3://samples/other',
    '--endpoint',
    'https://127.83.0.9:9',
    '--node-credentials-file',
    '/etc/backup/s3',
  ]);
  const hostKey = execFileSync(
    'sh',
    ['-c', 'ssh-keygen -q -t ed25519 -N "" -C "" -f host_key && cut -d" " -f1,2 host_key.pub'],
    { cwd: root, encoding: 'utf8' },
  );
  await plugin([
    'store',
    'add',
    'server',
    'sftp://backup@127.83.0.9:9/backups',
    '--credentials-file',
    'password.txt',
    '--host-key',
    hostKey.trim(),
  ]);
  write('azure.txt', `AccountName=samples;AccountKey=${Buffer.alloc(64, 'sample').toString('base64')}\n`);
  await plugin([
    'store',
    'add',
    'azure',
    'azure://samples/etcd/demo',
    '--endpoint',
    'https://127.83.0.9:9',
    '--credentials-file',
    'azure.txt',
  ]);
  const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ type: 'pkcs8', format: 'pem' });
  write(
    'google.json',
    JSON.stringify({ type: 'service_account', client_email: 'samples@example.com', private_key: key }),
  );
  await plugin([
    'store',
    'add',
    'google',
    'gs://samples/demo',
    '--endpoint',
    'https://127.83.0.9:9',
    '--credentials-file',
    'google.json',
  ]);
  await plugin(['store', 'add', 'program', 'exec://sample-store']);
  await plugin(['store', 'add', 'former', `node://${root}/former`]);
  await plugin(['store', 'remove', 'former', ...consent]);

  const rare = ['--cron', '0 0 29 2 *', '--time-zone', 'Europe/Berlin'];
  const keep = ['--keep-last', '1', '--keep-daily', '7', '--keep-monthly', '12', '--max-age', '3650d'];
  await plugin([
    'schedule',
    'set',
    'main',
    ...rare,
    '--store',
    'nas',
    ...keep,
    '--with-pki',
    '--jitter',
    '5m',
    '--timeout',
    '2h',
    '--drill',
    '0 5 29 2 *',
  ]);
  await plugin([
    'schedule',
    'set',
    'paused',
    '--cron',
    '0 0 29 2 *',
    '--store',
    'bucket',
    '--keep-last',
    '3',
    '--suspend',
  ]);
  await plugin(['schedule', 'set', 'former', '--cron', '0 0 29 2 *', '--store', 'nas', '--keep-last', '3']);
  await plugin(['schedule', 'remove', 'former']);
  await plugin(['schedule', 'run', 'main']);
  // Run every minute until the agents have saved, pruned and drilled by themselves.
  const second = ['schedule', 'set', 'second', '--store', 'plain', '--keep-last', '1', '--jitter', '1s'];
  await plugin([...second, '--cron', '* * * * *', '--drill', '* * * * *']);
  const records = () =>
    nodes
      .map((node) => join(folderOf(node), 'state/backup/runs.jsonl'))
      .map((file) => (existsSync(file) ? readFileSync(file, 'utf8') : ''))
      .join('');
  const byThemselves = [
    /"kind":"prune".*"schedule":"second".*"removed":\["/,
    /"kind":"drill".*"schedule":"second"/,
    /"result":"settled"/,
  ];
  await until('what the schedule does', () => byThemselves.every((each) => each.test(records())), 240_000);
  await plugin([...second, '--cron', '0 0 29 2 *', '--suspend']);
  await plugin(['schedule', 'set', 'main', '--suspend']);
  await plugin(['snapshot', 'save', '--store', 'plain', '--compress', 'none']);
  await plugin(['drill', 'latest', '--store', 'plain']);
  await plugin(['drill', 'latest', '--store', 'nas', '--identity', 'key.txt']);
  // Use a mounted volume, so that the agent records the directory as one.
  const volume = join(root, 'volume');
  mkdirSync(volume);
  execFileSync('mount', ['-t', 'tmpfs', 'tmpfs', volume]);
  try {
    await plugin(['snapshot', 'save', `node://${volume}`]);
  } finally {
    execFileSync('umount', [volume]);
  }
  // Record a failed backup too. It fails because a component of the path is a file.
  await plugin(['snapshot', 'save', `node://${root}/sockets.json/place`], 1);
}
