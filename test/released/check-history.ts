/** Checks that the agents still know which backups are their cluster's. They silently drop a history that they can't read. */
import { basename, join } from 'node:path';
import { nodes, readJson } from './cluster.ts';
import { manifestsIn } from './manifests.ts';
import { root } from './processes.ts';
import { samples, type Trial } from './trial.ts';

/** Call it before any backup or restore, which would add to the history. */
export async function checkHistory(trial: Trial): Promise<void> {
  for (const node of nodes) {
    const saved = readJson(join(samples, trial.version, node, 'state/backup/history.json')) as Record<string, unknown>;
    // An agent doesn't report this field.
    delete saved['lastOperation'];
    trial.same(`history.json of ${node}`, { history: saved }, await trial.cluster.ask(node, '/v1/backup/history'));
  }
  const [, own] = manifestsIn('forked-store').map(({ file }) => basename(file));
  await trial.exits(0, ['snapshot', 'copy', 'latest', '--store', `node://${root}/forked-store`, './latest-of-fork']);
  const copied = manifestsIn('latest-of-fork').map(({ file }) => basename(file));
  trial.same("latest, beside a clone's newer backup", [own], copied);
}
