/**
 * Serves a member's files, however damaged. Salvaging happens in the plugin, so it needs no disk space or memory on the
 * node.
 */
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { Failure } from '../../core/failure.ts';
import {
  isSalvageFileName,
  salvageFileQueryParam,
  salvageFilesPath,
  type SalvageFilesReply,
} from '../../core/protocol/remains.ts';
import { resolveMemberPaths } from '../data-dir/copy-member.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { Routes } from '../serve/server.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { encodeAsBlockStream, readFileInChunks } from './file-blocks.ts';

const kubeadmFolder = '/etc/kubernetes/tmp';

export function salvageFileRoutes(etcd: LocalEtcdAccessor, host: HostNode): Routes {
  const { node } = host;
  return {
    [salvageFilesPath]: async ({ query }) => {
      const paths = await pathsOf(etcd, host);
      const wanted = query.get(salvageFileQueryParam);
      if (wanted === null) {
        const files: SalvageFilesReply['files'] = [];
        for (const [name, path] of paths) {
          const found = await stat(path).catch(() => undefined);
          if (found?.isFile() === true) files.push({ name, sizeBytes: found.size });
        }
        return { json: { files } };
      }
      const path = paths.get(wanted);
      if (path === undefined)
        throw new Failure({
          reason: 'snapshot-changed',
          what: `the member no longer has the file ${wanted}`,
          node,
          next: 'run the command again',
        });
      return { headers: {}, bytes: encodeAsBlockStream(readFileInChunks(path), node) };
    },
  };
}

async function pathsOf(etcd: LocalEtcdAccessor, { root }: HostNode): Promise<Map<string, string>> {
  const { member, wal } = await resolveMemberPaths((await etcd.find()).etcd, root);
  const paths = new Map<string, string>();
  for (const folder of [join(member, 'snap'), wal])
    for (const name of await readdir(folder).catch(() => []))
      if (isSalvageFileName(name)) paths.set(name, join(folder, name));
  const copies = await readdir(await root.here(kubeadmFolder)).catch(() => []);
  const newest = copies
    .filter((name) => name.startsWith('kubeadm-backup-etcd-'))
    .sort()
    .at(-1);
  if (newest !== undefined)
    paths.set('kubeadm.db', await root.here(join(kubeadmFolder, newest, 'etcd/member/snap/db')));
  return paths;
}
