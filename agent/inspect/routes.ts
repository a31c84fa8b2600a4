import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { agentApi } from '../../core/api/routes/agent.ts';
import { inspectionApi } from '../../core/api/routes/inspection.ts';
import { salvageApi } from '../../core/api/routes/node-files.ts';
import { readQuery } from '../../core/api/routes/query.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { isSalvageFileName, type SalvageFilesReply } from '../../core/base/protocol/salvage-files.ts';
import { resolveMemberPaths } from '../data-dir/copy-member.ts';
import { hashMember } from '../../core/cluster/etcd/check-member.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { IncomingRequest } from '../../core/api/server/request.ts';
import { route, type Routes } from '../../core/api/server/route.ts';
import { selectEtcdFromQuery, withCachedEtcd, type LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { readClusterIdentifiers } from './cluster-identifiers.ts';
import { findDetachedData } from './detached-data.ts';
import { encodeAsBlockStream, readFileInChunks } from './file-blocks.ts';
import { withHeldEtcd, etcdEvenIfHeld } from './held-etcd.ts';
import { inspectMemberData, dropsWrites } from './inspect-data.ts';
import { inspectNode, inspectSecondaryEtcd, type InspectionDependencies } from './inspect-node.ts';

/**
 * A long timeout, because etcd hashes only about 200 MB per second. The caller decides whether the hash is worth
 * waiting for.
 */
const hashTimeoutMs = 10 * 60_000;

/** Routes for diagnosing this node. */
export function inspectionRoutes(
  dependencies: InspectionDependencies,
  keepsRestarting?: () => Promise<boolean>,
): Routes {
  const { node, root, store, heldPods, fenceEnforcer } = dependencies.operations;
  const createRequestDependencies = () =>
    withHeldEtcd(
      withCachedEtcd({ ...dependencies, operations: { node, store, heldPods, fenceEnforcer, root: root.cached() } }),
    );
  return [
    ...salvageFileRoutes(etcdEvenIfHeld(dependencies), dependencies.operations),

    route(agentApi.clusterIdentifiers, () =>
      readClusterIdentifiers(etcdEvenIfHeld(dependencies), dependencies.operations),
    ),

    route(agentApi.dataRegression, async () => {
      const [isDroppingWrites, detached, isRestarting, runningFormerMembers = []] = await Promise.all([
        dropsWrites(withCachedEtcd(dependencies)).catch(() => undefined),
        findDetachedData(withCachedEtcd(dependencies).etcd, root),
        keepsRestarting?.().catch(() => undefined),
        dependencies.formerMembers?.stillRunning(),
      ]);
      return omitUndefined({
        setBack: dependencies.logTracker.setBack,
        dropsWrites: detached === undefined ? isDroppingWrites : undefined,
        isDetached: detached && true,
        keepsRestarting: isRestarting || undefined,
        formerMembers: runningFormerMembers.length > 0 ? runningFormerMembers : undefined,
      });
    }),

    route(
      inspectionApi.nodeData,
      async ({ query }) => await inspectMemberData(await createRequestDependencies(), query.tryWrite),
    ),

    route(inspectionApi.details, async ({ query }) => {
      if (query.etcd === undefined) return await inspectNode(await createRequestDependencies());
      return await inspectSecondaryEtcd(
        { ...dependencies, etcd: selectEtcdFromQuery(dependencies.etcd, query) },
        query.etcd,
      );
    }),

    route(inspectionApi.hash, async ({ query, signal }) => {
      const { revision } = query;
      if (!Number.isSafeInteger(revision) || revision < 1) {
        throw new Failure({ reason: 'bad-revision', what: `${revision} is not a valid revision`, node });
      }
      const endpoint = { ...(await selectEtcdFromQuery(dependencies.etcd, query).endpoint()), isShared: true };
      return await hashMember(endpoint, { node, revision, timeoutMs: hashTimeoutMs }, signal);
    }),
  ];
}

// The salvage routes below serve a member's files, however damaged they are. Salvaging happens in the plugin, so it
// needs no disk space or memory on the node.

const kubeadmBackupsFolder = '/etc/kubernetes/tmp';

function salvageFileRoutes(etcd: LocalEtcdAccessor, host: HostNode): Routes {
  const { node } = host;
  const listRoute = route(salvageApi.list, async () => {
    const paths = await listSalvageFilePaths(etcd, host);
    const files: SalvageFilesReply['files'] = [];
    for (const [name, path] of paths) {
      const stats = await stat(path).catch(() => undefined);
      if (stats?.isFile() === true) files.push({ name, sizeBytes: stats.size });
    }
    return { files };
  });
  const readRoute = route(salvageApi.read, async ({ query: { file: fileName = '' } }) => {
    const path = (await listSalvageFilePaths(etcd, host)).get(fileName);
    if (path === undefined) {
      throw new Failure({
        reason: 'snapshot-changed',
        what: `the member no longer has the file ${fileName}`,
        node,
        next: 'run the command again',
      });
    }
    return { headers: {}, bytes: encodeAsBlockStream(readFileInChunks(path), node) };
  });
  // The two endpoints have the same method and path, so dispatch on the `file` parameter.
  const handle = (request: IncomingRequest) => {
    const { file } = readQuery(salvageApi.read.query, request.query);
    return (file === undefined ? listRoute : readRoute).handle(request);
  };
  return [{ endpoint: salvageApi.list, handle }];
}

async function listSalvageFilePaths(etcd: LocalEtcdAccessor, { root }: HostNode): Promise<Map<string, string>> {
  const { member: memberDir, wal: walDir } = await resolveMemberPaths((await etcd.find()).etcd, root);
  const paths = new Map<string, string>();
  for (const folder of [join(memberDir, 'snap'), walDir]) {
    for (const name of await readdir(folder).catch(() => [])) {
      if (isSalvageFileName(name)) paths.set(name, join(folder, name));
    }
  }
  const kubeadmCopy = await findKubeadmDatabase(root);
  if (kubeadmCopy !== undefined) paths.set('kubeadm.db', kubeadmCopy);
  return paths;
}

/** The newest copy that an upgrade left. Before 1.37.3, kubeadm put `member` into a folder named like the data directory. */
async function findKubeadmDatabase(root: HostNode['root']): Promise<string | undefined> {
  const namesIn = async (folder: string) => (await root.namesIn(folder).catch(() => undefined)) ?? [];
  const backups = (await namesIn(kubeadmBackupsFolder)).filter((name) => name.startsWith('kubeadm-backup-etcd-'));
  for (const backup of backups.toReversed().map((name) => join(kubeadmBackupsFolder, name))) {
    for (const folder of ['', ...(await namesIn(backup))].map((name) => join(backup, name, 'member/snap'))) {
      if ((await namesIn(folder)).includes('db')) return await root.localPath(join(folder, 'db'));
    }
  }
  return undefined;
}
