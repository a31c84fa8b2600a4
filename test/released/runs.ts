/** Runs the built product on the samples of each released version, and collects the fields that commands print. */
import { readdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../core/base/errors/failure.ts';
import { release } from '../lab/last-release.ts';
import {
  furnish,
  dataGone,
  damageKnown,
  agentState,
  coordination,
  resumeOpenOperation,
  restoreSealed,
  oldValues,
  roles,
} from './check-agents.ts';
import { openChains, restoreChains, searchChains } from './check-chains.ts';
import { checkControlPlane } from './check-control-plane.ts';
import { followDeclaration, recognizeRestoredDeclaration } from './check-declaration.ts';
import { checkFiles } from './check-files.ts';
import { checkAcceptances, checkHistory, checkMachineRecord } from './check-history.ts';
import { decryptOnNode, searchIndex } from './check-index.ts';
import { otherCommands, withHungAgent, withMovedData, withoutQuorum, withTakenPort } from './check-output.ts';
import { runScripts } from './check-scripts.ts';
import { nodes, folderOf, Cluster, copyPrivately, readJson } from './cluster.ts';
import { root } from './processes.ts';
import { checkRememberedFiles } from './remembered-files.ts';
import { samples, Trial, has } from './trial.ts';

export interface Found {
  /** The printed fields, in the form of offered.ts. */
  readonly lines: ReadonlySet<string>;
  /** One line for each incompatibility. */
  readonly breaks: readonly string[];
}

interface Scope {
  /** The commands that need no samples run only once, with the version that users upgrade from. */
  readonly isLastRelease: boolean;
  /** Whether the backups are restored, besides being opened and compared with what etcd had. */
  readonly shouldRestore: boolean;
}

/** @param isQuick whether to restore the backups of only the oldest version, the last release and the newest. */
export async function runAll({ isQuick = false } = {}): Promise<Found> {
  const lines = new Set<string>();
  const breaks: string[] = [];
  // Sort by age, because some versions are named after their commit.
  const madeMs = (version: string) =>
    Date.parse((readJson(join(samples, version, 'files/plain.db.json')) as { time: string }).time);
  const versions = readdirSync(samples).sort((a, b) => madeMs(a) - madeMs(b));
  for (const version of versions) {
    const cluster = await Cluster.open();
    const stop = () => void cluster.close().then(() => process.exit(130));
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.once(signal, stop);
    const isLastRelease = version === release.version;
    const shouldRestore = !isQuick || isLastRelease || version === versions[0] || version === versions.at(-1);
    try {
      await checkVersion(new Trial(cluster, version, lines, breaks), { isLastRelease, shouldRestore });
    } catch (error) {
      breaks.push(`${version}: ${messageOf(error).trim().split('\n', 1).join()}`);
    } finally {
      for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.off(signal, stop);
      await cluster.close();
    }
  }
  return { lines, breaks };
}

async function checkVersion(trial: Trial, scope: Scope): Promise<void> {
  const sample = join(samples, trial.version);
  for (const name of readdirSync(sample)) if (!/^n\d$/.test(name)) copyPrivately(join(sample, name), join(root, name));
  if (has('kept-from-starting.txt')) await dataGone(trial, sample);
  if (has('damage.json')) await damageKnown(trial, sample);
  for (const node of nodes) {
    furnish(node, join(sample, node));
    // This file describes a log that the empty etcd doesn't have, so the agent would report lost data.
    rmSync(join(folderOf(node), 'state/member.json'), { force: true });
    trial.cluster.startEtcd(node, '--unsafe-no-fsync=true');
    trial.cluster.startAgent(node);
  }
  // Operations spend most of their time waiting, so the file checks can run in parallel with them.
  const files = async () => {
    await checkFiles(trial);
    if (has('moments.json')) await openChains(trial);
    if (has('indexed.json')) await searchIndex(trial);
    if (has('accepted')) checkAcceptances(trial);
    await checkMachineRecord(trial);
    if (has('node-disk')) await checkRememberedFiles(trial);
    if (has('control-plane')) await checkControlPlane(trial);
    if (has('declaration')) await followDeclaration(trial);
  };
  const both = await Promise.allSettled([files(), checkCluster(trial, scope)]);
  for (const result of both) if (result.status === 'rejected') throw result.reason;
}

async function checkCluster(trial: Trial, { isLastRelease, shouldRestore }: Scope): Promise<void> {
  await trial.cluster.untilServing(...nodes);
  await agentState(trial);
  if (has('job.json')) await coordination(trial);
  if (has('forked-store')) await checkHistory(trial);
  await resumeOpenOperation(trial);
  if (has('declaration')) await recognizeRestoredDeclaration(trial);
  if (shouldRestore) {
    await restoreSealed(trial);
    if (has('moments.json')) await restoreChains(trial);
    if (has('old-values')) await oldValues(trial);
  }
  if (has('changes.json')) await searchChains(trial);
  if (has('access-backup.json')) await roles(trial);
  if (has('indexed.json')) await decryptOnNode(trial);
  if (!isLastRelease) return;
  await otherCommands(trial);
  await runScripts(trial);
  await withHungAgent(trial);
  await withMovedData(trial);
  await withTakenPort(trial);
  await withoutQuorum(trial);
}
