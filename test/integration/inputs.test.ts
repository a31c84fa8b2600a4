/** Gives the built plugin snapshots and credentials in the various formats that users have. */
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { installPackages } from '../lab/packages.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runAtTerminal } from '../support/local/run-at-terminal.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testEach, testRows } from '../support/local/tier.ts';

const work = temporaryFolder();
let cluster: LocalCluster;
let etcdDirectory: string;
let dataDirectory: string;

const sh = (script: string) => execFileSync('sh', ['-ec', script], { cwd: work, stdio: 'pipe' });
const environment = () => ({ ...cluster.environment, TMPDIR: join(work, 'tmp'), HOME: work });
const plugin = (...argv: string[]) => runPlugin(argv, { environment: environment(), cwd: work });
const piped = (file: string, ...argv: string[]) =>
  runPlugin(argv, { environment: environment(), cwd: work, through: ['sh', '-c', `cat ${file} | "$@"`, 'sh'] });
const etcdctl = (words: string) =>
  String(sh(`ETCDCTL_API=3 ${etcdDirectory}/etcdctl --endpoints ${cluster.member('n1').clientUrl} ${words}`));

beforeAll(async () => {
  await installPackages(['xz-utils', 'bzip2']);
  mkdirSync(join(work, 'tmp'));
  etcdDirectory = await directoryOfEtcd('3.5');
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, members: 1, tls: true });
  dataDirectory = sh(`dirname "$(find ${cluster.member('n1').directory} -type d -name member)"`)
    .toString()
    .trim();
  etcdctl('put /early value');
  done(await plugin('snapshot', 'save', 'saved.db'));
  // A member whose database is three writes behind its log, as after a power cut.
  sh(`mkdir -p data/member/snap && head -c -32 saved.db > data/member/snap/db`);
  for (const key of ['/late1', '/late2', '/late3']) etcdctl(`put ${key} value`);
  sh(`
    mkdir data/member/wal openshift two empty
    cp ${dataDirectory}/member/wal/*.wal data/member/wal
    cp saved.db s.db && xz -k s.db && bzip2 -k s.db
    tar -cJf s.tar.xz s.db && tar -cjf s.tar.bz2 s.db && tar -czf member.tar.gz -C data member
    cp s.db openshift/snapshot_2026-11-21_101502.db && tar -czf openshift/static_kuberesources_2026-11-21_101502.tar.gz empty
    cp s.db two/snapshot_1.db && cp s.db two/snapshot_2.db
    head -c 500 s.db.xz > cut.db.xz`);
}, 300_000);
afterAll(() => cluster.stop());

describe('snapshots', () => {
  testEach(['s.db.xz', 's.db.bz2', 's.tar.xz', 's.tar.bz2', 'openshift', 'two'], ['s.tar.bz2', 'openshift'])(
    'snapshot verify accepts the input "%s"',
    async (given) => {
      const { stdout, stderr } = done(await plugin('snapshot', 'verify', given));
      expect(stdout).toContain('is intact and unaltered');
      expect(stderr).not.toContain('write-ahead');
    },
  );

  testEach(
    ['data', 'data/member/', 'data/member/snap', 'data/member/snap/db', 'member.tar.gz'],
    ['data/member/snap/db'],
  )('reads a member\'s data from "%s", including writes that are only in its write-ahead log', async (given) => {
    const { stdout, stderr } = done(await plugin('snapshot', 'keys', given));
    expect(stdout).toContain('/early');
    expect(stdout).toContain('/late3');
    expect(stderr).toContain('its write-ahead log was replayed');
    expect(stderr).not.toContain('still running');
  });

  test('reads a copy of the database while its etcd runs', async () => {
    const { stdout, stderr } = done(await plugin('snapshot', 'verify', dataDirectory));
    expect(stdout).toContain('member/snap/db is intact');
    expect(stderr).toContain('etcd is still running');
  });

  testRows({
    usual: [['snapshot status -', /LIVE KEYS +1 /]],
    others: [
      ['snapshot diff -', /late1, .late2, .late3/],
      ['restore - --dry-run', /^Restore standard input/m],
    ],
  })('"%s" reads the snapshot from standard input', async (command, expected) => {
    expect(done(await piped('s.tar.xz', ...command.split(' '))).stdout).toMatch(expected);
  });

  test('import reports that a piped snapshot has no date', async () => {
    const { stdout, stderr } = expectCode(await piped('s.db', 'snapshot', 'import', '-', './store'), 3);
    expect(stdout).toMatch(/^Imported standard input/);
    expect(stderr).toContain('counts as taken now');
    expect(readdirSync(join(work, 'store')).filter((name) => /\.db(\.zst)?$/.test(name))).toHaveLength(1);
  });

  test('drill restores a data directory', async () => {
    expect(done(await plugin('drill', 'data')).stdout).toContain('data/member/snap/db');
  });

  test('restore prompts at the terminal when standard input is the snapshot', async () => {
    const types = [{ when: /Type the name of the cluster/, type: 'another\n' }];
    const ran = await runAtTerminal(['restore', '-'], { environment: environment(), cwd: work, types, piped: 's.db' });
    expect(ran).toMatchObject({ code: 5, screen: expect.stringContaining('not "another"') as unknown });
  });

  test('restore does not consume standard input if nobody can confirm', async () => {
    expect(expectCode(await piped('cut.db.xz', 'restore', '-'), 5).stderr).toContain('--yes --cluster-name');
  });

  test('does not wait for a snapshot when standard input is a terminal', async () => {
    const ran = await runAtTerminal(['snapshot', 'status', '-'], { environment: environment(), cwd: work, types: [] });
    expect(ran).toMatchObject({ code: 2, screen: expect.stringContaining('nothing is piped in') as unknown });
  });

  testRows({
    usual: [['a truncated xz file', 'cut.db.xz', 1, 'cut.db.xz: the file is damaged\n  why   xz: the data is cut off']],
    others: [
      ['an empty directory', 'empty', 1, 'without an etcd database'],
      ['empty standard input', '-', 1, 'it is empty'],
    ],
  })('refuses %s and says why', async (_, given, code, words) => {
    expect(expectCode(await plugin('snapshot', 'status', given), code).stderr).toContain(words);
  });

  test('restores a piped archive of a data directory', async () => {
    etcdctl('put /late4 not-in-the-archive');
    const { stderr } = expectCode(await piped('member.tar.gz', 'restore', '-'), 5);
    const consent = /--yes --cluster-name \S+/.exec(stderr)?.[0].split(' ') ?? [];
    expect(done(await piped('member.tar.gz', 'restore', '-', ...consent)).stderr).toContain('log was replayed');
    expect(etcdctl('get --prefix --keys-only /early') + etcdctl('get --prefix --keys-only /late')).toMatch(
      /^\/early\s+\/late1\s+\/late2\s+\/late3\s*$/,
    );
  }, 120_000);

  test('leaves no temporary copy behind', () => {
    expect(readdirSync(join(work, 'tmp')).filter((name) => /^kubectl-etcd-\d/.test(name))).toEqual([]);
  });
});

describe('credentials', () => {
  const secret = `${'VERYSECRET'.repeat(8)}123456==`;
  const add = (name: string, url: string, text: string | Buffer) => {
    writeFileSync(join(work, name), text);
    // Without the last flag, the agents would list the store.
    return plugin('store', 'add', name, url, '--credentials-file', name, '--no-encryption');
  };

  test('stores use the endpoints from their credentials files, and no output reveals a secret', async () => {
    const profile = `[backup]\r\naws_access_key_id=AK\r\naws_secret_access_key=${secret}\r\nendpoint_url=http://127.0.0.1:9\r\n`;
    const connection = `AccountName=acct;AccountKey=${secret};BlobEndpoint=http://127.0.0.1:10/acct`;
    const ran = [
      done(await add('aws', 's3://bucket/a', Buffer.from(`\ufeff${profile}`, 'utf16le'))),
      done(await add('azure', 'azure://acct/etcd', connection)),
      expectCode(await add('half', 's3://bucket/b', `AWS_ACCESS_KEY_ID=\nAWS_SECRET_ACCESS_KEY=${secret}\n`), 2),
    ];
    const listed = done(await plugin('store', 'list', '-o', 'json'));
    expect(JSON.parse(listed.stdout)).toMatchObject({
      stores: [
        { name: 'aws', options: { endpoint: 'http://127.0.0.1:9' }, credentials: { accessKeyId: 'AK' } },
        { name: 'azure', options: { endpoint: 'http://127.0.0.1:10' } },
      ],
    });
    expect(JSON.stringify([ran, listed])).not.toContain('VERYSECRET');
  });
});
