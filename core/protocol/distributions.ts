/** What plugin and agent say about installers that manage their etcd themselves: nothing of theirs is edited, a snapshot is put where they look for one. */
import * as v from 'valibot';
import { installer } from './messages.ts';
import { nodeName } from './names.ts';
import { count, sha256 } from './values.ts';

/** GET: a HandoverSite; PUT with `fileQuery`: a snapshot, in blocks. */
export const handoverPath = '/v1/handover';

/** GET /v1/handover: what the installer of this node has there, as far as its own restore depends on it. */
export const handoverSite = v.object({
  node: nodeName,
  installer,
  /** The installer's own folder: `/var/lib/rancher/rke2`. */
  dataDir: v.string(),
  /** Where its restore takes a snapshot from; absent where that is no place on a node (kOps: object storage). */
  folder: v.optional(v.string()),
  /** On the file system of `folder`. */
  freeBytes: v.optional(count),
  /** k3s and RKE2: the server that this one joins when it starts, and the file that says so. */
  joins: v.optional(v.object({ url: v.string(), file: v.string() })),
  /** k3s and RKE2: under this name their bootstrap data stands in etcd; it tells one server token from another, and not what it is. */
  tokenHash: v.optional(v.string()),
  /** kOps: where etcd-manager keeps its backups. */
  backupStore: v.optional(v.string()),
  /** Complete backups of the installer's own, the newest first. */
  backups: v.array(v.object({ path: v.string(), writtenAt: v.string() })),
});
export type HandoverSite = v.InferOutput<typeof handoverSite>;

/** The answer to a snapshot that has arrived, was verified, and lies where it belongs. */
export const deliveredReply = v.object({ path: v.string() });

export interface HandedFile {
  /** A plain name, ending in `.db`. */
  readonly name: string;
  readonly sizeBytes: number;
  readonly sha256: string;
}

export function fileQuery({ name, sizeBytes, sha256 }: HandedFile): string {
  return new URLSearchParams({ name, size: String(sizeBytes), sha256 }).toString();
}

const handedFile = v.pipe(
  v.object({
    // It becomes a path, and a word of a shell command.
    name: v.pipe(v.string(), v.regex(/^[A-Za-z0-9][A-Za-z0-9._-]{0,180}\.db$/)),
    size: v.pipe(v.string(), v.regex(/^\d{1,15}$/), v.transform(Number)),
    sha256,
  }),
  v.transform(({ name, size, sha256 }): HandedFile => ({ name, sizeBytes: size, sha256 })),
);

/** @throws {v.ValiError} where it was not made by `fileQuery`. */
export function readFileQuery(query: URLSearchParams): HandedFile {
  return v.parse(handedFile, Object.fromEntries(query));
}
