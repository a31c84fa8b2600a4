import { snapshotFlags, type CommandFlags } from '../../../command-line/flags.ts';

/** The flags of `etcdutl snapshot restore`, with the same defaults, because the member's and the cluster's IDs depend on them. */
export const dataDirFlags = {
  '--data-dir <dir>': 'Directory to write, which must be new or empty; default: NAME.etcd, if --name is given',
  '--wal-dir <dir>': 'Directory for the write-ahead log; default: inside the data directory',
  '--name <name>': { text: 'Name of this member', default: 'default' },
  '--initial-cluster <members>': {
    text: 'All members of the new cluster, as NAME=URL,...',
    default: 'default=http://localhost:2380',
  },
  '--initial-cluster-token <token>': { text: 'The same for all members of the new cluster', default: 'etcd-cluster' },
  '--initial-advertise-peer-urls <urls>': { text: 'Peer URLs of this member', default: 'http://localhost:2380' },
  '--bump-revision <count>':
    'Add this much to the revision, with --mark-compacted; default: a billion for Kubernetes, otherwise 0',
  '--mark-compacted': 'Compact at the new revision, so that clients that watch start again',
  '--skip-hash-check': "Accept a missing or wrong checksum, as for a member's own database file",
  '--initial-memory-map-size <bytes>': { text: 'Ignored: the database is not mapped into memory', hidden: true },
  ...snapshotFlags,
} as const;
export type DataDirFlags = CommandFlags<typeof dataDirFlags>;
