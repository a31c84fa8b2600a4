/**
 * Runs each script with the real tools and through links to the plugin, and compares the exit codes, the standard
 * output and the files. Everything runs in network namespaces, because scripts use the default endpoint.
 */
import { execFileSync, type ChildProcess } from 'node:child_process';
import { chmodSync, mkdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { directoryOfDebianEtcd } from '../../lab/etcd-packages.ts';
import { pluginProgram } from '../../support/local/local-cluster.ts';
import { everything, testRows } from '../../support/local/tier.ts';
import { createTwoNetworks, type TwoNetworks } from '../../support/local/two-networks.ts';
import { exportTls, scripts, type Script } from './scripts.ts';
import { initialClusterOf, makeOpenFolder, makeOpenPki, outputOf, runLine, startMembers } from './stage.ts';

jest.setTimeout(120_000);

const stamps = everything ? ['20260101', '20260121', '20260210'] : ['20260101'];
const stack = new AsyncDisposableStack();
let [tools, links, work] = ['', '', ''];
let machines: TwoNetworks;
let etcds: readonly ChildProcess[];
let placeholders: Record<string, string>;

beforeAll(async () => {
  // The scripts use commands that etcdctl 3.6 no longer has.
  tools = await directoryOfDebianEtcd('3.5');
  work = makeOpenFolder('/tmp/ke-scripts-');
  stack.defer(() => rmSync(work, { recursive: true, force: true }));
  links = makeOpenFolder(join(work, 'bin-'));
  for (const name of ['etcdctl', 'etcdutl']) symlinkSync(pluginProgram, join(links, name));
  machines = await createTwoNetworks({ privateAddress: (number) => `10.0.0.${number}/24` }, stack);
  const members = [1, 2, 3].map((number) => ({
    name: `m${number}`,
    peerUrl: `http://10.0.0.${number}:2380`,
    clientUrl: `https://10.0.0.${number}:2379`,
    enter: machines.enter(`n${number}`),
    ...(number === 1 && { localUrl: 'https://127.0.0.1:2379' }),
  }));
  const plain = {
    name: 'plain',
    peerUrl: 'http://127.0.0.1:2380',
    clientUrl: 'http://127.0.0.1:2379',
    enter: machines.enter('n2'),
  };
  const pki = join(work, 'pki');
  const tlsFlags = makeOpenPki(pki, ['127.0.0.1', '10.0.0.1', '10.0.0.2', '10.0.0.3']);
  // A delayed commit would change the database's size between the two runs.
  const commonFlags = ['--backend-batch-limit=1', '--unsafe-no-fsync', '--bcrypt-cost=4'];
  const start = (cluster: readonly (typeof plain)[], own: readonly string[]) => {
    const flags = [`--initial-cluster=${initialClusterOf(cluster)}`, ...commonFlags, ...own];
    return startMembers(cluster, { tools, cwd: work, flags }, stack);
  };
  [etcds] = await Promise.all([start(members, tlsFlags), start([plain], [])]);
  const dataDir = join(work, 'm1.etcd');
  execFileSync('chmod', ['-R', 'a+rX', dataDir]);
  placeholders = { TOOLS: tools, PKI: pki, DATA_DIR: dataDir, SERVER_FLAGS: tlsFlags.join(' ') };
  // Keeps Node's compile cache out of the scripts' folders. The shell's user must own it.
  await outputOf('mkdir cache', { tools, cwd: work });
  placeholders['XDG_CACHE_HOME'] = join(work, 'cache');
});
afterAll(() => stack.disposeAsync());

const machineOf = ({ isPlain }: Script) => machines.enter(isPlain === true ? 'n2' : 'n1');

/** Runs a line with the real tools, against the script's etcd. */
function real(line: string, script: Script, cwd = work): Promise<string> {
  const options = { tools, cwd, variables: placeholders, enter: machineOf(script) };
  return outputOf(script.isPlain === true ? line : `${exportTls}; ${line}`, options);
}

/** Lists each file with its mode, and what the real etcdutl reads from the new ones. Then ages all files by 20 days. */
const inspectAndAge = `find . -mindepth 1 -printf '%P %y %m\\n' | sort
  for file in $(find . -type f -mtime 0 '(' -name db -o -name '*.db' -o -name '*.backup' ')' -printf '%P\\n' | sort); do
    echo $file $(etcdutl snapshot status $file | awk -F', ' '{ print "revision " $2 ", keys " $3 }')
    [[ $file = */db ]] || { etcdutl snapshot restore $file --data-dir ../check && echo $file restores; }
    rm -rf ../check
  done
  find . -mindepth 1 -exec touch -r {} -d '-20 days' {} ';'`;

/** The folder in which one side runs all cycles of a script. */
function folderOf(script: Script, who: 'theirs' | 'ours'): string {
  const folder = join(work, `${who}-${script.title.replaceAll(/\W+/g, '-')}`);
  mkdirSync(folder, { recursive: true });
  chmodSync(folder, 0o777);
  return folder;
}

/** @returns in `record` everything that must match between the two runs. */
async function play(script: Script, who: 'theirs' | 'ours', variables: Readonly<Record<string, string>>) {
  const cwd = folderOf(script, who);
  if (script.before !== undefined) await real(script.before, script, cwd);
  const { code, stdout, stderr } = await runLine(script.text, {
    tools: who === 'ours' ? links : tools,
    cwd,
    variables: { ...placeholders, ...variables },
    enter: machineOf(script),
  });
  const effect = script.after === undefined ? '' : await real(script.after, script, cwd);
  const record = `exit ${code}\n${stdout}${effect}${await real(inspectAndAge, script, cwd)}`
    .replaceAll(cwd, '.')
    .replaceAll(/(?<=took\W+)[\d.]+[µm]?s/g, 'TIME');
  return { record: script.varies === undefined ? record : record.replaceAll(script.varies, '…'), stderr };
}

async function compare(script: Script, shows: RegExp, variables: Readonly<Record<string, string>>): Promise<string> {
  const theirs = await play(script, 'theirs', variables);
  expect(theirs).toEqual({ record: expect.stringMatching(shows), stderr: theirs.stderr });
  const ours = await play(script, 'ours', variables);
  // The one difference that we keep: etcdutl restores this file with mode 644, in a folder that only its owner can open.
  const record = theirs.record.replaceAll('.snap f 644', '.snap f 600');
  const refused = script.refusal && {
    record: expect.stringMatching(/^exit 1\n/),
    stderr: expect.stringMatching(script.refusal),
  };
  expect(ours).toEqual(refused ?? { record, stderr: ours.stderr });
  return theirs.record;
}

/** CI runs only the scripts with "backup" or "restore" in the title. The release run has them all. */
function rowsOf(all: readonly Script[]): Record<'usual' | 'others', [title: string, script: Script][]> {
  const rows = all.map((script): [string, Script] => [script.title, script]);
  const isUsual = ([title]: [string, Script]) => /backup|restore/.test(title);
  return { usual: rows.filter(isUsual), others: rows.filter((row) => !isUsual(row)) };
}

testRows(rowsOf(scripts))('%s', async (_, script) => {
  for (const STAMP of stamps) {
    // The health check returns once every member has applied the write.
    await real(`etcdctl put cycle ${STAMP} && etcdctl endpoint health --cluster`, script);
    expect(await compare(script, script.shows, { STAMP })).toMatch(/^exit 0\n/);
  }
});

test('runs the handler of a watch whose range comes from variables', async () => {
  const text = `$TOOLS/etcdctl put /range/b 1 > /dev/null; rev=$($TOOLS/etcdctl get /range/b -w fields | awk '/ModRevision/ { print $3 }')
    ETCDCTL_WATCH_KEY=/range/a ETCDCTL_WATCH_RANGE_END=/range/c timeout 20 etcdctl watch --rev $rev -- sh -c 'echo $ETCD_WATCH_KEY; exit 1'`;
  const script = {
    title: 'watch range',
    source: '',
    isPlain: true,
    text,
    shows: /PUT\n.range.b\n1\n".range.b"/,
  } as const;
  await compare(script, script.shows, {});
});

const outageScripts = scripts.filter(({ showsInOutage }) => showsInOutage);

testRows(rowsOf(outageScripts))('with a member down: %s', async (_, script) => {
  etcds[0]?.kill('SIGKILL');
  await real('until etcdctl --endpoints=10.0.0.2:2379,10.0.0.3:2379 endpoint health; do sleep 0.2; done', script);
  // Without a limit, etcdctl's `snapshot save` waits forever.
  const variables = { STAMP: '20260302', ETCDCTL_COMMAND_TIMEOUT: '2s' };
  // The `after` lines ask the member that is down.
  expect(await compare({ ...script, after: ':' }, script.showsInOutage ?? /^$/, variables)).toMatch(/^exit 1\n/);
});
