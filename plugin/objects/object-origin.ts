/** Decides whether old objects may go to the kubeconfig's cluster: only if they came from it, or the user says so. */
import { agentApi } from '../../core/api/routes/agent.ts';
import {
  advise,
  catchFailure,
  Failure,
  nothingTouched,
  offeredFlags,
  refusalFailure,
} from '../../core/base/errors/failure.ts';
import { defaultClusterName } from '../../core/cluster/access/register.ts';
import { httpStatusOf } from '../../core/data/kubernetes/api-status.ts';
import { getStringAtPath } from '../../core/data/kubernetes/fields.ts';
import { metadataOf } from '../../core/data/kubernetes/object.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { askAnyAgent } from '../connect/agent/ask-agents.ts';
import type { CommandInput } from '../connect/context.ts';
import type { KubernetesClusterClient } from '../connect/kubeconfig/cluster.ts';
import { LiveKeyReader } from '../keys/live-keys.ts';
import { encodeKeyAsByteString, type KeyReader } from '../keys/reader.ts';
import type { SnapshotKeyReader } from '../keys/snapshot-keys.ts';
import { fetchNamingHistory, identifySnapshotCluster } from '../snapshot-source/snapshot-origin.ts';

/** The cluster that old objects were read from. */
export interface ObjectOrigin {
  /** The snapshot's name, or `etcd`. */
  readonly title: string;
  readonly name: string | undefined;
  /** The UID of kube-system. */
  readonly uid: string | undefined;
  /** The objects' namespace. Its UID identifies the cluster for a user who may not read kube-system. */
  readonly namespace?: { readonly name: string; readonly uid: string | undefined } | undefined;
  readonly manifest?: SnapshotManifest | undefined;
}

type OriginInput = CommandInput<{
  readonly etcdPrefix: string;
  readonly namespace?: string | undefined;
  readonly differentCluster?: string | undefined;
}>;

export async function originOfSnapshot(reader: SnapshotKeyReader, { flags }: OriginInput): Promise<ObjectOrigin> {
  const manifest = await reader.manifest();
  const { uid = manifest?.cluster.uid, namespace } = await readUids(reader, flags);
  return { title: reader.title, name: manifest?.cluster.name, uid, namespace, manifest };
}

/** Reads the UID from etcd itself, because an access file may be from before another cluster was restored there. */
export async function originOfRunningEtcd(input: OriginInput): Promise<ObjectOrigin> {
  const { cluster, route } = await input.open();
  using reader = await LiveKeyReader.open({ ...input, flags: {}, revision: undefined });
  const { uid = cluster.uid, namespace } = await readUids(reader, input.flags);
  // With --endpoints, the name isn't the one that was chosen at install.
  return { title: reader.title, name: route === 'endpoints' ? undefined : cluster.name, uid, namespace };
}

async function readUids(reader: KeyReader, { etcdPrefix, namespace = 'default' }: OriginInput['flags']) {
  const uidOf = async (name: string) => {
    const entry = await reader.find([encodeKeyAsByteString(`${etcdPrefix}/namespaces/${name}`)]);
    return entry && getStringAtPath(metadataOf(entry.value), 'uid');
  };
  return { uid: await uidOf('kube-system'), namespace: { name: namespace, uid: await uidOf(namespace) } };
}

/**
 * Refuses to send objects to another cluster than their own, unless `--different-cluster` names their cluster. A
 * restored or rebuilt cluster is the same cluster, but a clone under another name isn't.
 * @throws {Failure} `different-cluster`, `snapshot-cluster-unknown`; the API server's errors.
 */
export async function assertOwnCluster(
  origin: ObjectOrigin,
  api: KubernetesClusterClient,
  input: OriginInput,
): Promise<void> {
  const { differentCluster } = input.flags;
  const sourceName = origin.name ?? origin.uid ?? 'unknown';
  if (differentCluster !== undefined && [sourceName, origin.uid].includes(differentCluster)) return;
  const uid = await readNamespaceUid(api, 'kube-system');
  const mismatch = await findMismatch(origin, uid, api, input);
  if (mismatch === undefined) return;
  const short = (text: string | undefined) => text?.slice(0, 8) ?? 'unknown';
  throw refusalFailure({
    reason: mismatch.isCertain ? 'different-cluster' : 'snapshot-cluster-unknown',
    what: mismatch.isCertain
      ? "these objects are from another cluster than your kubeconfig's"
      : "it is unknown whether these objects are from your kubeconfig's cluster",
    why: [
      `from  ${origin.title}${origin.name === undefined ? '' : ` of ${origin.name}`} (kube-system ${short(origin.uid)})`,
      `to    ${api.server} (kube-system ${short(uid)})`,
      ...(mismatch.why === undefined ? [] : [mismatch.why]),
    ].join('\n'),
    next: advise`${nothingTouched}; choose the objects' own cluster with --context NAME; to write them to this one anyway, add ${offeredFlags(['--different-cluster', sourceName])}`,
  });
}

interface Mismatch {
  readonly isCertain: boolean;
  readonly why?: string;
}

async function findMismatch(
  origin: ObjectOrigin,
  uid: string | undefined,
  api: KubernetesClusterClient,
  input: OriginInput,
): Promise<Mismatch | undefined> {
  if (uid !== undefined && origin.uid !== undefined) {
    return uid === origin.uid ? await findCloneMismatch(origin, api, input) : { isCertain: true };
  }
  const { namespace } = origin;
  const isSame = namespace?.uid !== undefined && namespace.uid === (await readNamespaceUid(api, namespace.name));
  if (isSame) return await findCloneMismatch(origin, api, input);
  const why = uid === undefined ? 'you may not read the namespace kube-system' : `${origin.title} has no kube-system`;
  return { isCertain: false, why };
}

/** A clone has the UIDs of its original, so only the names tell them apart. The agents know their cluster's old names. */
async function findCloneMismatch(
  { title, name: sourceName, manifest }: ObjectOrigin,
  api: KubernetesClusterClient,
  { open, context: { signal } }: OriginInput,
): Promise<Mismatch | undefined> {
  if (sourceName === undefined || sourceName === defaultClusterName) return undefined;
  const discovered = await catchFailure(api.discover());
  // Without agents, the cluster has no name. A user with rights in one namespace can't read it.
  if (discovered instanceof Failure) {
    if (discovered.reason === 'forbidden') return undefined;
    throw discovered;
  }
  const { name = defaultClusterName, uid } = discovered;
  if (name === sourceName || name === defaultClusterName) return undefined;
  const askAgents = async () => {
    const connection = await open();
    const nodes = connection.nodes.map((node) => node.name);
    const [namingHistory, { members }] = await Promise.all([
      fetchNamingHistory(connection, nodes, signal),
      askAnyAgent(connection, agentApi.members.request(), signal),
    ]);
    return { namingHistory, peerUrls: members.flatMap(({ peerUrls }) => peerUrls) };
  };
  const agents = await catchFailure(askAgents());
  const why = `the cluster is called ${name}, so it may be a copy of ${sourceName}`;
  // An access file may have led us to the agents of another cluster than the API server's.
  if (agents instanceof Failure || !agents.namingHistory.names.includes(name)) return { isCertain: false, why };
  if (manifest === undefined) {
    return agents.namingHistory.names.includes(sourceName) ? undefined : { isCertain: true, why };
  }
  const snapshot = { file: title, clusterUid: uid, manifest };
  const { owner } = identifySnapshotCluster({ cluster: { name, uid }, snapshot, ...agents });
  return owner === 'ours' ? undefined : { isCertain: owner === 'another', why };
}

/** Undefined if the namespace doesn't exist, or the user may not read it. */
async function readNamespaceUid(api: KubernetesClusterClient, name: string): Promise<string | undefined> {
  try {
    return getStringAtPath(
      await api.read({ apiVersion: 'v1', kind: 'Namespace', metadata: { name } }),
      'metadata',
      'uid',
    );
  } catch (error) {
    if (httpStatusOf(error) === 403) return undefined;
    throw error;
  }
}
