import { posix } from 'node:path';
import { advise, Failure, catchFailure, refusalFailure } from '../../core/failure.ts';
import type { ConfigurationDraft, MemberHostState } from '../../core/operation/member-host.ts';
import type { Workload } from '../../core/operation/workload.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { certificateLocations, inspectCertificateFile } from '../config-files/read-certificates.ts';
import { findEtcdContainer, parseManifest } from '../config-files/static-manifest.ts';
import { manifestFolder, type StaticPodManifests } from '../runtime/manifest-directory.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { parseEtcdProcessSpec, etcdConfigFromProcessSpec } from '../setups/process.ts';
import { readEtcdManifest } from '../setups/static-pod.ts';
import { findInvalidCertificates } from './check-certificates.ts';
import {
  findEtcdIncludingStopped,
  readManifestsIncludingStopped,
  inspectNodeState,
  type NodeStateDependencies,
} from './inspect-for-operation.ts';
import { isSamePod } from './workloads.ts';

export interface MemberHostDependencies extends NodeStateDependencies {
  readonly parked: () => Promise<readonly Workload[]>;
  /** Set in local mode. */
  readonly processDirectory: string | undefined;
}

/**
 * Inspects the node for a member that is about to run there, as if the draft and any manifests that were moved aside
 * were in place. Lists missing certificates. Changes nothing.
 */
export async function inspectMemberHost(
  parts: MemberHostDependencies,
  draft: ConfigurationDraft | undefined,
): Promise<MemberHostState> {
  const { root, node } = parts;
  const parked = await parts.parked();
  const stopped = [...(await parts.stopped())];
  const all = [...stopped, ...parked.filter((each) => !stopped.some((other) => isSamePod(each, other)))];
  const drafted = draft === undefined ? undefined : await readDraft(draft, parts);
  const withDraft = { ...parts, drafted: drafted?.pod };
  const manifests = await readManifestsIncludingStopped(withDraft, all);
  const found = await catchFailure(drafted?.findEtcd() ?? findEtcdIncludingStopped(manifests, parts));
  const nodeState = await inspectNodeState({
    ...withDraft,
    find: () => (found instanceof Failure ? Promise.reject(found) : Promise.resolve(found)),
    stopped: () => Promise.resolve(all),
  });
  const certificates = found instanceof Failure ? [] : await inspectMemberCertificates(found, manifests, parts);
  const others = (await findApiServer(manifests, { root, node }))?.certificates ?? [];
  const invalid = await findInvalidCertificates(
    others.filter((file) => !certificates.some((each) => each.file === file)),
    { root, node },
  );
  const obstacles = [...nodeState.obstacles.filter(({ reason }) => !reason.startsWith('certificate-')), ...invalid];
  return {
    survey: { ...nodeState, ...(found instanceof Failure ? {} : { obstacles }) },
    parked: [...parked],
    certificates,
  } satisfies MemberHostState;
}

/** Reads the certificates of this node's etcd. Also lists the missing ones, which need to be issued. */
export async function inspectMemberCertificates(
  { etcd, tls }: Pick<DetectedEtcdConfig, 'etcd' | 'tls'>,
  manifests: StaticPodManifests | undefined,
  { root, node }: Pick<NodeStateDependencies, 'root' | 'node'>,
): Promise<MemberHostState['certificates']> {
  const apiServer = (await findApiServer(manifests, { root, node }))?.etcdTls;
  const places = await certificateLocations({ root, etcd, tls, apiServer, missingToo: true });
  return await Promise.all(places.map((place) => inspectCertificateFile(place, { root, node })));
}

/** Reads a draft as if it were in place. @throws {Failure} if it can't run on this node. */
async function readDraft(
  { host, fileName, text }: ConfigurationDraft,
  { root, node, processDirectory }: MemberHostDependencies,
): Promise<{
  readonly findEtcd: () => Promise<DetectedEtcdConfig>;
  readonly pod?: StaticPodManifests['pods'][number];
}> {
  if (host === 'process') {
    if (processDirectory === undefined) throw cannotRunHere(node, 'there is no local mode here');
    const description = parseEtcdProcessSpec(text, fileName);
    return { findEtcd: () => etcdConfigFromProcessSpec(description, { root, folder: processDirectory }) };
  }
  if (processDirectory !== undefined) throw cannotRunHere(node, 'this agent runs in local mode');
  const file = posix.join(await manifestFolder(root), fileName);
  const pod = parseManifest(Buffer.from(text), file);
  const container = pod === undefined ? undefined : findEtcdContainer(pod, node);
  if (pod === undefined || container === undefined) throw cannotRunHere(node, 'it is not an etcd manifest');
  return { findEtcd: () => readEtcdManifest(root, { file, container }, node), pod: { file, pod } };
}

function cannotRunHere(node: string, why: string): Failure {
  return refusalFailure({
    reason: 'host-not-supported',
    what: 'etcd cannot run here the way it does on the other node',
    node,
    why,
    next: advise`see how each node runs etcd: $ kubectl etcd status -o wide`,
  });
}
