/** The requests about stores, schedules, backups and drills. Names of stores are in the body, not in the path: paths end up in logs. */
export const storePath = {
  /** GET: the definitions, without what is secret. PUT: a new one, or a new version of it. */
  stores: '/v1/stores',
  /** GET: the definitions as they are. For whoever holds an access file, which is root anyway; kept in that file. */
  definitions: '/v1/stores/definitions',
  /** POST */
  remove: '/v1/stores/remove',
  /** POST: writes, lists, reads and deletes something small, from this node. */
  test: '/v1/stores/test',
  /** POST: what snapshots there are, a line of JSON each (`catalogLine`). */
  list: '/v1/stores/list',
  /** POST: one file, or a part of it, in blocks. */
  read: '/v1/stores/read',
  /** PUT: keeps a file as a store's `write` does. A line of JSON (`writeRequest`), and behind it the file in blocks. */
  write: '/v1/stores/write',
  /** POST: reads all of a file, and says its sum: whoever sent it need not have it sent back. */
  digest: '/v1/stores/digest',
  /** POST: lines of JSON (`backupEvent`). */
  verify: '/v1/stores/verify',
  /** POST: reads a backup again, and notes in the store if it is damaged. */
  recheck: '/v1/stores/recheck',
  /** POST */
  delete: '/v1/stores/delete',
  /** POST */
  prune: '/v1/stores/prune',
} as const;

export const backupPath = {
  /** GET: what this node has done, does, and will do; asked of all by `/v1/all/`. */
  state: '/v1/backup',
  /** GET: the schedules. PUT: a new one, or a new version of it. */
  schedules: '/v1/schedules',
  /** POST */
  removeSchedule: '/v1/schedules/remove',
  /** POST: one backup, now, from this node; lines of JSON (`backupEvent`). Whoever hangs up stops it, and nothing of it stays. */
  take: '/v1/backup/take',
  /** POST: the same, as a schedule says it. */
  run: '/v1/backup/run',
  /** POST: a drill with what the store holds; lines of JSON (`drillEvent`). */
  drill: '/v1/backup/drill',
  /** PUT: a drill with a snapshot that comes, plain, in blocks; its manifest in `drillManifestHeader`. */
  drillUpload: '/v1/backup/drill',
} as const;

/** Base64 of the manifest's JSON. */
export const drillManifestHeader = 'x-drill-manifest';
/** Query of GET /v1/backup: how many of the last runs are wanted; none is quick and small, for whoever asks every time. */
export const runsQuery = 'runs';
/** Query of GET /v1/backup: check the stores first, and wait up to so many ms for that. Earlier versions ignore it. */
export const checkQuery = 'check';
