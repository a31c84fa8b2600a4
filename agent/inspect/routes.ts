import { memberDamagedFailure } from '../../core/database/member-damaged.ts';
import { omitUndefined } from '../../core/defined.ts';
import { Failure } from '../../core/failure.ts';
import { clusterIdentifiersPath } from '../../core/protocol/cluster-marks.ts';
import { nodeDetailsPath, keySpaceHashPath, type KeySpaceHash } from '../../core/protocol/inspection.ts';
import { nodeDataPath, testWriteQueryParam } from '../../core/protocol/node-data.ts';
import { etcdAddressQueryParam, agentApiPath } from '../../core/protocol/paths.ts';
import { checkMemberDatabase } from '../etcd/check-member.ts';
import { MemberClient } from '../etcd/member-client.ts';
import { memberNotRespondingFailure } from '../etcd/silent-member.ts';
import type { Routes } from '../serve/server.ts';
import { selectEtcdFromQuery, withCachedEtcd } from '../setups/local-etcd.ts';
import { readClusterIdentifiers } from './cluster-marks.ts';
import { withHeldEtcd, etcdEvenIfHeld } from './held-etcd.ts';
import { inspectMemberData, dropsWrites } from './inspect-data.ts';
import { inspectNode, inspectSecondaryEtcd, type InspectionDependencies } from './inspect-node.ts';
import { salvageFileRoutes } from './remains.ts';

/** etcd hashes about 200 MB per second. The caller decides whether that is worth the wait. */
const hashWithinMs = 10 * 60_000;

/** Routes for diagnosing this node. */
export function inspectionRoutes(parts: InspectionDependencies, keepsRestarting?: () => Promise<boolean>): Routes {
  const { node, root, store, heldPods, fenceKeeper } = parts.operations;
  const forOneRequest = () =>
    withHeldEtcd(withCachedEtcd({ ...parts, operations: { node, store, heldPods, fenceKeeper, root: root.cached() } }));
  return {
    ...salvageFileRoutes(etcdEvenIfHeld(parts), parts.operations),

    [clusterIdentifiersPath]: async () => ({
      json: await readClusterIdentifiers(etcdEvenIfHeld(parts), parts.operations),
    }),

    [agentApiPath.setBack]: async () => {
      const [drops, restarts] = await Promise.all([
        dropsWrites(withCachedEtcd(parts)).catch(() => undefined),
        keepsRestarting?.().catch(() => undefined),
      ]);
      return {
        json: omitUndefined({
          setBack: parts.memory.setBack,
          dropsWrites: drops,
          keepsRestarting: restarts || undefined,
        }),
      };
    },

    [nodeDataPath]: async ({ query }) => ({
      json: await inspectMemberData(await forOneRequest(), query.has(testWriteQueryParam)),
    }),

    [nodeDetailsPath]: async ({ query }) => {
      const wanted = query.get(etcdAddressQueryParam);
      if (wanted === null) return { json: await inspectNode(await forOneRequest()) };
      return { json: await inspectSecondaryEtcd({ ...parts, etcd: selectEtcdFromQuery(parts.etcd, query) }, wanted) };
    },

    [keySpaceHashPath]: async ({ query, signal }) => {
      const revision = Number(query.get('revision'));
      if (!Number.isSafeInteger(revision) || revision < 1)
        throw new Failure({ reason: 'unknown-request', what: `${revision} is not a valid revision`, node });
      const own = { ...(await selectEtcdFromQuery(parts.etcd, query).endpoint()), isShared: true };
      // Hashing reads every page, and etcd crashes on a bad one, so check first. If etcd doesn't answer, the call below
      // reports it.
      const verdict = await checkMemberDatabase(own, node, signal).catch(() => undefined);
      signal.throwIfAborted();
      if (verdict !== undefined && 'damage' in verdict) throw memberDamagedFailure(node, verdict.damage);
      using client = new MemberClient(own);
      const { hash, compactRevision } = await client.hashKv(revision, hashWithinMs).catch((thrown: unknown) => {
        throw memberNotRespondingFailure(thrown, node);
      });
      const json: KeySpaceHash = { revision, hash, compactRevision };
      return { json };
    },
  };
}
