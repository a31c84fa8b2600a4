import { mkdir, readdir, rm, rmdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { foundEmptyFileName } from '../../core/base/protocol/new-machine.ts';
import { backupRecordFiles } from '../../core/backups/record-files.ts';
import { messageOf } from '../../core/base/errors/failure.ts';
import { apiServerFolder, scratchClustersFolder } from '../api-server/api-server-program.ts';
import { fetchedBackupsFolder } from '../backup/fetch/fetched-backups.ts';
import { backupRecordsFolder, undeployedMarker } from '../backup/records.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { knownGoodConfigFolder } from '../control-plane/known-good-store.ts';
import { lastKnownMemberFile, withMemberRecordLock } from '../data-guard/known-member.ts';
import { toolsFolder } from '../etcd-tools/cache-tools.ts';
import { damageMarkerFileName } from '../host/damage-mark.ts';
import { pathExists } from '../host/fs/paths.ts';
import { createHostCommandRunner } from '../host/host-commands.ts';
import { etcdVersionFileName } from '../operation/tool-cache.ts';
import { closedOperationsFileName, OperationStore } from '../operation/store.ts';
import { etcdInstanceCacheFile } from '../setups/other-etcds.ts';
import { agentAccessStateFolder, keptProgramName, templatesFileName } from './paths.ts';
import { removeProgram } from './program.ts';
import { chooseSupervisor } from './supervisor.ts';
import { markUninstalling } from './uninstall-marker.ts';

interface RemovalOptions {
  /** Keeps the CA, the registry and the backup records, so that the next agent continues the same installation. */
  readonly keepKeys?: boolean;
}

/**
 * Removes the agent's unit, program and keys from its node.
 * @returns the names of what remains, such as old data from operations.
 */
export async function removeInstalledAgent(
  configuration: AgentConfiguration,
  { keepKeys = false }: RemovalOptions = {},
): Promise<readonly string[]> {
  const { stateDirectory, socketPath } = configuration;
  await markUninstalling(socketPath);
  if (configuration.residence !== undefined) await (await chooseSupervisor(configuration)).remove();
  await removeProgram(configuration);
  await removeKeptUpload(configuration.hostRoot);
  await removeFrom(stateDirectory, [templatesFileName, foundEmptyFileName]);
  const recordsFolder = join(stateDirectory, backupRecordsFolder);
  if (keepKeys) {
    await mkdir(recordsFolder, { recursive: true, mode: 0o700 });
    await writeFile(join(recordsFolder, undeployedMarker), '');
  } else {
    await removeFrom(stateDirectory, [agentAccessStateFolder, closedOperationsFileName]);
    await removeBackupRecords(stateDirectory);
  }
  return await removeCachedState(stateDirectory);
}

/**
 * Removes an agent that ran in its pod and has exited. Also removes any service left by a failed installation on the
 * host.
 * @throws if an operation is open.
 */
export async function removeEndedAgent(
  configuration: AgentConfiguration,
  log: (line: string) => void,
  options?: RemovalOptions,
): Promise<void> {
  const openOperation = await new OperationStore(configuration).open();
  if (openOperation !== undefined) throw new Error(`operation ${openOperation.plan.id} is not finished`);
  try {
    await (await chooseSupervisor(configuration)).remove({ stop: true });
  } catch (error) {
    // The service may never have existed. Continue removing the agent's files either way.
    log(`no service was removed: ${messageOf(error)}`);
  }
  await removeInstalledAgent({ ...configuration, residence: undefined }, options);
}

/**
 * Removes the agent's cached knowledge of etcd, its backup records unless it still has its keys, and the state directory
 * if it is then empty. A running agent recreates these files.
 * @returns the remaining entries.
 */
export async function removeCachedState(stateDirectory: string): Promise<readonly string[]> {
  const cacheEntries = [
    toolsFolder,
    etcdVersionFileName,
    lastKnownMemberFile,
    `${lastKnownMemberFile}.part`,
    etcdInstanceCacheFile,
    damageMarkerFileName,
    apiServerFolder,
    scratchClustersFolder,
    knownGoodConfigFolder,
    fetchedBackupsFolder,
  ];
  // Take the lock, because the data guard may be writing its member record right now.
  await withMemberRecordLock(stateDirectory, () => removeFrom(stateDirectory, cacheEntries));
  if (!(await pathExists(join(stateDirectory, agentAccessStateFolder)))) await removeBackupRecords(stateDirectory);
  // Fails harmlessly if operations or people have left files there.
  for (const name of ['operations', backupRecordsFolder]) {
    await rmdir(join(stateDirectory, name)).catch(() => undefined);
  }
  const remainingEntries = (await readdir(stateDirectory).catch(() => [])).filter(
    (name) => !cacheEntries.includes(name),
  );
  // Ignore errors: the directory can't be removed if it is a mount point in the agent's pod, and leaving it is
  // harmless.
  if (remainingEntries.length === 0) await rmdir(stateDirectory).catch(() => undefined);
  return remainingEntries;
}

async function removeBackupRecords(stateDirectory: string): Promise<void> {
  const names = backupRecordFiles.flatMap((name) => [name, `${name}.part`, `.${name}.part`]);
  await removeFrom(join(stateDirectory, backupRecordsFolder), names);
}

/** Removes the archive that a recent temporary agent has left for later commands. */
async function removeKeptUpload(hostRoot: string): Promise<void> {
  if (!(await pathExists(join(hostRoot, 'run', keptProgramName)))) return;
  // This fails if the unit has just expired. Otherwise it soon will, so an error needn't stop the removal.
  await createHostCommandRunner(hostRoot)(['systemctl', 'stop', keptProgramName]).catch(() => undefined);
}

async function removeFrom(directory: string, names: readonly string[]): Promise<void> {
  // Retry, because the agent is still running, and may add a file to a folder that has just been emptied.
  for (const name of names) await rm(join(directory, name), { recursive: true, force: true, maxRetries: 5 });
}
