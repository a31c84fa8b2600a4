/** The manifest beside a snapshot, FILE.json: its cluster, its content, its checksum. The snapshot is also usable without it. */
import { open, readFile, rename } from 'node:fs/promises';
import * as path from 'node:path';
import * as v from 'valibot';
import { asFailure, Failure, systemCode } from '../failure.ts';
import { syncDirectory } from '../files/sync-directory.ts';
import { snapshotSource, unleased } from '../protocol/messages.ts';
import { fileName } from '../protocol/names.ts';
import { count, sha256 } from '../protocol/values.ts';

export const manifestFormat = 'kubectl-etcd.snapshot/v1';
/** Another one, so that earlier versions do not take it for a whole snapshot. */
export const incrementFormat = 'kubectl-etcd.increment/v1';

/** RFC 3339. */
const utcTime = v.pipe(v.string(), v.isoTimestamp(), v.endsWith('Z'));

const knownFields = v.object({
  format: v.picklist([manifestFormat, incrementFormat]),
  /** Of the whole file, etcd's trailing checksum included, so that `sha256sum` says the same. */
  sha256,
  sizeBytes: count,
  /** The file's own: the last revision in its `key` bucket. */
  revision: count,
  /** The raft entry that the database had applied: its consistent index. */
  raftIndex: count,
  /** The file's own where etcd writes it (3.5 and later), else the member's when the snapshot was taken. */
  raftTerm: count,
  etcdVersion: v.string(),
  cluster: v.object({
    name: v.string(),
    /** UID of the kube-system namespace; absent where there is no Kubernetes. */
    uid: v.optional(v.string()),
    etcdClusterId: snapshotSource.entries.etcdClusterId,
  }),
  members: snapshotSource.entries.members,
  /** When the snapshot began; RFC 3339, UTC. */
  time: utcTime,
  node: v.string(),
  memberId: snapshotSource.entries.memberId,
  pluginVersion: v.string(),
  /** Either the revision that the snapshot is known to hold at least, from a linearizable read right before it, or why there is none. */
  confirmed: v.union([v.object({ revision: count }), v.object({ unconfirmed: v.string() })]),
  /** Why the member was not known to be of the cluster when it was saved: somebody has named it. Absent where it was. */
  outside: v.optional(v.string()),
  /** Other etcds of the node, whose data is not in it: events, most often. */
  without: v.optional(v.array(v.string())),
  /** Distinct keys that exist at the last revision; absent where nobody counted them. */
  keys: v.optional(count),
  /** What of the database was in use: without free pages, which a defragmentation gives back. */
  inUseBytes: v.optional(count),
  /** The data that is meant to last. Absent from increments, imports and older versions. */
  unleased: v.optional(unleased),
  /** Every page and record passed the checks of `snapshot verify` when it was saved. Older versions did not check them. */
  pagesChecked: v.optional(v.boolean()),
  /** It holds far less than the snapshot that was the newest then: which one that is, and what there is less of. */
  holdsLess: v.optional(v.object({ than: v.string(), why: v.string() })),
  /** The file in the store, where that is not the snapshot as it is: core/seal. `sha256` and `sizeBytes` above are always the snapshot's own. */
  stored: v.optional(
    v.object({
      name: fileName,
      sizeBytes: count,
      sha256,
      compress: v.picklist(['zstd', 'gzip', 'none']),
      /** Public keys of age; empty where it is not encrypted. */
      encryptTo: v.array(v.string()),
    }),
  ),
  /** The recovery bundle beside it (core/backup/bundle): always encrypted. */
  bundle: v.optional(v.object({ name: fileName, sizeBytes: count, sha256 })),
  /** The schedule that wanted it, and for which of its ticks (RFC 3339, UTC). */
  schedule: v.optional(
    v.object({
      name: v.string(),
      tick: utcTime,
      /** Requested by somebody who may not delete backups, so retention never lets it push out another. */
      extra: v.optional(v.boolean()),
    }),
  ),
  /** When it was last found whole in the store, and by what: `read-back`, `store-checksum`, `drill`. */
  verified: v.optional(v.object({ at: utcTime, how: v.string() })),
  /** It has only what etcd has written since another backup: core/snapshot/increment/chain.ts finds what else a restore needs. */
  increment: v.optional(
    v.object({
      /** The last revision that it does not have. */
      from: count,
      /** The backup that it continues; absent where it begins anew. */
      after: v.optional(v.object({ name: fileName, sha256, time: v.pipe(v.string(), v.isoTimestamp()) })),
      /** Why it begins anew. */
      anew: v.optional(v.string()),
    }),
  ),
  /** Some bits of the hash of its last record: etcd still has that record unless it was restored since. Too few to guess a value by. */
  lastRecord: v.optional(v.pipe(v.string(), v.regex(/^[0-9a-f]{4}$/))),
  /** By which whoever holds the store cannot change a snapshot unnoticed: core/seal/sign.ts. */
  signature: v.optional(
    v.object({
      /** PEM; under the installation's authority. */
      certificate: v.string(),
      /** When it was signed: RFC 3339, UTC. */
      at: utcTime,
      /** Base64, over everything else in the manifest. */
      value: v.string(),
    }),
  ),
});
export type SnapshotManifest = v.InferOutput<typeof knownFields>;

const consistent = v.pipe(
  knownFields,
  v.check(
    ({ format, increment }) => (format === incrementFormat) === (increment !== undefined),
    'it is half an increment',
  ),
);

/** Unknown fields are kept: a newer version may have written and signed them, and without them the signature would not match. */
export const snapshotManifest = v.pipe(
  v.unknown(),
  v.rawTransform<unknown, SnapshotManifest>(({ dataset, addIssue, NEVER }) => {
    const known = v.safeParse(consistent, dataset.value, { abortEarly: true });
    // Nothing in the schema changes a value: what was checked and what is given out are the same.
    if (known.success) return dataset.value as SnapshotManifest;
    const [issue] = known.issues;
    addIssue({ message: `${v.getDotPath(issue) ?? 'the whole'}: ${issue.message}` });
    return NEVER;
  }),
);

export function manifestPath(snapshotPath: string): string {
  return `${snapshotPath}.json`;
}

/** Reads the manifest beside a snapshot; undefined if there is none. @throws {Failure} `manifest-unreadable`, naming the field. */
export async function readManifest(snapshotPath: string): Promise<SnapshotManifest | undefined> {
  const file = manifestPath(snapshotPath);
  let text: string;
  try {
    text = await readFile(file, 'utf8');
  } catch (thrown) {
    if (systemCode(thrown) === 'ENOENT') return undefined;
    throw asFailure(thrown, { reason: 'manifest-unreadable', what: `cannot read the manifest ${file}` });
  }
  return parseManifest(text, file);
}

/** Decodes a manifest's text; `from` names it in the failure. */
export function parseManifest(text: string, from: string): SnapshotManifest {
  const unreadable = (why: string, cause?: unknown) =>
    new Failure({
      reason: 'manifest-unreadable',
      what: `cannot understand the manifest ${from}`,
      why,
      next: 'move it aside to use the snapshot without it; a newer kubectl etcd may have written it: kubectl etcd version',
      cause,
    });
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (cause) {
    throw unreadable('it is not JSON', cause);
  }
  const result = v.safeParse(snapshotManifest, value, { abortEarly: true });
  if (result.success) return result.output;
  const [issue] = result.issues;
  throw unreadable(issue.message);
}

export function manifestText(manifest: SnapshotManifest): string {
  return `${JSON.stringify(manifest, null, 2)}\n`;
}

/** Writes the manifest beside a snapshot, mode 0600, completely or not at all. @throws {Failure} `manifest-unwritable`. */
export async function writeManifest(snapshotPath: string, manifest: SnapshotManifest): Promise<void> {
  const file = manifestPath(snapshotPath);
  const part = `${file}.part`;
  try {
    {
      await using handle = await open(part, 'w', 0o600);
      await handle.writeFile(manifestText(manifest));
      await handle.sync();
    }
    await rename(part, file);
    await syncDirectory(path.dirname(file));
  } catch (thrown) {
    throw asFailure(thrown, { reason: 'manifest-unwritable', what: `cannot write the manifest ${file}` });
  }
}
