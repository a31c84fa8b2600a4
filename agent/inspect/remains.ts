/**
 * Serves a member's files, however damaged. Salvaging happens in the plugin, so it needs no disk space or memory on the
 * node.
 */
import { createHash } from 'node:crypto';
import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { Failure } from '../../core/failure.ts';
import { openFile } from '../../core/files/source.ts';
import { writeBlocks } from '../../core/protocol/block-writer.ts';
import { failureToRecord } from '../../core/protocol/failure-record.ts';
import { isRemainsName, remainsFileQuery, remainsPath, type RemainsReply } from '../../core/protocol/remains.ts';
import { filesOfMember } from '../etcd/tools/copy-member.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { NodeEtcd } from '../serve/routes.ts';
import type { Routes } from '../serve/server.ts';

const kubeadmFolder = '/etc/kubernetes/tmp';
const pieceBytes = 1024 * 1024;

export function remainsRoutes(etcd: NodeEtcd, host: HostNode): Routes {
  const { node } = host;
  return {
    [remainsPath]: async ({ query }) => {
      const paths = await pathsOf(etcd, host);
      const wanted = query.get(remainsFileQuery);
      if (wanted === null) {
        const files: RemainsReply['files'] = [];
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
      return { headers: {}, bytes: blocksOf(path, node) };
    },
  };
}

async function pathsOf(etcd: NodeEtcd, { root }: HostNode): Promise<Map<string, string>> {
  const { member, wal } = await filesOfMember((await etcd.find()).etcd, root);
  const paths = new Map<string, string>();
  for (const folder of [join(member, 'snap'), wal])
    for (const name of await readdir(folder).catch(() => []))
      if (isRemainsName(name)) paths.set(name, join(folder, name));
  const copies = await readdir(await root.here(kubeadmFolder)).catch(() => []);
  const newest = copies
    .filter((name) => name.startsWith('kubeadm-backup-etcd-'))
    .sort()
    .at(-1);
  if (newest !== undefined)
    paths.set('kubeadm.db', await root.here(join(kubeadmFolder, newest, 'etcd/member/snap/db')));
  return paths;
}

function blocksOf(path: string, node: string): AsyncIterable<Buffer> {
  const hash = createHash('sha256');
  let lengthBytes = 0;
  async function* pieces(): AsyncGenerator<Buffer, void, undefined> {
    await using source = await openFile(path);
    while (lengthBytes < source.sizeBytes) {
      const piece = await source.read(lengthBytes, Math.min(pieceBytes, source.sizeBytes - lengthBytes));
      hash.update(piece);
      lengthBytes += piece.length;
      yield piece;
    }
    await source.assertUnchanged();
  }
  return writeBlocks(pieces(), {
    compression: 'zstd',
    end: () => ({ lengthBytes, sha256: hash.copy().digest('hex') }),
    failure: (thrown) => failureToRecord(thrown, node),
  });
}
