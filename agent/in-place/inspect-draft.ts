/** Inspects this node as if it ran these manifests, and had working certificates and a working kubelet. */
import { lstat } from 'node:fs/promises';
import { join, posix } from 'node:path';
import * as v from 'valibot';
import type { DraftInspection, RehearsalRequest } from '../../core/base/protocol/in-place.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { nodeStateReply, type NodeStateReply } from '../../core/cluster/operation/messages.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { parseManifest } from '../config-files/static-manifest.ts';
import { inspectMemberData } from '../inspect/inspect-data.ts';
import type { InspectionDependencies } from '../inspect/inspect-node.ts';
import { listEtcdAndControlPlane } from '../inspect/workloads.ts';
import type { NodeOperationService } from '../operation/operations.ts';
import { defaultManifestFolder as folder } from '../runtime/manifest-directory.ts';
import { filterEtcdManifests, readEtcdManifest } from '../setups/static-pod.ts';
import type { InPlaceHost } from './remains.ts';

export type DraftDependencies = InspectionDependencies & { readonly operations: NodeOperationService };

/** @param request.paths files that are to be replaced. The reply says which of them exist. */
export async function inspectDraft(
  { manifests: texts, paths }: Pick<RehearsalRequest, 'manifests'> & { readonly paths: readonly string[] },
  host: InPlaceHost,
  dependencies: DraftDependencies,
): Promise<DraftInspection & { readonly state: NodeStateReply }> {
  const { root, node } = host;
  const pods = Object.entries(texts).flatMap(([component, text]) => {
    const file = `${folder}/${component}.yaml`;
    const pod = parseManifest(Buffer.from(text), file);
    return pod === undefined ? [] : { file, pod };
  });
  const manifests = { folder, pods, unreadable: [] };
  const { survey } = await dependencies.operations.host({
    host: 'static-pod',
    fileName: 'etcd.yaml',
    text: texts.etcd ?? '',
  });
  if (survey.noEtcd !== undefined) throw failureFromRecord(survey.noEtcd, node);
  const [etcdManifest] = filterEtcdManifests(manifests, node);
  if (etcdManifest === undefined || survey.etcd === undefined) throw new Error('the new manifests have no etcd');
  const etcd = { ...dependencies.etcd, find: () => readEtcdManifest(root, etcdManifest, node) };
  // These facts describe the files that are to be replaced.
  const state = v.parse(v.omit(nodeStateReply, ['encryption', 'etcdServers', 'configuration']), survey);
  const existing: string[] = [];
  for (const path of paths) {
    const localPath = join(await root.localPath(posix.dirname(path)), posix.basename(path));
    if ((await lstat(localPath).catch(() => undefined)) !== undefined) existing.push(path);
  }
  return {
    state: {
      ...state,
      workloads: await listEtcdAndControlPlane(survey.etcd, manifests, host),
      obstacles: state.obstacles.filter(({ reason }) => reason.startsWith('disk-')),
      ...omitUndefined({ apiServer: (await findApiServer(manifests, host))?.endpoint }),
    },
    data: await inspectMemberData({ ...dependencies, etcd }, false),
    existing,
  };
}
