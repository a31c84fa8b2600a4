/** Runs the current agents on the state that released agents wrote, and restores the sample backups. */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { readStateFile } from '../../agent/operation/coordinator/claims.ts';
import { savedJobSchema } from '../../agent/operation/coordinator/running-job.ts';
import { lastTwoMoments } from './check-chains.ts';
import { nodes, folderOf, consent, copyPrivately, readJson } from './cluster.ts';
import type { Contents } from './cluster.ts';
import { answers, root, until } from './processes.ts';
import { samples, each, has } from './trial.ts';
import type { Trial } from './trial.ts';

/**
 * Sets up a node from its sample, with an empty etcd. Uses the original certificates, because those issued by the
 * product expire after a year.
 */
export function furnish(node: string, sample: string): void {
  mkdirSync(folderOf(node));
  for (const name of ['state', 'pki']) copyPrivately(join(sample, name), join(folderOf(node), name));
  copyPrivately(join(root, 'etcd-pki', node), join(folderOf(node), 'pki'));
  // With the record of the machine that made the sample, the agent would take itself for a clone.
  rmSync(join(folderOf(node), 'state/backup/machine.json'), { force: true });
  const built = join(sample, 'data-kubectl-etcd.tar.gz');
  if (existsSync(built)) execFileSync('tar', ['-C', folderOf(node), '-xzSf', built]);
}

/**
 * Checks that agents keep etcd from starting after two members have lost their data. The agent of n2 has only its
 * member.json, and the agent of n3 has only the file that blocks etcd.
 */
export async function dataGone(trial: Trial, sample: string): Promise<void> {
  const gone = ['n2', 'n3'];
  for (const node of gone) {
    furnish(node, join(sample, node));
    // A joining member stays blocked while no peer answers.
    const { command, logFile } = JSON.parse(readFileSync(join(sample, node, 'etcd.json'), 'utf8')) as {
      command: string[];
      logFile: string;
    };
    writeFileSync(
      join(folderOf(node), 'etcd.json'),
      JSON.stringify({ command: [...command, '--initial-cluster-state=existing'], logFile }),
    );
  }
  rmSync(join(folderOf('n3'), 'state/member.json'));
  copyPrivately(join(root, 'kept-from-starting.txt'), join(folderOf('n3'), 'data/member'));
  for (const node of gone) trial.cluster.startAgent(node);
  for (const node of gone) {
    const isHeld = async () =>
      ((await trial.cluster.ask(node, '/v1/agent')) as { keptStopped?: { reason: string } }).keptStopped?.reason ===
      'data-gone';
    const file = node === 'n2' ? 'state/member.json' : 'kept-from-starting.txt';
    await until(node, isHeld).catch(() =>
      trial.broke(`${file}: the agent of ${node} does not keep etcd from starting without its data`),
    );
  }
  for (const node of gone) {
    await trial.cluster.powerOff(node);
    rmSync(folderOf(node), { recursive: true });
  }
}

/** Checks that an agent still knows that its member's database was found damaged. */
export async function damageKnown(trial: Trial, sample: string): Promise<void> {
  furnish('n1', join(sample, 'n1'));
  copyPrivately(join(sample, 'n1/etcd.json'), join(folderOf('n1'), 'etcd.json'));
  // Otherwise the agent would miss the member's log, and report lost data instead.
  rmSync(join(folderOf('n1'), 'state/member.json'));
  const database = join(folderOf('n1'), 'data/member/snap/db');
  mkdirSync(dirname(database), { recursive: true });
  writeFileSync(database, '');
  // The note applies only to the file with this inode.
  const mark = JSON.parse((readJson('damage.json') as { mark: string }).mark) as { foundAt: string; why: string };
  const moved = JSON.stringify({ ...mark, inode: String(statSync(database, { bigint: true }).ino) });
  writeFileSync(join(folderOf('n1'), 'state/damage.json'), JSON.stringify({ mark: moved }));
  trial.cluster.startAgent('n1');
  await until('the agent of n1', () => answers(join(folderOf('n1'), 'agent.sock')));
  const { foundAt, why } = mark;
  trial.same('damage.json', { damage: { foundAt, why } }, await trial.cluster.ask('n1', '/v1/backup'));
  await trial.cluster.powerOff('n1');
  rmSync(folderOf('n1'), { recursive: true });
}

/** Reads the stores, schedules, access list and operations that the released agents wrote. */
export async function agentState(trial: Trial): Promise<void> {
  // Show one open and one closed operation of each kind; the first letter of the ID is the kind.
  const { operations } = JSON.parse(readFileSync(join(root, 'said/operation-list.json'), 'utf8')) as {
    operations: { id: string; open: boolean }[];
  };
  const kinds = new Map(operations.map(({ id, open }) => [`${id[0]} ${open}`, id]));
  const shown = [...kinds.values()].map(
    (id) => () => trial.json('operation show', [id], { said: `operation-show-${id}` }),
  );
  await each(
    [
      () => trial.json('operation list', [], { said: 'operation-list' }),
      ...shown,
      () => trial.json('store list', [], { said: 'store-list' }),
      () => trial.json('schedule list', [], { said: 'schedule-list' }),
      () => trial.json('schedule status', [], { codes: [0, 3] }),
      () => told(trial),
      ...(has('away') ? [() => lastChainCheck(trial)] : []),
      ...(has('said/certs-auto.json') ? [() => trial.json('certs auto', [], { said: 'certs-auto' })] : []),
      () => trial.json('access list', [], { said: 'access-list' }),
      () => trial.json('kept list', []),
      () => statusWithBackups(trial),
      () => trial.json('doctor', [], { codes: [0, 1, 3] }),
      () => trial.json('version', [], { codes: [0, 3] }),
      () => trial.json('certs check', []),
      () => trial.json('member list', []),
    ],
    (run) => run(),
  );
}

/** `status` doesn't wait for the backups of a slow agent, and their fields would then seem to be gone. */
async function statusWithBackups(trial: Trial): Promise<void> {
  await until('a status with backups', async () => {
    const { backups } = (await trial.json('status', [], { codes: [0, 3] })) as { backups: unknown };
    return backups !== null;
  });
}

/** Checks that the agent still knows what it last sent to each webhook, so that it won't notify twice. */
async function told(trial: Trial): Promise<void> {
  for (const node of nodes) {
    const file = join(samples, trial.version, node, 'state/backup/told.json');
    if (!existsSync(file)) continue;
    const { schedules } = (await trial.cluster.ask(node, '/v1/backup')) as {
      schedules: { schedule: { name: string }; told?: unknown }[];
    };
    for (const [name, told] of Object.entries(JSON.parse(readFileSync(file, 'utf8')) as Contents)) {
      trial.same(
        `what ${node} has told of schedule ${name}`,
        JSON.parse(told),
        schedules.find(({ schedule }) => schedule.name === name)?.told ?? null,
      );
    }
  }
}

/** Checks that an agent still knows the newest backup in a store that it can no longer read. */
async function lastChainCheck(trial: Trial): Promise<void> {
  const saved = readJson(join(samples, trial.version, 'n1/state/backup/chains.json')) as { away: string };
  const { schedules } = (await trial.cluster.ask('n1', '/v1/backup')) as {
    schedules: { schedule: { name: string }; check?: unknown }[];
  };
  const check = schedules.find(({ schedule }) => schedule.name === 'away')?.check;
  trial.same('chains.json', JSON.parse(saved.away), check ?? null);
}

/**
 * Checks that an agent still knows who last coordinated each operation, and can read a coordinator's job. An agent
 * continues a job only within a minute, so that file is read directly.
 */
export async function coordination(trial: Trial): Promise<void> {
  const folder = join(samples, trial.version, 'n1/state/operations');
  const claimed = readdirSync(folder).filter((id) => existsSync(join(folder, id, 'claim.json')));
  if (claimed.length === 0) trial.broke('no operation has a claim.json');
  for (const id of claimed) {
    const { term } = readJson(join(folder, id, 'claim.json')) as { term: number };
    trial.same(`claim.json of ${id}`, { term }, await trial.cluster.ask('n1', `/v1/coordinator?operation=${id}`));
  }
  trial.same('job.json', readJson('job.json'), (await readStateFile(join(root, 'job.json'), savedJobSchema)) ?? null);
}

/** Resumes the interrupted restore in the samples, and checks that the cluster then serves the restored snapshot. */
export async function resumeOpenOperation(trial: Trial): Promise<void> {
  const { operations } = JSON.parse(readFileSync(join(root, 'said/operation-list.json'), 'utf8')) as {
    operations: { id: string; open: boolean }[];
  };
  for (const { id } of operations.filter(({ open }) => open)) await trial.json('operation resume', [id]);
  await trial.expectContents('operation resume');
}

export async function restoreSealed(trial: Trial): Promise<void> {
  await trial.cluster.etcdctl('n1', 'put', '/later', 'not in any sample');
  const options = ['latest', '--store', './store', '--identity', 'key.txt'];
  await each(
    [
      () => trial.json('snapshot diff', ['files/plain.db']),
      () => trial.json('restore', [...options, '--dry-run'], { codes: [0] }),
    ],
    (run) => run(),
  );
  await trial.json('restore', [...options, ...consent]);
  await trial.expectContents('restore');
}

/**
 * Puts back the old values that `put` and `del` saved, and checks that etcd then has the same contents as in the middle
 * of the chains.
 */
export async function oldValues(trial: Trial): Promise<void> {
  for (const name of readdirSync(join(root, 'old-values'))) {
    const key = `/${name.replace(/\.\d+\.value$/, '').replace('-', '/')}`;
    await trial.exits(0, ['put', key, '--file', `old-values/${name}`, ...consent]);
  }
  await trial.expectContents('put of the old values', lastTwoMoments()[0].contents);
}

/** Checks that each access file still has exactly the rights of its role. */
export async function roles(trial: Trial): Promise<void> {
  const as = (role: string) => ['--access', `access-${role}.json`];
  await each(
    [
      ...['read-only', 'backup'].flatMap((role) => [
        () => trial.json('member list', as(role)),
        () => trial.exits(5, ['schedule', 'remove', 'paused', ...as(role)]),
      ]),
      () => trial.exits(5, ['snapshot', 'save', 'by-read-only.db', ...as('read-only')]),
      () => trial.json('snapshot save', ['by-backup.db', ...as('backup')]),
    ],
    (run) => run(),
  );
}
