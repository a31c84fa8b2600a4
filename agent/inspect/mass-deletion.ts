/** Searches etcd's history for a request that deleted all objects of a kind that a cluster can't do without. */
import { KeyValueParser } from '../../core/database/key-value.ts';
import { omitUndefined } from '../../core/encoding/defined.ts';
import type { MemberClient } from '../../core/etcd/member-client.ts';
import { rangeForKeyOrPrefix } from '../../core/etcd/next-range.ts';
import { findClusterOrigin, kubeSystemKey } from '../../core/keyspace/cluster-uid.ts';
import type { MassDeletion } from '../../core/protocol/node-data.ts';

const prefix = '/registry/';
const requestTimeoutMs = 1_500;
/** How often to step back to an older key, before assuming that a kind was never emptied. */
const maxStepsBack = 20;

/**
 * The vital kinds, by their folders in etcd. We search only kube-system's share of a namespaced kind, which keeps each
 * request cheap in a large cluster, and ignores the cleanup of any other namespace.
 */
const vitalKinds: readonly { readonly folder: string; readonly searched?: string }[] = [
  ...[
    'namespaces',
    'minions',
    'clusterroles',
    'clusterrolebindings',
    'persistentvolumes',
    'apiextensions.k8s.io/customresourcedefinitions',
  ].map((folder) => ({ folder })),
  ...['secrets', 'configmaps', 'serviceaccounts', 'services/specs', 'deployments', 'daemonsets'].map((folder) => ({
    folder,
    searched: `${folder}/kube-system`,
  })),
];

type HistoryReader = Pick<MemberClient, 'keys' | 'hasRevision' | 'status'>;

/**
 * Kubernetes deletes one object per revision, so its own deletions are never reported, however many there are.
 * @returns the earliest deletion whose objects are still missing, if the state before it hasn't been compacted yet.
 * @throws {GrpcError} also if etcd compacts its history during the search.
 */
export async function findMassDeletion(client: HistoryReader): Promise<MassDeletion | undefined> {
  const newest = (await client.status(requestTimeoutMs)).header.revision;
  const oldest = await firstRevisionWhere((revision) => client.hasRevision(revision, requestTimeoutMs), 0, newest);
  const countAt = async (folder: string, revision: number) => (await readFirstKey(client, folder, revision)).count;
  const results = await Promise.all(
    vitalKinds.map(async ({ folder, searched = folder }) => {
      const revision = await findEmptyingRevision(client, `${searched}/`, { oldest, newest });
      if (revision === undefined || (await countAt(`${folder}/`, revision)) > 0) return [];
      const countBefore = await countAt(`${folder}/`, revision - 1);
      return countBefore > 1 && (await countAt(`${folder}/`, newest)) < countBefore ? { folder, revision } : [];
    }),
  );
  const deletions = results.flat();
  if (deletions.length === 0) return undefined;
  const revision = Math.min(...deletions.map((deletion) => deletion.revision));
  const namespaceQuery = { ...rangeForKeyOrPrefix(kubeSystemKey, false), limit: 1, values: true };
  const [keysBefore, keysNow, { kvs }] = await Promise.all([
    countAt('', revision - 1),
    countAt('', newest),
    client.keys({ ...namespaceQuery, revision: revision - 1 }, requestTimeoutMs),
  ]);
  return {
    revision,
    folders: deletions.map(({ folder }) => folder),
    keysBefore,
    keysNow,
    ...omitUndefined({ uid: kvs[0] && findClusterOrigin(kvs[0])?.uid }),
  };
}

/** The revision that deleted the last keys in a folder, even if others have been created there since. */
async function findEmptyingRevision(
  client: HistoryReader,
  folder: string,
  { oldest, newest }: { readonly oldest: number; readonly newest: number },
): Promise<number | undefined> {
  const isEmptyAt = async (revision: number) => (await readFirstKey(client, folder, revision)).count === 0;
  // The folder can't have been empty since its first key was created, so skip to the revision before that.
  let emptyAt = newest;
  for (let step = 0; ; step++) {
    if (emptyAt <= oldest || step === maxStepsBack) return undefined;
    const { createRevision } = await readFirstKey(client, folder, emptyAt);
    if (createRevision === undefined) break;
    emptyAt = createRevision - 1;
  }
  // The oldest revision alone isn't enough, because the history of a young cluster starts out empty.
  const distances = [0];
  for (let distance = 1; distance < emptyAt - oldest; distance *= 4) distances.push(distance);
  const samples = [...distances.slice(1).map((back) => emptyAt - back), ...distances.map((ahead) => oldest + ahead)];
  for (const sample of new Set(samples.sort((a, b) => b - a))) {
    if (!(await isEmptyAt(sample))) return await firstRevisionWhere(isEmptyAt, sample, emptyAt);
  }
  return undefined;
}

async function readFirstKey(client: HistoryReader, folder: string, revision: number) {
  const query = { ...rangeForKeyOrPrefix(prefix + folder, true), revision, limit: 1, values: false };
  const { count, kvs } = await client.keys(query, requestTimeoutMs);
  const [bytes] = kvs;
  if (bytes === undefined) return { count, createRevision: undefined };
  const record = new KeyValueParser();
  record.parse(bytes, 0, bytes.length);
  return { count, createRevision: record.createRevision };
}

/** Bisects between a revision at which `holds` is false and a later one at which it is true. */
async function firstRevisionWhere(
  holds: (revision: number) => Promise<boolean>,
  falseAt: number,
  trueAt: number,
): Promise<number> {
  let [low, high] = [falseAt, trueAt];
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2);
    if (await holds(middle)) high = middle;
    else low = middle;
  }
  return high;
}
