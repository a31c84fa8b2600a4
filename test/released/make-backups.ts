/** Makes the samples of snapshots, stores and schedules. */
import { execFileSync } from 'node:child_process';
import { generateKeyPairSync } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { nodes, folderOf, consent, endpointFlags } from './cluster.ts';
import { cluster, plugin } from './make-cluster.ts';
import { root, until } from './processes.ts';

/** Lets a schedule fail on every node, and waits until the agents have recorded a notification. */
export async function notified(): Promise<void> {
  const webhook = createServer((request, response) => request.resume().once('end', () => response.end())).listen(
    12384,
    '127.83.0.9',
  );
  await once(webhook, 'listening');
  try {
    await plugin(['store', 'add', 'nowhere', `node://${root}/sockets.json/store`, '--no-encryption']);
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

/** Backs up to a store and then makes it unreadable, so that only the agents' `chains.json` knows of the backup. */
export async function unreachable(): Promise<void> {
  const away = join(root, 'away');
  mkdirSync(away);
  await plugin(['store', 'add', 'away', `node://${away}/store`, '--no-encryption']);
  await plugin(['schedule', 'set', 'away', '--cron', '0 0 29 2 *', '--store', 'away', '--keep-last', '1']);
  await plugin(['schedule', 'run', 'away']);
  await until('the check of the chain', async () => {
    await cluster.plugin(['schedule', 'status', 'away']);
    const remembers = (node: string) => readFileSync(join(folderOf(node), 'state/backup/chains.json'), 'utf8');
    return nodes.every((node) => remembers(node).includes('demo-away-'));
  });
  await plugin(['schedule', 'set', 'away', '--suspend']);
  rmSync(away, { recursive: true });
  writeFileSync(away, 'This file is in the way of a store.\n');
}

/** Saves plain, compressed and encrypted snapshots, and records etcd's own contents for comparison. */
export async function snapshots(recipient: string): Promise<void> {
  mkdirSync(join(root, 'files'));
  mkdirSync(join(root, 'store'));
  writeFileSync(join(root, 'contents.json'), `${JSON.stringify(await cluster.contents('n1'), null, 1)}\n`);
  await plugin(['snapshot', 'save', 'files/plain.db']);
  await plugin(['snapshot', 'save', 'files/from-endpoint.db', ...endpointFlags('n1')]);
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
  await plugin(['snapshot', 'import', 'files/plain.db', './store', '--compress', 'zstd', '--no-encryption']);
}

/** Waits for the next second, because snapshot names in a store have a resolution of one second. */
export async function secondPasses(): Promise<void> {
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
  await plugin(['store', 'add', 'plain', `node://${root}/plain-store`, '--compress', 'gzip', '--no-encryption']);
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
    // Without this flag, the agents would ask Google for a token in order to list the store.
    '--no-encryption',
  ]);
  await plugin(['store', 'add', 'program', 'exec://sample-store', '--no-encryption']);
  await plugin(['store', 'add', 'former', `node://${root}/former`, '--no-encryption']);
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
  await until('what the schedule does', () => byThemselves.every((themselve) => themselve.test(records())), 240_000);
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
    await plugin(['snapshot', 'save', `node://${volume}`, '--no-encryption']);
  } finally {
    execFileSync('umount', [volume]);
  }
  // Record a failed backup too. It fails because a component of the path is a file.
  await plugin(['snapshot', 'save', `node://${root}/sockets.json/place`, '--no-encryption'], 1);
}
