/** Makes the sample of a store that both the cluster and its clone have written to. */
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { folderOf, nodes } from './cluster.ts';
import { secondPasses } from './make-backups.ts';
import { cluster, plugin } from './make-cluster.ts';
import { killMarked, root } from './processes.ts';

/** Saves three backups: one before the cloning, then the cluster's, and last the clone's. */
export async function forked(): Promise<void> {
  await save();
  copyRecords('state/backup', 'clone');
  await save();
  copyRecords('state/backup', 'original');
  await restartAgentsAs('clone');
  await save();
  await restartAgentsAs('original');
}

async function save(): Promise<void> {
  await plugin(['snapshot', 'save', `node://${root}/forked-store`, '--no-encryption']);
  await secondPasses();
}

function copyRecords(from: string, to: string): void {
  for (const folder of nodes.map(folderOf)) {
    rmSync(join(folder, to), { recursive: true, force: true });
    cpSync(join(folder, from), join(folder, to), { recursive: true });
  }
}

async function restartAgentsAs(copy: string): Promise<void> {
  await killMarked((text) => text.includes('\0serve\0'));
  copyRecords(copy, 'state/backup');
  for (const node of nodes) cluster.startAgent(node);
  await cluster.untilServing(...nodes);
}
