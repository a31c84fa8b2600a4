/** Opens a file, data directory or folder of backups on a node. A folder is surveyed there, by the agent. */
import { posix } from 'node:path';
import { backupDiscoveryApi } from '../../../core/api/routes/node-files.ts';
import { formatNodeFileUrl, type FoundBackupsReply } from '../../../core/base/protocol/found-backups.ts';
import { userCommand } from '../../../core/base/text/shell.ts';
import { chooseBackup } from '../../../core/backups/survey/choose.ts';
import { backupName } from '../../../core/backups/survey/describe.ts';
import { splitEntry } from '../../../core/backups/unpack/entry-name.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { getNodeByName } from '../../connect/agent/connection.ts';
import { openNodeSnapshotStream } from '../../snapshot-files/node-input.ts';
import { unpackSnapshotStream } from '../../snapshot-files/unpack.ts';
import { checkFileSignature } from '../../stores/catalog/trust.ts';
import type { NodeLocation } from '../../stores/location.ts';
import type { ConnectedOpenOptions, LocalSnapshot } from '../open-options.ts';
import { acceptChoice, findWantedCluster, openOrChooseInArchive, streamedFile } from './choose-snapshot.ts';
import { refuseDelta } from './from-path.ts';

/** Slightly longer than the ten minutes after which the agent stops searching. */
const surveyTimeoutMs = 660_000;

export async function openOnNode(location: NodeLocation, openOptions: ConnectedOpenOptions): Promise<LocalSnapshot> {
  const { storeContext, rejectedVerdicts, progress } = openOptions;
  const { file: path, entry } = splitEntry(await chooseOnNode(location, openOptions));
  const { writtenAt, notApplied, ...input } = await openNodeSnapshotStream({ ...location, path }, storeContext);
  const { title, manifest, bytes } = input;
  refuseDelta(title, userCommand`${formatNodeFileUrl(location.node, posix.dirname(path))}`);
  const isNamed = path === splitEntry(location.path).file;
  if (notApplied !== undefined) openOptions[isNamed ? 'remark' : 'doubtChoice'](`${title}: ${notApplied}`);
  const verdict = manifest && (await checkFileSignature(title, manifest, { storeContext, rejectedVerdicts }));
  const open = async (chosenEntry?: string) => {
    progress.wait(`fetching ${title}`);
    const plainSnapshot = await unpackSnapshotStream({
      ...openOptions,
      ...input,
      name: posix.basename(path),
      entry: chosenEntry,
    });
    return { ...plainSnapshot, storedAt: writtenAt, verdict };
  };
  return await openOrChooseInArchive(
    streamedFile(title, writtenAt, () => bytes),
    { entry, open },
    openOptions,
  );
}

/** @returns the path of the best backup if `path` is a folder, and otherwise `path` unchanged. */
async function chooseOnNode({ node, path }: NodeLocation, openOptions: ConnectedOpenOptions): Promise<string> {
  const title = formatNodeFileUrl(node, path);
  const reply = await surveyOnNode({ node, path }, openOptions);
  if (reply.backups.length < 2) return reply.backups[0]?.path ?? path;
  const backups = reply.backups.map((backup) => ({ ...backup, path: formatNodeFileUrl(node, backup.path) }));
  const chosenBackup = acceptChoice(
    chooseBackup(backups, await findWantedCluster(openOptions)),
    { title, backups },
    openOptions,
  );
  if (chosenBackup.isOpenToOthers) {
    openOptions.doubtChoice(`a user other than root could have changed ${chosenBackup.path}`);
  }
  return backupName(chosenBackup).slice(formatNodeFileUrl(node, '').length);
}

/** The backups in a folder on a node. Empty for a file or a data directory. */
export async function surveyOnNode(
  { node, path }: Omit<NodeLocation, 'kind'>,
  openOptions: Pick<ConnectedOpenOptions, 'storeContext' | 'flags' | 'progress' | 'signal' | 'doubtChoice'>,
): Promise<FoundBackupsReply> {
  const { storeContext, flags, progress, signal, doubtChoice } = openOptions;
  const title = formatNodeFileUrl(node, path);
  progress.wait(`examining ${title}`);
  const connection = await storeContext.open();
  const clusterUid = flags.differentCluster ?? connection.cluster.uid ?? '';
  const request = {
    ...backupDiscoveryApi.searchFolder.request({ query: { path, clusterUids: [clusterUid] } }),
    timeoutMs: surveyTimeoutMs,
  };
  const reply = await askAgent(connection, getNodeByName(connection, node), request, signal);
  if (reply.stoppedAt !== undefined) {
    doubtChoice(`the search on ${node} gave up at ${reply.stoppedAt}, so there may be more`);
  }
  return reply;
}
