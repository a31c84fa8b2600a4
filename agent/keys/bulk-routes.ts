import { unreadableObjectsPath } from '../../core/protocol/inspection.ts';
import { maxRangesPerDelete, rangeDeletion, deleteRangesPath } from '../../core/protocol/key-changes.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { Routes } from '../serve/server.ts';
import { selectEtcdFromQuery, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { deleteRanges } from './delete-ranges.ts';
import { findUnreadableObjects } from './unreadable-objects.ts';

/** Routes that check or delete many keys at once. */
export function bulkKeyRoutes({ etcd, node, root }: HostNode & { readonly etcd: LocalEtcdAccessor }): Routes {
  return {
    [unreadableObjectsPath]: async ({ signal }) => ({
      json: await findUnreadableObjects(await etcd.endpoint(), { root, node }, signal),
    }),

    [`POST ${deleteRangesPath}`]: async (asked) => {
      const own = await selectEtcdFromQuery(etcd, asked.query).endpoint();
      return {
        json: {
          deleted: await deleteRanges(own, node, await asked.json(rangeDeletion)),
          mostRanges: maxRangesPerDelete,
        },
      };
    },
  };
}
