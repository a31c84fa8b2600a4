/**
 * Tests snapshots in stores from the user's side: real etcd, real agents over mutual TLS, the real plugin, and a
 * directory as the store. The cases build on each other.
 */
import { describe, expect, jest, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, renameSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { randomBytes } from 'node:crypto';
import { basename, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import type { NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { until } from '../lab/command.ts';
import { expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { onlyWaits } from '../support/local/only-waits.ts';
import { runPlugin, type RunOptions } from '../support/local/run-plugin.ts';
import { snapshotFilesIn } from '../support/suites/snapshot-files.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

/** Each case starts the plugin many times, which takes a second each on a busy machine. */
jest.setTimeout(180_000);

let work: string;
let cluster: LocalCluster;
let recipient: string;

const plugin = (argv: readonly string[], options: RunOptions = {}) =>
  runPlugin(argv, { environment: { ...cluster.environment, TMPDIR: join(work, 'tmp') }, cwd: work, ...options });
const etcdctl = (...argv: string[]) => cluster.etcdctl('n1', argv);
const files = (directory: string) => snapshotFilesIn(join(work, directory));
const snapshots = (directory: string) => files(directory).filter((name) => !name.endsWith('.json'));
/** Returns the fields of `snapshot list -o json` that the tests need. */
async function listed(store: string) {
  const ran = await plugin(['snapshot', 'list', store, '-o', 'json']);
  expect(ran).toMatchObject({ code: 0, stderr: onlyWaits });
  return (
    JSON.parse(ran.stdout) as {
      snapshots: {
        name: string;
        state: string;
        encryptTo: string[];
        verified: unknown;
        signature: { verdict: string; by: string | null };
      }[];
    }
  ).snapshots;
}

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  mkdirSync(join(work, 'tmp'));
  for (let key = 0; key < 20; key += 1) etcdctl('put', `/registry/things/${key}`, 'v'.repeat(key));
  const identity = await generateIdentity();
  recipient = await identityToRecipient(identity);
  writeFileSync(join(work, 'key.txt'), `# the key\n${identity}\n`, { mode: 0o600 });
});
// No test may leave a decrypted snapshot behind.
const noneLeft = () => expect(files('tmp')).toEqual([]);

describe('snapshots in stores, in sequence', () => {
  let first: string;

  test('save encrypts, verifies and signs the snapshot, with mode 0600', async () => {
    const ran = await plugin(['snapshot', 'save', './a/', '--encrypt-to', recipient]);
    expectCode(ran, 0);
    const [name = '', manifest = '', ...more] = files('a');
    expect([manifest, more]).toEqual([`${name}.json`, []]);
    expect(name).toMatch(/^local-\d{8}T\d{6}Z\.db\.zst\.age$/);
    expect(ran.stdout).toMatch(new RegExp(`^Saved ${name} to ${work}/a .*revision 21, verified \\(read-back\\)`));
    for (const file of [name, manifest]) expect(statSync(join(work, 'a', file)).mode & 0o777).toBe(0o600);
    expect(readFileSync(join(work, 'a', name)).includes('age-encryption.org/v1')).toBe(true);
    expect(await listed('./a')).toMatchObject([
      { name, state: 'complete', encryptTo: [recipient], signature: { verdict: 'good', by: 'tester@local' } },
    ]);
    first = name;
    noneLeft();
  });

  test('save treats directory and file targets the same way whether or not it encrypts, and takes an unknown store name for a file', async () => {
    const sealed = ['--encrypt-to', recipient];
    for (const [folder, how, name] of [
      ['./plain-ones/', [], /^local-.*\.db$/],
      ['./sealed-ones/', sealed, /^local-.*\.age$/],
    ] as const) {
      expect(await plugin(['snapshot', 'save', folder, ...how])).toMatchObject({ code: 0 });
      expect(snapshots(folder)).toEqual([expect.stringMatching(name)]);
    }
    for (const how of [[], sealed]) {
      expect(await plugin(['snapshot', 'save', 'one.db', '--overwrite', ...how])).toMatchObject({ code: 0 });
      const { ino } = statSync(join(work, 'one.db'));
      expect(await plugin(['snapshot', 'save', './one.db', ...how])).toMatchObject({ code: 5 });
      expect(statSync(join(work, 'one.db'))).toMatchObject({ ino });
      expect(await plugin(['snapshot', 'save', `./without-end-${how.length}`, ...how])).toMatchObject({ code: 0 });
      expect(statSync(join(work, `without-end-${how.length}`)).isFile()).toBe(true);
      expect(await plugin(['snapshot', 'save', 'nowhere/one.db', ...how])).toMatchObject({ code: 5 });
      expect(statSync(join(work, 'one.db')).mode & 0o777).toBe(0o600);
    }
    expect(await plugin(['snapshot', 'verify', 'one.db', '--identity', 'key.txt'])).toMatchObject({ code: 0 });
    expect(readFileSync(join(work, 'one.db')).includes('age-encryption.org/v1')).toBe(true);
    expect(await plugin(['snapshot', 'save', 'before-upgrade'])).toMatchObject({ code: 0 });
    expect(await plugin(['snapshot', 'verify', 'before-upgrade'])).toMatchObject({ code: 0 });
    noneLeft();
  });

  test('verify needs the key, and succeeds with it', async () => {
    const without = await plugin(['snapshot', 'verify', 'latest', '--store', './a']);
    expect(without).toMatchObject({ code: 2, stdout: '' });
    expect(without.stderr).toContain('--identity FILE');
    const ran = await plugin(['snapshot', 'verify', 'latest', '--store', './a', '--identity', 'key.txt']);
    expectCode(ran, 0);
    expect(ran.stdout).toMatch(new RegExp(`^${first} is intact and unaltered: .*revision 21`));
    expectCode(await plugin(['snapshot', 'verify', `a/${first}`, '--identity', 'key.txt']), 0);
    noneLeft();
  });

  test('copy preserves the bytes, needs no key, and never overwrites', async () => {
    expect(await plugin(['snapshot', 'copy', 'latest', '--store', './a', './b', '-o', 'name'])).toMatchObject({
      code: 0,
      stdout: `snapshot/${first}\n`,
    });
    expect(readFileSync(join(work, 'b', first)).equals(readFileSync(join(work, 'a', first)))).toBe(true);
    expect(await plugin(['snapshot', 'copy', 'latest', '--store', './a', './b'])).toMatchObject({ code: 5 });
    expect(await plugin(['snapshot', 'copy', `a/${first}`, './c2'])).toMatchObject({ code: 0 });
    expect((await listed('./c2')).map(({ signature }) => signature.verdict)).toEqual(['good']);
  });

  test('import verifies and encrypts a gzipped snapshot from another tool', async () => {
    await plugin(['snapshot', 'save', 'plain.db']);
    writeFileSync(join(work, 'other.db.gz'), gzipSync(readFileSync(join(work, 'plain.db'))));
    const ran = await plugin(['snapshot', 'import', 'other.db.gz', './d', '--encrypt-to', recipient]);
    expectCode(ran, 0);
    expect(ran.stdout).toMatch(/^Imported other\.db\.gz as local-\d{8}T\d{6}Z\.db\.zst\.age to .*revision 21, 20 keys/);
    expect(await plugin(['snapshot', 'verify', 'latest', '--store', './d', '--identity', 'key.txt'])).toMatchObject({
      code: 0,
    });
    writeFileSync(join(work, 'bad.db'), readFileSync(join(work, 'plain.db')).fill(7, 9000, 9010));
    expect(await plugin(['snapshot', 'import', 'bad.db', './e'])).toMatchObject({ code: 5 });
    // An import from a store keeps the file's time. Otherwise an old snapshot would become the latest.
    const old = new Date('2025-03-01T04:05:06Z');
    utimesSync(join(work, 'other.db.gz'), old, old);
    const fetched = await plugin(['snapshot', 'import', `file://${work}/other.db.gz`, './d', '-o', 'json']);
    expect(JSON.parse(fetched.stdout)).toMatchObject({ time: old.toISOString() });
    noneLeft();
  });

  test('rejects forged manifests, unsigned snapshots and altered bytes in a store', async () => {
    const manifestOf = (store: string) =>
      JSON.parse(readFileSync(join(work, store, `${first}.json`), 'utf8')) as object;
    const tampered = (store: string, manifest: object) => {
      execFileSync('cp', ['-r', join(work, 'a'), join(work, store)]);
      writeFileSync(join(work, store, `${first}.json`), JSON.stringify(manifest));
    };
    tampered('forged', { ...manifestOf('a'), time: '2099-01-01T00:00:00.000Z' });
    const forged = await plugin(['restore', `file://${work}/forged/${first}`, '--identity', 'key.txt', '--dry-run']);
    expect(forged).toMatchObject({ code: 5, stdout: '' });
    expect(forged.stderr).toContain('changed since it was signed');
    expect((await listed('./forged')).map(({ signature }) => signature.verdict)).toEqual(['forged']);
    expect(await plugin(['snapshot', 'verify', 'latest', '--store', './forged'])).toMatchObject({ code: 5 });

    tampered('unsigned', { ...manifestOf('a'), signature: undefined });
    expectCode(await plugin(['snapshot', 'verify', 'latest', '--store', './unsigned']), 5);
    // The snapshot was made for a store, so it needs a signature whether it is given by name or by path.
    const named = [first, '--store', './unsigned'];
    for (const which of [named, [`unsigned/${first}`]]) {
      for (const command of [
        ['snapshot', 'verify'],
        ['restore', '--dry-run'],
      ]) {
        const ran = await plugin([...command, ...which, '--identity', 'key.txt']);
        expect({ command, which, ...ran }).toMatchObject({ command, which, code: 5, stdout: '' });
        expect(ran.stderr).toMatch(/is not signed\n[^]*--allow-unsigned\n/);
      }
    }
    const allowed = await plugin(['snapshot', 'verify', ...named, '--identity', 'key.txt', '--allow-unsigned']);
    expect(allowed).toMatchObject({ code: 0 });
    expect(allowed.stderr).toContain(`warning: ${first} is not signed`);

    // Deleting the manifest doesn't help a forger, as long as the folder has any signed backup.
    tampered('bare', manifestOf('a'));
    const bare = first.replace(/-\d{4}/, '-2000');
    writeFileSync(join(work, 'bare', bare), readFileSync(join(work, 'a', first)));
    for (const which of [[bare, '--store', './bare'], [`bare/${bare}`]]) {
      const verify = ['snapshot', 'verify', ...which, '--identity', 'key.txt'];
      expect(expectCode(await plugin(verify), 5).stderr).toMatch(/has no manifest[^]*--allow-unsigned/);
      expectCode(await plugin([...verify, '--allow-unsigned']), 0);
    }

    // Different bytes with the same name and length.
    tampered('bytes', manifestOf('a'));
    const bytes = readFileSync(join(work, 'a', first));
    bytes[bytes.length - 1] = (bytes.at(-1) ?? 0) ^ 1;
    writeFileSync(join(work, 'bytes', first), bytes);
    expect((await plugin(['snapshot', 'verify', 'latest', '--store', './bytes', '--identity', 'key.txt'])).code).toBe(
      1,
    );
    expectCode(await plugin(['snapshot', 'copy', 'latest', '--store', './bytes', './f']), 5);
    expect(files('f')).toEqual([]);
    noneLeft();
  });

  test('checks the signature of a local file too, and import ignores what an unsigned manifest says', async () => {
    expectCode(await plugin(['snapshot', 'save', './p/', '--compress', 'none']), 0);
    const [name = ''] = snapshots('p');
    const file = `p/${name}`;
    const signed = JSON.parse(readFileSync(join(work, `${file}.json`), 'utf8')) as { node: string };
    const imported = async (to: string) => {
      const ran = await plugin(['snapshot', 'import', file, to, '-o', 'json']);
      expectCode(ran, 0);
      return { ...(JSON.parse(ran.stdout) as object), stderr: ran.stderr };
    };
    expect(await imported('./own')).toMatchObject({ node: signed.node, confirmed: { revision: 21 } });

    const write = (manifest: object) => writeFileSync(join(work, `${file}.json`), JSON.stringify(manifest));
    write({ ...signed, cluster: { name: 'other', etcdClusterId: '1' } });
    for (const argv of [
      ['restore', file, '--dry-run'],
      ['drill', file],
      ['snapshot', 'verify', file],
      ['snapshot', 'copy', file, './q'],
      ['snapshot', 'import', file, './q'],
    ]) {
      const ran = await plugin(argv);
      expect({ argv, ...ran }).toMatchObject({ argv, code: 5, stdout: '' });
      expect(ran.stderr).toContain('changed since it was signed');
    }
    expect(files('.')).not.toContain('q');

    const claims = { schedule: { name: 'nightly', tick: '2026-11-20T08:00:00.000Z' } };
    write({ ...signed, ...claims, signature: undefined });
    const unsigned = await imported('./unknown');
    expect(unsigned).toMatchObject({ node: 'imported' });
    expect(unsigned.stderr).toContain('was replaced');
    expect(unsigned).not.toHaveProperty('schedule');
    expectCode(await plugin(['snapshot', 'verify', file]), 5);
    noneLeft();
  });

  test('prune and delete show a plan, need the cluster name, and spare the newest verified snapshot', async () => {
    etcdctl('put', '/registry/things/one-more', 'x');
    expectCode(await plugin(['snapshot', 'save', './a', '--compress', 'none']), 0);
    const second = snapshots('a').find((name) => name !== first) ?? '';
    const dry = await plugin(['snapshot', 'prune', './a', '--keep-last', '1', '--dry-run']);
    expectCode(dry, 0);
    expect(dry.stdout).toMatch(new RegExp(`${second} .* keep .*last 1 of 1; the newest verified one`));
    expect(dry.stdout).toMatch(new RegExp(`${first} .* delete .*no rule keeps it`));
    expectCode(await plugin(['snapshot', 'prune', './a', '--keep-last', '1']), 5);
    expectCode(await plugin(['snapshot', 'delete', './a', second, '--yes', '--cluster-name', 'local']), 5);
    expectCode(await plugin(['snapshot', 'delete', './a', first, '--yes', '--cluster-name', 'other']), 5);
    expect(snapshots('a')).toEqual([first, second].sort());
    const pruned = await plugin(['snapshot', 'prune', './a', '--keep-last', '1', '--yes', '--cluster-name', 'local']);
    expect(pruned).toMatchObject({ code: 0 });
    expect(files('a')).toEqual([second, `${second}.json`]);
  });

  test('lists unfinished and foreign files, but not as complete snapshots', async () => {
    writeFileSync(join(work, 'a', 'local-20990101T000000Z.db.zst'), 'half');
    writeFileSync(join(work, 'a', 'notes.txt'), 'mine');
    const states = (await listed('./a')).map(({ name, state }) => `${name.replace(/-.*/, '')} ${state}`);
    expect(states.sort()).toEqual(['local complete', 'local unfinished', 'notes.txt foreign']);
  });

  test('refuses a key file that others can read, and rejects invalid arguments', async () => {
    writeFileSync(join(work, 'open.txt'), readFileSync(join(work, 'key.txt')), { mode: 0o644 });
    expectCode(await plugin(['snapshot', 'verify', `b/${first}`, '--identity', 'open.txt']), 5);
    for (const argv of [
      ['snapshot', 'list', 'ftp://x/y'],
      ['snapshot', 'save', './a', '--compress', 'lzma'],
      ['snapshot', 'save', './a', '--encrypt-to', 'age1nonsense'],
      ['snapshot', 'save', './a', '--store', 'b'],
      ...[['./a'], ['--store', './a'], [`file://${work}/a`]].map((to) => [
        'snapshot',
        'save',
        ...to,
        '--with-pki',
        '--encrypt-to',
        recipient,
      ]),
      ['snapshot', 'prune', './a', '--keep-last', 'many'],
      ['restore', 'latest'],
      ['snapshot', 'list', './no-such-folder'],
      ['snapshot', 'verify', 'latest', '--store', './no-such-folder'],
      ['snapshot', 'copy', 'latest', '--store', './no-such-folder', './a'],
    ]) {
      expect({ argv, ...(await plugin(argv)) }).toMatchObject({ argv, code: 2, stdout: '' });
    }
  });

  test('adds, tests, saves to, schedules and removes a named store', async () => {
    mkdirSync(join(work, 'nodes'));
    const url = `node://${work}/nodes`;
    const known = () => (JSON.parse(readFileSync(cluster.accessFile, 'utf8')) as NetworkAccessFile).stores ?? [];
    const added = await plugin(['store', 'add', 'nas', url, '--encrypt-to', recipient]);
    expect(added).toMatchObject({ code: 0, stderr: expect.not.stringContaining('access save') as unknown });
    // The access file is updated immediately, because the nodes may be lost before the next command.
    expect(known()).toMatchObject([{ name: 'nas', url }]);
    expect(await plugin(['store', 'add', 'nas', url])).toMatchObject({ code: 5 });
    // Replacing the store keeps its encryption.
    const again = await plugin(['store', 'add', 'nas', url, '--overwrite']);
    expectCode(again, 0);
    expect(again.stderr).toContain(`Encryption is unchanged: ${recipient}\n`);
    expect(await plugin(['store', 'list', '-o', 'name'])).toMatchObject({ code: 0, stdout: 'store/nas\n' });
    const tested = await plugin(['store', 'test', 'nas', '-o', 'json']);
    expectCode(tested, 0);
    expect(
      (JSON.parse(tested.stdout) as { tried: { from: string; works: boolean }[] }).tried
        .filter(({ works }) => works)
        .map(({ from }) => from),
    ).toEqual(['n1', 'n2', 'n3']);
    expect(files('nodes')).toEqual([]);

    expect(await plugin(['snapshot', 'save', 'nas'])).toMatchObject({ code: 0 });
    expect(await listed('nas')).toMatchObject([
      { state: 'complete', encryptTo: [recipient], signature: { verdict: 'good' } },
    ]);
    // The only store is the default.
    expect((await plugin(['snapshot', 'list', '-o', 'name'])).stdout).toMatch(/^snapshot\/local-\S+\n$/);
    const opened = await plugin(['snapshot', 'verify', 'latest', '--identity', 'key.txt']);
    expect(opened).toMatchObject({ code: 0 });
    expect(opened.stderr).toContain('through the agent of n');

    // A listed name needs no --store, however many stores there are.
    const listedName = (await plugin(['snapshot', 'list', '-o', 'name'])).stdout.trim();
    expectCode(await plugin(['snapshot', 'verify', listedName, '--identity', 'key.txt']), 0);
    mkdirSync(join(work, 'empty'));
    expectCode(await plugin(['store', 'add', 'empty', `node://${work}/empty`, '--no-encryption']), 0);
    const compared = await plugin(['snapshot', 'diff', basename(listedName), listedName, '--identity', 'key.txt']);
    expect(expectCode(compared, 0).stdout).toContain('Changed:   nothing');
    const { stderr: missing } = expectCode(await plugin(['snapshot', 'status', 'local-20200101T000000Z.db']), 1);
    expect(missing).toMatch(/store empty: it is not there\n +store nas: it is not there/);
    expectCode(await plugin(['store', 'remove', 'empty', '--yes', '--cluster-name', 'local']), 0);

    const inIt = ['latest', '--store', 'nas', '--identity', 'key.txt'];
    expect((await plugin(['snapshot', 'keys', ...inIt])).stdout).toContain('/registry/things/19\n');
    const status = JSON.parse((await plugin(['snapshot', 'status', ...inIt, '-o', 'json'])).stdout) as object;
    // The output has the actual name, because `latest` changes over time.
    const file = expect.stringMatching(/^local-.*\.db\./) as unknown;
    expect(status).toMatchObject({ file, totalKey: expect.any(Number) as unknown, cluster: { name: 'local' } });
    noneLeft();

    const set = ['schedule', 'set', 'nightly', '--cron', '0 2 * * *', '--store', 'nas', '--keep-last', '2'];
    expect(await plugin(set)).toMatchObject({ code: 0 });
    const earlier = snapshots('nodes');
    expect(await plugin(['schedule', 'run', 'nightly'])).toMatchObject({ code: 0 });
    expect(earlier).not.toEqual(expect.arrayContaining(snapshots('nodes')));
    expect(await plugin(['schedule', 'run', 'weekly'])).toMatchObject({ code: 2 });
    const { code, stdout } = await plugin(['schedule', 'status', '-o', 'json']);
    expect(code).toBe(0);
    expect(JSON.parse(stdout)).toMatchObject({
      schedules: [{ name: 'nightly', overdue: false, lastSuccess: { verified: 'read-back' } }],
    });
    // status waits only one second for the backup state, and a busy machine may take longer.
    const isSaid = async () => {
      const said = await plugin(['status']);
      return (
        /^CLUSTER local .* LATEST VERIFIED BACKUP \d+[sm].* ago( \(restore only\))?\n/.test(said.stdout) || said.stdout
      );
    };
    await until('status says how old the latest backup is', isSaid, { timeoutMs: 90_000 });
    expect(await plugin(['store', 'remove', 'nas', '--yes', '--cluster-name', 'local'])).toMatchObject({ code: 5 });
    const nodesThatKnow = (text: string) =>
      cluster.members.filter(({ directory }) =>
        readFileSync(join(directory, 'state/access/register.json'), 'utf8').includes(text),
      ).length;
    expect([url, '0 2 * * *'].map(nodesThatKnow)).toEqual([3, 3]);
    const kept = files('nodes');
    expect(await plugin(['schedule', 'remove', 'nightly'])).toMatchObject({ code: 0 });
    expect(await plugin(['store', 'add', 'nas', url, '--overwrite', '--no-encryption'])).toMatchObject({ code: 0 });
    const [clear] = (JSON.parse((await plugin(['store', 'list', '-o', 'json'])).stdout) as { stores: object[] }).stores;
    expect(clear).toMatchObject({ name: 'nas', encryptTo: [] });
    expect(await plugin(['store', 'remove', 'nas', '--yes', '--cluster-name', 'local'])).toMatchObject({ code: 0 });
    expect(known()).toEqual([]);
    expect([url, '0 2 * * *'].map(nodesThatKnow)).toEqual([0, 0]);
    expect(files('nodes')).toEqual(expect.arrayContaining(kept));
    expect((await plugin(['store', 'list', '-o', 'json'])).stdout).toBe('{\n  "stores": []\n}\n');
    noneLeft();
  });

  test('restores the latest encrypted snapshot after all data is wiped', async () => {
    rmSync(join(work, 'a', 'local-20990101T000000Z.db.zst'));
    for (const { name } of cluster.members) await cluster.killEtcd(name);
    for (const { directory } of cluster.members) renameSync(join(directory, 'data'), join(directory, 'burnt'));
    const given = ['restore', 'latest', '--store', './b', '--identity', 'key.txt'];
    const ran = await plugin([...given, '--yes', '--cluster-name', 'local']);
    expect(ran).toMatchObject({ code: 0 });
    expect(ran.stderr).toContain(`Restore ${first} (revision 21`);
    await cluster.untilHealthy('n1', 'n2', 'n3');
    expect(etcdctl('get', '/registry/things/19', '--print-value-only')).toBe(`${'v'.repeat(19)}\n`);
    noneLeft();
  }, 120_000);

  test('Ctrl-C during a download leaves no decrypted data behind', async () => {
    for (let key = 0; key < 16; key += 1) {
      cluster.etcdctl('n1', ['put', `/big/${key}`], randomBytes(700_000).toString('base64'));
    }
    const argv = ['--encrypt-to', recipient, '--compress', 'none', '-o', 'name'];
    const { stdout } = await plugin(['snapshot', 'save', './big/', ...argv]);
    const name = stdout.trim().replace('snapshot/', '');
    const ran = await plugin(['snapshot', 'verify', name, '--store', './big', '--identity', 'key.txt'], {
      meanwhile: (child, output) => {
        let sent = false;
        child.stderr?.on('data', () => {
          if (sent || !output.stderr.includes('fetching')) return;
          sent = child.kill('SIGINT');
        });
      },
    });
    // On a fast machine the command may already have finished.
    expect([0, 130]).toContain(ran.code);
    noneLeft();
  });
});
