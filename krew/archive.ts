import { createHash } from 'node:crypto';
import { createReadStream } from 'node:fs';
import { chmod, copyFile, mkdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { create } from 'tar';
import { programFiles } from '../core/files/program-files.ts';
import type { Platform } from './platforms.ts';

/** What an archive holds, by path, and where each comes from. */
export type ArchiveContent = Readonly<Record<string, string>>;

/**
 * What the plugin needs where there is neither a checkout nor a Node, and what `install` brings to the nodes; krew/etcd.yaml names the same. The command lies alone, and
 * everything else in a folder: a PATH with the unpacked archive has no other file of ours.
 */
export async function pluginContent(from: {
  readonly root: string;
  readonly dist: string;
  readonly os: Platform['os'];
  /** For the machine that the plugin runs on. */
  readonly node: string;
  /** For nodes of other kinds, by the names that they have in the archive. */
  readonly nodesOfOthers: Readonly<Record<string, string>>;
}): Promise<ArchiveContent> {
  const program = join(from.dist, 'program');
  const isWindows = from.os === 'windows';
  const launcher = isWindows ? join(from.root, 'packaging/launcher.cmd') : join(from.dist, 'kubectl-etcd');
  const below = { ...from.nodesOfOthers, [isWindows ? 'node.exe' : 'node']: from.node };
  return {
    ...(isWindows
      ? { 'kubectl-etcd.cmd': launcher, 'kubectl_complete-etcd.cmd': launcher }
      : { 'kubectl-etcd': launcher, 'kubectl_complete-etcd': launcher }),
    LICENSE: join(from.root, 'LICENSE'),
    ...Object.fromEntries((await programFiles(program)).map((name) => [`program/${name}`, join(program, name)])),
    ...Object.fromEntries(Object.entries(below).map(([name, path]) => [`program/${name}`, path])),
  };
}

const executable = /(?:^|\/)(?:kubectl-etcd|kubectl_complete-etcd|kubectl-etcd-agent|node)$/;

/**
 * Writes a gzipped tar and returns its sha256 in hexadecimal. The same content gives the same bytes wherever and whenever it is made: names
 * in order, no owners, no times, modes set here and not by the umask of whoever built it.
 */
export async function writeArchive(options: {
  readonly file: string;
  readonly content: ArchiveContent;
  /** An empty directory to gather the content in. */
  readonly scratch: string;
}): Promise<string> {
  const names = Object.keys(options.content).sort();
  for (const name of names) {
    const copy = join(options.scratch, name);
    await mkdir(dirname(copy), { recursive: true });
    await copyFile(options.content[name] ?? '', copy);
    await chmod(copy, executable.test(name) ? 0o755 : 0o644);
  }
  await create({ file: options.file, cwd: options.scratch, gzip: true, portable: true, mtime: new Date(0) }, names);
  const hash = createHash('sha256');
  await pipeline(createReadStream(options.file), hash);
  return hash.digest('hex');
}
