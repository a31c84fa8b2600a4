/** Checks that the agents still know which backups are their cluster's. They silently drop a history that they can't read. */
import { existsSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import * as v from 'valibot';
import { MachineRecord } from '../../agent/backup/machine-record.ts';
import { backupHistory, emptyHistory } from '../../core/data/snapshot/lineage.ts';
import { parseManifest } from '../../core/data/snapshot/manifest.ts';
import { copyPrivately, nodes, readJson } from './cluster.ts';
import { differenceOf } from './compare.ts';
import { manifestsIn } from './manifests.ts';
import { root } from './processes.ts';
import { samples, type Trial } from './trial.ts';

/** Call it before any backup or restore, which would add to the history. */
export async function checkHistory(trial: Trial): Promise<void> {
  const savedBy = (node: string) => {
    const saved = readJson(join(samples, trial.version, node, 'state/backup/history.json')) as Record<string, unknown>;
    // An agent doesn't report this field.
    delete saved['lastOperation'];
    return { history: saved as { heads: unknown[] } };
  };
  // Agents share their histories, so one that had missed the last backup may have caught up by now.
  for (const node of nodes) {
    const reported = await trial.cluster.ask(node, '/v1/backup/history');
    const own = savedBy(node);
    const fuller = nodes.map(savedBy).filter(({ history }) => history.heads.length > own.history.heads.length);
    const caughtUp = fuller.find((saved) => differenceOf(saved, reported, false) === undefined);
    trial.same(`history.json of ${node}`, caughtUp ?? own, reported);
  }
  const [, own] = manifestsIn('forked-store').map(({ file }) => basename(file));
  await trial.exits(0, ['snapshot', 'copy', 'latest', '--store', `node://${root}/forked-store`, './latest-of-fork']);
  const copied = manifestsIn('latest-of-fork').map(({ file }) => basename(file));
  trial.same("latest, beside a clone's newer backup", [own], copied);
}

/** An agent replaces a record of its machine that it can't read, and a clone would then delete the original's backups. */
export async function checkMachineRecord(trial: Trial): Promise<void> {
  const records = join(samples, trial.version, 'n1/state/backup');
  if (!existsSync(join(records, 'machine.json'))) return;
  copyPrivately(records, join(root, 'clone/backup'));
  const record = new MachineRecord({
    node: 'n1',
    stateDirectory: join(root, 'clone'),
    history: { current: emptyHistory, merge: () => Promise.reject(new Error('nobody has answered')) },
    isEnrolled: () => true,
    readMachine: () => Promise.resolve({ addresses: [], etcdAddresses: ['127.83.0.9:12379'] }),
  });
  const differences = ['its etcd has moved from 127.83.0.1:12379, 127.83.0.1:12380 to 127.83.0.9:12379'];
  trial.same('machine.json on a clone', { differences }, (await record.check()) ?? null);
}

/** If an answer to `--accept` were lost, the verdict would turn red again, and adopted backups would never expire. */
export function checkAcceptances(trial: Trial): void {
  const history = readJson(join(root, 'accepted/history.json'));
  trial.same('a history with answers', history, v.parse(backupHistory, history));
  const manifest = readFileSync(join(root, 'accepted/manifest.json'), 'utf8');
  trial.same('a manifest with answers', JSON.parse(manifest), parseManifest(manifest, 'manifest.json'));
}
