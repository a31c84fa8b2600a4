import { copyFile, mkdir, readdir, readlink, rename, rm, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { parseVersion } from '../../../core/etcd-versions.ts';
import { asFailure, Failure } from '../../../core/failure.ts';
import { isSameFile, isThere, syncPath, syncTree } from '../../host/fs/durable.ts';
import { HostRoot } from '../../host/fs/root.ts';
import { askVersion } from './ask-version.ts';
import { copyLibraries, loaderPrefix } from './shared-libraries.ts';

/** Relative to the state directory; has one directory per version. */
export const toolsFolder = 'tools';
/** Relative to a version's directory; holds the libraries of dynamically linked programs. */
export const librariesFolder = 'lib';

const programs = ['etcd', 'etcdutl', 'etcdctl'] as const;
const usualFolders = ['/usr/local/bin', '/usr/bin', '/bin'];

/**
 * Copies etcd and its tools out of the running container, for use when etcd is down. Also keeps the previous version.
 * Does nothing if etcd runs from the host's file system, where findTool looks anyway, or if etcd's version has changed
 * meanwhile.
 * @param options.pid as the host sees it.
 * @throws {Failure} `tools-not-kept`
 */
export async function keepTools(options: {
  readonly pid: number;
  readonly version: string;
  readonly root: HostRoot;
  readonly stateDirectory: string;
}): Promise<void> {
  const { pid, version, root, stateDirectory } = options;
  const tools = join(stateDirectory, toolsFolder);
  const what = `cannot save the tools of etcd ${version} on the node`;
  // The version is used as a directory name.
  if (parseVersion(version) === undefined || !/^[\w.+-]+$/.test(version))
    throw new Failure({ reason: 'tools-not-kept', what, why: `${JSON.stringify(version)} is not a version` });
  const folder = join(tools, version);
  const part = join(tools, `.${version}.part`);
  try {
    if (await isThere(folder)) return;
    const process = await root.here(`/proc/${pid}`);
    const its = join(process, 'root');
    const etcdFolder = await folderOf(process);
    if (await isSameFile(its, await root.here('/'))) return;
    await rm(part, { recursive: true, force: true });
    await mkdir(part, { recursive: true, mode: 0o755 });
    await copyPrograms({ from: new HostRoot(its), etcdFolder, into: part });
    if (await isOther(part, version)) {
      await rm(part, { recursive: true });
      return;
    }
    await syncTree(part);
    await rename(part, folder);
    await syncPath(tools);
    await deleteOlder(tools, version);
  } catch (thrown) {
    await rm(part, { recursive: true, force: true });
    throw asFailure(thrown, { reason: 'tools-not-kept', what });
  }
}

async function copyPrograms({
  from,
  etcdFolder,
  into,
}: {
  readonly from: HostRoot;
  readonly etcdFolder: string;
  readonly into: string;
}): Promise<void> {
  const folders = [...usualFolders, etcdFolder];
  const found: string[] = [];
  for (const name of programs)
    for (const folder of folders) {
      const path = await from.here(join(folder, name));
      if ((await stat(path).catch(() => undefined))?.isFile() !== true) continue;
      await copyFile(path, join(into, name));
      found.push(path);
      break;
    }
  await copyLibraries({ programs: found, from, into: join(into, librariesFolder) });
}

/**
 * The directory of a process's binary, relative to the process's root. The kernel shows the `root` and `exe` links from
 * our point of view, so `exe` includes the root's path if that root isn't a separate mount.
 */
async function folderOf(process: string): Promise<string> {
  const [root, executable] = await Promise.all([readlink(join(process, 'root')), readlink(join(process, 'exe'))]);
  const within = root !== '/' && executable.startsWith(`${root}/`) ? executable.slice(root.length) : executable;
  return dirname(within);
}

/** Whether the copied etcd reports a different version than the server did. */
async function isOther(folder: string, version: string): Promise<boolean> {
  const argv = [join(folder, 'etcd'), '--version'];
  const prefix = (await loaderPrefix(join(folder, librariesFolder))) ?? [];
  for (const way of [argv, [...prefix, ...argv]]) {
    const answer = await askVersion(way);
    if ('version' in answer) return answer.version !== version;
  }
  return false;
}

async function deleteOlder(tools: string, version: string): Promise<void> {
  const others = (await readdir(tools)).filter((name) => name !== version);
  const times = await Promise.all(others.map(async (name) => (await stat(join(tools, name))).mtimeMs));
  const newestFirst = others
    .map((name, index) => ({ name, keptMs: times[index] ?? 0 }))
    .sort((one, other) => other.keptMs - one.keptMs);
  const [before] = newestFirst.filter(({ name }) => !name.startsWith('.'));
  for (const { name } of newestFirst)
    if (name !== before?.name) await rm(join(tools, name), { recursive: true, force: true });
}
