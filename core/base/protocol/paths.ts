/** The protocol's constants and query types, without schemas. The endpoints are in core/api/routes. */

/** Response header of a snapshot: a SnapshotSource as JSON. */
export const snapshotSourceHeader = 'x-snapshot-source';
/** Response header of a key listing: a KeyListingSource as JSON. */
export const keysSourceHeader = 'x-keys-source';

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
