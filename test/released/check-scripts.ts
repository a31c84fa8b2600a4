/** Runs the shell scripts in scripts/, which are written for the released versions, and checks what they have done. */
import { X509Certificate } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expired } from '../support/local/expired-pki.ts';
import { checkout, copyPrivately, folderOf, nodes, readJson } from './cluster.ts';
import { manifestsIn } from './manifests.ts';
import { root, run, until } from './processes.ts';
import { has, type Trial } from './trial.ts';

const scripts = join(import.meta.dirname, 'scripts');

export async function runScripts(trial: Trial): Promise<void> {
  await restoreAndHangUp(trial);
  await Promise.all([backUp(trial), removeSampleSchedules(trial)]);
  await chooseEncryption(trial);
  await renewExpiring(trial);
}

/**
 * Runs a script, and checks what it prints. A cron job that fails is run again, because agents may time out on a busy
 * machine.
 * @param meanwhile gets the process ID of the script's shell. With it, the script runs only once.
 */
async function runScript(
  trial: Trial,
  [name = '', ...words]: readonly string[],
  expected: RegExp,
  meanwhile?: (shell: number) => Promise<void>,
): Promise<void> {
  const { environment } = trial.cluster;
  const PATH = [join(checkout, 'dist'), scripts, dirname(process.execPath), environment['PATH']].join(':');
  let printed = '';
  for (let attemptsLeft = meanwhile === undefined ? 2 : 0; ; attemptsLeft -= 1) {
    const started = Promise.withResolvers<number>();
    const [{ code, stdout, stderr }] = await Promise.all([
      run(join(scripts, name), words, { ...environment, PATH }, undefined, started.resolve),
      meanwhile && started.promise.then(meanwhile),
    ]);
    printed += stdout;
    if (code === 0) break;
    if (attemptsLeft > 0) continue;
    trial.broke(`${name}: exit code ${code}: ${stderr.trim().split('\n').at(-1) ?? ''}`);
    return;
  }
  if (!expected.test(printed)) trial.broke(`${name}: printed ${JSON.stringify(printed)}, not ${expected}`);
}

/** The terminal is closed during the restore, and the playbook continues only after the nodes have stopped working. */
async function restoreAndHangUp(trial: Trial): Promise<void> {
  const log = () => (has('restore.log') ? readFileSync(join(root, 'restore.log'), 'utf8') : '');
  const isIdle = async (node: string) => {
    const { operations } = (await trial.cluster.ask(node, '/v1/operations')) as {
      operations: { coordinates?: boolean }[];
    };
    return operations.every(({ coordinates }) => coordinates !== true);
  };
  await trial.cluster.etcdctl('n1', 'put', '/later', 'not in any sample');
  const playbook = ['restore-playbook.sh', 'demo', 'files/plain.db'];
  await runScript(trial, playbook, /^resuming r-\w+\nrestored /, async (shell) => {
    await until('the restore', () => /Z stop|^error/m.test(log()));
    if (!log().includes('Z stop')) return;
    const plugin = Number(readFileSync(`/proc/${shell}/task/${shell}/children`, 'utf8'));
    if (!(plugin > 0)) throw new Error('the restore ended before it could be interrupted');
    process.kill(shell, 'SIGSTOP');
    try {
      process.kill(plugin, 'SIGHUP');
      for (const node of nodes) await until('the end of the restore', () => isIdle(node));
    } finally {
      process.kill(shell, 'SIGCONT');
    }
  });
  await trial.expectContents('restore-playbook.sh');
}

/** The folder begins with the released version's backups. They are from before the restore, so they stay for a week. */
async function backUp(trial: Trial): Promise<void> {
  copyPrivately(join(root, 'plain-store'), join(root, 'nightly'));
  const released = manifestsIn('nightly').length;
  for (const outcome of [`0, kept ${released + 1}`, `0, kept ${released + 2}`, `1, kept ${released + 2}`]) {
    const expected = new RegExp(`^saved demo-\\S+\\.zst, deleted ${outcome}\n$`);
    await runScript(trial, ['nightly-backup.sh', 'demo', './nightly'], expected);
  }
  // Backups that weren't recognized as the cluster's would stay too, but for good.
  const plan = await trial.json('snapshot prune', ['./nightly', '--keep-last', '1', '--dry-run']);
  const inGrace = JSON.stringify(plan ?? '').match(/from before a restore/g)?.length;
  if (inGrace !== released) trial.broke(`nightly-backup.sh: ${inGrace ?? 0} of ${released} old backups will expire`);
}

/** Some of these schedules fail on purpose, and `doctor` must find the cluster healthy. */
async function removeSampleSchedules(trial: Trial): Promise<void> {
  const { schedules } = readJson('said/schedule-list.json') as { schedules: { name: string }[] };
  for (const { name } of schedules) await trial.json('schedule remove', [name]);
}

/** The changelog's upgrade step for stores without a key, which `doctor` reports until then. */
async function chooseEncryption(trial: Trial): Promise<void> {
  const { stores } = readJson('said/store-list.json') as {
    stores: { name: string; url: string; encryptTo?: unknown }[];
  };
  for (const { name, url, encryptTo } of stores) {
    if (encryptTo === undefined) await trial.json('store add', [name, url, '--overwrite', '--no-encryption']);
  }
}

async function renewExpiring(trial: Trial): Promise<void> {
  const read = (name: string) => readFileSync(join(folderOf('n2'), 'pki', name), 'utf8');
  const authority = { certificate: read('ca.crt'), key: read('ca.key') };
  writeFileSync(
    join(folderOf('n2'), 'pki/server.crt'),
    expired(read('server.crt'), [authority], () => true, 10),
  );
  await runScript(trial, ['nightly-doctor.sh', 'demo'], /^\s*ran certs renew n2\s*$/);
  const daysLeft = (new X509Certificate(read('server.crt')).validToDate.getTime() - Date.now()) / 86_400_000;
  if (daysLeft < 300) trial.broke(`nightly-doctor.sh: the certificate of n2 has ${Math.floor(daysLeft)} days left`);
  await trial.expectContents('nightly-doctor.sh');
}
