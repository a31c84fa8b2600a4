/** Runs the commands that need no samples, to see which fields they print. */
import { once } from 'node:events';
import { mkdirSync, readdirSync, renameSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { nodes, metricsUrl, consent, addressOf, folderOf, ports } from './cluster.ts';
import { fieldsOf } from './compare.ts';
import { killMarked, root, until } from './processes.ts';
import { each } from './trial.ts';
import type { Trial } from './trial.ts';

export async function otherCommands(trial: Trial): Promise<void> {
  const dry = [...consent, '--dry-run'];
  await trial.json('store add', ['fresh', `node://${root}/fresh`, '--no-encryption']);
  await trial.json('schedule set', ['fresh', '--cron', '0 0 29 2 *', '--store', 'fresh', '--keep-last', '2']);
  await each(
    [
      () => trial.json('snapshot save', ['new.db']),
      () => trial.json('snapshot save', ['--store', 'fresh']),
      () => trial.json('schedule run', ['fresh']),
      () => trial.json('store test', ['fresh']),
      // This schedule is new, so it is never overdue, whenever the check runs.
      () => trial.json('schedule status', ['fresh'], { codes: [0, 3] }),
      () => trial.json('snapshot copy', ['latest', '--store', './plain-store', './copied']),
      () => trial.json('snapshot import', ['files/plain.db', './imported']),
      () => trial.json('snapshot prune', ['./plain-store', '--keep-last', '1', '--dry-run']),
      () => trial.json('access save', ['new-access.json', '--name', 'new@laptop']),
      () => trial.json('certs renew', dry),
      () => trial.json('config get', []),
      () => trial.json('config set', ['quota-backend-bytes=4GiB', ...dry]),
      () => trial.json('readdress', ['n3=127.83.0.13', ...dry]),
      () => trial.json('member remove', ['n3', ...dry]),
      async () => {
        const plan = await trial.json('member rejoin', ['n3', ...dry]);
        // These commands print the same type of plan as `member rejoin`, so reuse its fields. Running them needs a node
        // without a member, which is slow to set up.
        for (const command of ['member add', 'member replace']) {
          for (const field of fieldsOf(plan)) trial.lines.add(`kubectl etcd ${command} -o json: ${field}`);
        }
      },
      () => metrics(trial),
      () => trial.json('get', ['configmaps/prices', '-n', 'shop']),
      () => trial.json('ls', ['configmaps', '-n', 'shop']),
      () => trial.json('usage', []),
      () => trial.json('top', []),
      () => trial.json('watch', ['--for', '1s']),
      () => trial.json('check', ['--no-writes'], { codes: [0, 3] }),
      () => trial.json('alarm list', []),
      () => trial.json('compact', ['--revision', 'latest', ...dry]),
    ],
    (run) => run(),
  );
  await trial.json('drill', ['latest', '--store', 'fresh']);
  await each(
    [
      () => trial.json('access revoke', ['new@laptop']),
      async () => {
        await trial.json('schedule remove', ['fresh']);
        await trial.json('store remove', ['fresh', ...consent]);
      },
      async () => {
        const [name = ''] = readdirSync(join(root, 'imported')).sort();
        await trial.json('snapshot delete', ['./imported', name, '--even-newest-verified', ...consent]);
      },
    ],
    (run) => run(),
  );
  await trial.json('defrag', consent);
}

/** `status` prints `notChecked` only if an agent doesn't answer in time. */
export async function withHungAgent(trial: Trial): Promise<void> {
  using _frozen = trial.cluster.freezeAgent('n3');
  await trial.json('status', [], { codes: [0, 3] });
}

/** `doctor` prints `run` only for a step that isn't one of our commands, such as moving a folder back. */
export async function withMovedData(trial: Trial): Promise<void> {
  const data = join(folderOf('n3'), 'data');
  // Every 30 s, etcd lists these folders to purge old files, and exits if one is missing. So put empty ones there.
  for (const name of ['snap', 'wal']) mkdirSync(join(`${data}.empty`, 'member', name), { recursive: true });
  renameSync(data, `${data}.moved`);
  renameSync(`${data}.empty`, data);
  await trial.json('doctor', [], { codes: [1] });
  renameSync(data, `${data}.empty`);
  renameSync(`${data}.moved`, data);
}

/** `doctor` prints `refusals` only if a planner refuses a remedy. This leaves etcd on n3 stopped. */
export async function withTakenPort(trial: Trial): Promise<void> {
  await killMarked((text) => text.includes(`--data-dir=${folderOf('n3')}/`));
  await using squatter = createServer((socket) => socket.destroy());
  await once(squatter.listen(ports.peer, addressOf('n3')), 'listening');
  await trial.json('doctor', [], { codes: [1] });
}

export async function withoutQuorum(trial: Trial): Promise<void> {
  for (const node of ['n2', 'n3']) await trial.cluster.powerOff(node);
  // Wait until n1 notices that its leader is gone.
  await until('the loss of quorum', async () =>
    (await (await fetch(metricsUrl('n1'))).text()).includes('kubectl_etcd_members_may_be_lost{node="n1"} -1'),
  );
  await each(
    [
      () => trial.json('status', [], { codes: [4] }),
      () => trial.json('doctor', [], { codes: [4] }),
      () => trial.json('salvage', [join(root, 'n3/data'), '--dry-run']),
      // The samples' store `away` can't be read, and might have a newer backup.
      () => trial.json('recover', ['--dead', 'n2', '--dead', 'n3', ...consent, '--dry-run'], { codes: [3] }),
    ],
    (run) => run(),
  );
}

async function metrics(trial: Trial): Promise<void> {
  for (const node of nodes) {
    const text = await (await fetch(metricsUrl(node))).text();
    for (const [, name, labels = ''] of text.matchAll(/^(\w+)\{([^}]*)\}/gm)) {
      trial.lines.add(
        `metric ${name}: labels ${[...labels.matchAll(/(\w+)="/g)]
          .map(([, label]) => label)
          .sort()
          .join(', ')}`,
      );
    }
  }
}
