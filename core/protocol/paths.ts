/** The requests that an agent answers. Paths begin with the protocol's version: an agent of another major version answers 404. */
export const protocolVersion = 1;

export const path = {
  agent: '/v1/agent',
  members: '/v1/members',
  snapshot: '/v1/snapshot',
  /** The same of a member whose etcd is stopped, through an etcd of its own that runs on a copy of its data. */
  snapshotOfStopped: '/v1/snapshot-of-stopped',
  logs: '/v1/logs',
  /** Names and revisions of all keys. */
  keys: '/v1/keys',
  /** Those that are asked for, with or without their values. */
  range: '/v1/range',
  setBack: '/v1/set-back',
} as const;

/** Header of a snapshot's reply: JSON of SnapshotSource. */
export const snapshotSourceHeader = 'x-snapshot-source';
/** Header of the reply that lists keys: JSON of KeysSource. */
export const keysSourceHeader = 'x-keys-source';
/** Query of both requests for a snapshot: `zstd`, `when-slow` or `none`. */
export const compressionQuery = 'compression';
/** Query of a snapshot: `true` asks for a damaged database too. The end of the stream then reports the damage. */
export const allowDamagedQuery = 'allow-damaged';

/** Query of what is read of etcd: an address, a unit or a manifest, where the node has several and another is meant than the API server's. */
export const etcdQuery = 'etcd';

/** Where the agent listens on its node, and where `bridge` finds it. */
export const defaultSocketPath = '/run/kubectl-etcd/agent.sock';

export interface LogsQuery {
  /** Of the last container that died, instead of the newest one. */
  readonly previous: boolean;
  readonly follow: boolean;
  /** All lines where absent. */
  readonly tailLines: number | undefined;
}

/** Which keys are read. Names are bytes, a character each (latin1). */
export interface KeysQuery {
  /** Keys that begin with one of these. */
  readonly prefixes?: readonly string[];
  /** Exactly these. */
  readonly keys?: readonly string[];
  /** As they were right after this revision; else as they are. */
  readonly revision?: number | undefined;
  readonly values?: boolean;
}

export function rangePath({ prefixes = [], keys = [], revision, values = false }: KeysQuery): string {
  const query = new URLSearchParams({ values: String(values) });
  for (const prefix of prefixes) query.append('prefix', prefix);
  for (const key of keys) query.append('key', key);
  if (revision !== undefined) query.set('revision', String(revision));
  return `${path.range}?${query.toString()}`;
}

/** The agent's side of rangePath. */
export function readKeysQuery(query: URLSearchParams): KeysQuery {
  const revision = Number(query.get('revision') ?? '0');
  return {
    prefixes: query.getAll('prefix'),
    keys: query.getAll('key'),
    revision: Number.isSafeInteger(revision) && revision > 0 ? revision : undefined,
    values: query.get('values') === 'true',
  };
}

export function logsPath({ previous, follow, tailLines }: LogsQuery): string {
  const query = new URLSearchParams({ previous: String(previous), follow: String(follow) });
  if (tailLines !== undefined) query.set('tail', String(tailLines));
  return `${path.logs}?${query.toString()}`;
}

/** The agent's side of logsPath. What makes no sense counts as absent: more is shown rather than less. */
export function readLogsQuery(query: URLSearchParams): LogsQuery {
  const tail = query.get('tail');
  return {
    previous: query.get('previous') === 'true',
    follow: query.get('follow') === 'true',
    tailLines: tail !== null && /^\d{1,9}$/.test(tail) ? Number(tail) : undefined,
  };
}
