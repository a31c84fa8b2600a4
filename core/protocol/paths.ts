/**
 * The paths that an agent serves. They start with the protocol version, so an agent of another major version returns
 * 404.
 */
export const protocolVersion = 1;

export const agentApiPath = {
  agent: '/v1/agent',
  members: '/v1/members',
  snapshot: '/v1/snapshot',
  /** A snapshot of a stopped member, taken from a temporary etcd that runs on a copy of its data. */
  snapshotOfStopped: '/v1/snapshot-of-stopped',
  logs: '/v1/logs',
  /** Names and revisions of all keys. */
  keys: '/v1/keys',
  /** Selected keys, with or without their values. */
  range: '/v1/range',
  setBack: '/v1/set-back',
  /** The other machines of this node's etcd, even if etcd is down. */
  peers: '/v1/peers',
} as const;

/** Response header of a snapshot: a SnapshotSource as JSON. */
export const snapshotSourceHeader = 'x-snapshot-source';
/** Response header of a key listing: a KeyListingSource as JSON. */
export const keysSourceHeader = 'x-keys-source';
/** Query parameter of both snapshot requests: `zstd`, `when-slow` or `none`. */
export const compressionQueryParam = 'compression';
/**
 * Query parameter of a snapshot request: `true` accepts a damaged database. The end of the stream then reports the
 * damage.
 */
export const allowDamagedQueryParam = 'allow-damaged';

/**
 * Query parameter of the member list request: lets a node without etcd report on the external etcd. Older plugins don't
 * send it, because they would assume that the reported member runs on that node.
 */
export const remoteMemberQueryParam = 'remote';
export const membersFromAnyEndpointPath = `${agentApiPath.members}?${remoteMemberQueryParam}=true`;

/** Query parameter that selects an etcd by address, unit or manifest, instead of the etcd that the API server uses. */
export const etcdAddressQueryParam = 'etcd';

/** Where the agent listens on its node, and where `bridge` finds it. */
export const defaultSocketPath = '/run/kubectl-etcd/agent.sock';

export interface LogsQuery {
  /** Read the log of the last container that exited, instead of the newest one. */
  readonly previous: boolean;
  /** Keep streaming new lines, across container restarts. */
  readonly follow: boolean;
  /** Undefined means all lines. */
  readonly tailLines: number | undefined;
}

/** Selects the keys to read. Names have one character per byte (latin1). */
export interface KeysQuery {
  /** Keys that begin with one of these. */
  readonly prefixes?: readonly string[];
  /** Exactly these keys. */
  readonly keys?: readonly string[];
  /** Read as of this revision; defaults to the latest. */
  readonly revision?: number | undefined;
  readonly values?: boolean;
  /** With `values`: the agent may reduce each object to just its creation time, which is far faster for many keys. */
  readonly timesOnly?: boolean;
}

export function rangePath({ prefixes = [], keys = [], revision, values = false, timesOnly }: KeysQuery): string {
  const query = new URLSearchParams({ values: String(values) });
  for (const prefix of prefixes) query.append('prefix', prefix);
  for (const key of keys) query.append('key', key);
  if (revision !== undefined) query.set('revision', String(revision));
  if (timesOnly === true) query.set('times-only', 'true');
  return `${agentApiPath.range}?${query.toString()}`;
}

/** Parses the query that `rangePath` builds. */
export function readKeysQuery(query: URLSearchParams): KeysQuery {
  const revision = Number(query.get('revision') ?? '0');
  return {
    prefixes: query.getAll('prefix'),
    keys: query.getAll('key'),
    revision: Number.isSafeInteger(revision) && revision > 0 ? revision : undefined,
    values: query.get('values') === 'true',
    ...(query.get('times-only') === 'true' ? { timesOnly: true } : {}),
  };
}

export function logsPath({ previous, follow, tailLines }: LogsQuery, component = 'etcd'): string {
  const query = new URLSearchParams({ previous: String(previous), follow: String(follow) });
  if (tailLines !== undefined) query.set('tail', String(tailLines));
  if (component === 'etcd') return `${agentApiPath.logs}?${query.toString()}`;
  // A path of its own, because an older agent would ignore the name and send etcd's log.
  query.set('component', component);
  return `${componentLogsPath}?${query.toString()}`;
}

/**
 * Parses the query that `logsPath` builds. Invalid values are ignored, so a mistake shows more of the log rather than
 * less.
 */
export function readLogsQuery(query: URLSearchParams): LogsQuery {
  const tail = query.get('tail');
  return {
    previous: query.get('previous') === 'true',
    follow: query.get('follow') === 'true',
    tailLines: tail !== null && /^\d{1,9}$/.test(tail) ? Number(tail) : undefined,
  };
}

/** GET with `component=NAME` and the query of etcd's log: blocks. */
export const componentLogsPath = '/v1/control-plane/logs';
