/** Fetches a member's files from the nodes into a private folder. */
import { writeFile } from 'node:fs/promises';
import { Failure, catchFailure } from '../../core/failure.ts';
import type { RandomAccessSource } from '../../core/files/source.ts';
import { salvageFileQueryParam, salvageFilesPath, salvageFilesReply } from '../../core/protocol/remains.ts';
import { openSalvageFiles } from '../../core/salvage/open-remains.ts';
import type { SalvageFiles } from '../../core/salvage/salvage.ts';
import { getNodeByName, openBulkTransferSession, type ClusterConnection } from '../connect/agent/connection.ts';
import { createPartFile } from '../snapshot-files/create-part-file.ts';
import { streamFileFromAgent } from '../snapshot-files/node-input.ts';
import { PrivateTempDirectory } from '../snapshot-files/private-folder.ts';
import { openFallbackDatabase, type SalvageContext } from './find-remains.ts';

/** The files may change while we fetch them: the kubelet keeps restarting etcd, and each start may write to them. */
const mostTries = 3;

/** Fetches one member's files, plus the other members' databases and kubeadm's copy to fill gaps from. */
export async function fetchSalvageFiles(
  {
    connection,
    node,
    others,
  }: { readonly connection: ClusterConnection; readonly node: string; readonly others: readonly string[] },
  parts: SalvageContext,
): Promise<SalvageFiles> {
  const { held, context } = parts;
  const { folder, names } = await fetchUnchanged({ connection, node, isWanted: () => true }, parts);
  const donors: RandomAccessSource[] = [];
  for (const other of others) {
    const fetched = await catchFailure(
      fetchUnchanged({ connection, node: other, isWanted: (file) => file === 'db' }, parts),
    );
    context.signal.throwIfAborted();
    if (fetched instanceof Failure) context.terminal.note(`warning: not using ${other}: ${fetched.message}`);
    else if (fetched.names.length > 0)
      donors.push(
        await openFallbackDatabase({ file: fetched.folder.file('db'), title: `the database of ${other}` }, parts),
      );
  }
  if (names.includes('kubeadm.db'))
    donors.push(
      await openFallbackDatabase({ file: folder.file('kubeadm.db'), title: "kubeadm's copy of the database" }, parts),
    );
  return { ...held.use(await openSalvageFiles({ name: node, snap: folder.path, wal: folder.path })), donors };
}

interface Wanted {
  readonly connection: ClusterConnection;
  readonly node: string;
  readonly isWanted: (name: string) => boolean;
}

async function fetchUnchanged(wanted: Wanted, parts: SalvageContext): ReturnType<typeof fetchFiles> {
  for (let tries = 1; ; tries++)
    try {
      return await fetchFiles(wanted, parts);
    } catch (thrown) {
      if (tries === mostTries || !(thrown instanceof Failure) || thrown.reason !== 'snapshot-changed') throw thrown;
    }
}

async function fetchFiles(
  { connection, node, isWanted }: Wanted,
  { held, progress, context: { signal } }: SalvageContext,
) {
  progress.wait(`fetching the files of ${node}`);
  using session = (await openBulkTransferSession(connection, getNodeByName(connection, node), signal)).session;
  const listed = await session.get(salvageFilesPath, salvageFilesReply, { signal, timeoutMs: 30_000 });
  const files = listed.files.filter(({ name }) => isWanted(name));
  const totalBytes = files.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  await using undo = new AsyncDisposableStack();
  const folder = undo.use(await PrivateTempDirectory.create(totalBytes));
  let doneBytes = 0;
  for (const { name } of files) {
    // Raft's snapshot files are needed only for their names, so create them empty.
    if (name.endsWith('.snap')) {
      await writeFile(folder.file(name), '');
      continue;
    }
    await using part = await createPartFile(folder.file(name), { expectedBytes: 0, replace: false });
    const target = `${salvageFilesPath}?${salvageFileQueryParam}=${name}`;
    for await (const piece of streamFileFromAgent(session, { target, name, signal })) {
      await part.write(piece);
      progress.bytes((doneBytes += piece.length), totalBytes);
    }
    await part.commit({ replace: false });
  }
  held.use(undo.move());
  return { folder, names: files.map(({ name }) => name) };
}
