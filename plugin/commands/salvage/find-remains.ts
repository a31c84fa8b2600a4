/** Opens the files to salvage: on this machine, or fetched from the nodes into a private folder. */
import { createHash } from 'node:crypto';
import { realpath, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { Failure, orFailure, refusal, wrongUsage } from '../../../core/failure.ts';
import { openFile, type RandomAccess } from '../../../core/files/source.ts';
import { readBlocks } from '../../../core/protocol/block-reader.ts';
import { remainsFileQuery, remainsPath, remainsReply } from '../../../core/protocol/remains.ts';
import { openRemains } from '../../../core/salvage/open-remains.ts';
import type { Remains } from '../../../core/salvage/salvage.ts';
import { shell } from '../../../core/shell.ts';
import { nodeNamed, openWideSession, type NodeView, type Reach } from '../../connect/agent/reach.ts';
import type { CommandContext } from '../../connect/context.ts';
import type { Progress } from '../../report/progress.ts';
import { createPartFile } from '../../snapshot-source/create-part-file.ts';
import { isLocked } from '../../snapshot-source/input/live-database.ts';
import { PrivateFolder } from '../../snapshot-source/store/private-folder.ts';

interface Parts {
  /** Owns every file and folder that is opened. */
  readonly held: AsyncDisposableStack;
  readonly progress: Progress;
  readonly context: CommandContext;
}

/** @throws {Failure} `snapshot-not-found`, `not-a-file`, `data-in-use`. */
export async function localRemains(source: string, { held }: Parts): Promise<Remains> {
  const member = await memberFolder(source);
  if (member === undefined) return { name: source, database: held.use(await openFile(source)), log: undefined };
  if (await isLocked(join(member, 'snap/db')).catch(() => false))
    throw refusal({
      reason: 'data-in-use',
      what: `etcd is running on ${source}`,
      next: 'take a snapshot instead: kubectl etcd snapshot save',
    });
  return held.use(await openRemains({ name: source, snap: join(member, 'snap'), wal: join(member, 'wal') }));
}

/** The folder with `snap` and `wal` that a path is in, or leads to. */
export async function memberFolder(source: string): Promise<string | undefined> {
  const isFolder = async (path: string) => (await stat(path).catch(() => undefined))?.isDirectory() === true;
  const real = await realpath(source).catch(() => source);
  if (!(await isFolder(real)))
    return basename(real) === 'db' && basename(dirname(real)) === 'snap' ? join(real, '../..') : undefined;
  const above = ['snap', 'wal'].includes(basename(real)) ? [dirname(real)] : [];
  for (const folder of [join(real, 'member'), real, join(real, 'etcd/member'), ...above])
    if ((await isFolder(join(folder, 'snap'))) || (await isFolder(join(folder, 'wal')))) return folder;
  return undefined;
}

/** One member's files, with kubeadm's copy and the other members' databases as donors. */
export async function remainsOfNode(reach: Reach, name: string | undefined, parts: Parts): Promise<Remains> {
  const { held, context } = parts;
  const [first, second] = reach.nodes;
  if (name === undefined && (first === undefined || second !== undefined))
    throw wrongUsage({
      reason: 'wrong-usage',
      what: `name the node whose member to salvage: ${reach.nodes.map((node) => node.name).join(', ')}`,
      next: `${shell`kubectl etcd salvage --node ${first?.name ?? 'NODE'} --dry-run`} shows what one of them has`,
    });
  const node = nodeNamed(reach, name ?? first?.name ?? '');
  const { folder, names } = await fetchFiles(reach, node, () => true, parts);
  const donors: RandomAccess[] = [];
  const donate = async (file: string, title: string) =>
    donors.push(Object.assign(held.use(await openFile(file)), { name: title }));
  for (const other of reach.nodes.filter((each) => each !== node)) {
    const fetched = await orFailure(fetchFiles(reach, other, (file) => file === 'db', parts));
    context.signal.throwIfAborted();
    if (fetched instanceof Failure) context.terminal.note(`warning: not using ${other.name}: ${fetched.message}`);
    else if (fetched.names.length > 0) await donate(fetched.folder.file('db'), `the database of ${other.name}`);
  }
  if (names.includes('kubeadm.db')) await donate(folder.file('kubeadm.db'), "kubeadm's copy of the database");
  return { ...held.use(await openRemains({ name: node.name, snap: folder.path, wal: folder.path })), donors };
}

async function fetchFiles(reach: Reach, node: NodeView, isWanted: (name: string) => boolean, parts: Parts) {
  const { held, progress } = parts;
  const { signal } = parts.context;
  progress.wait(`fetching the files of ${node.name}`);
  using session = (await openWideSession(reach, node, signal)).session;
  const files = (await session.get(remainsPath, remainsReply, { signal, timeoutMs: 30_000 })).files.filter(({ name }) =>
    isWanted(name),
  );
  const totalBytes = files.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
  const folder = held.use(await PrivateFolder.create(totalBytes));
  let doneBytes = 0;
  for (const { name } of files) {
    // Only the names of raft's snapshots matter.
    if (name.endsWith('.snap')) {
      await writeFile(folder.file(name), '');
      continue;
    }
    const { bytes } = await session.stream(`${remainsPath}?${remainsFileQuery}=${name}`, signal);
    await using part = await createPartFile(folder.file(name), { expectedBytes: 0, replace: false });
    const [blocks, hash] = [readBlocks(bytes, { what: name, node: node.name }), createHash('sha256')];
    let step = await blocks.next();
    for (; step.done !== true; step = await blocks.next()) {
      hash.update(step.value);
      await part.write(step.value);
      progress.bytes((doneBytes += step.value.length), totalBytes);
    }
    if (hash.digest('hex') !== step.value.sha256)
      throw new Failure({
        reason: 'snapshot-changed',
        what: `${name} was altered on its way here`,
        node: node.name,
        next: 'run the command again',
      });
    await part.commit({ replace: false });
  }
  return { folder, names: files.map(({ name }) => name) };
}
