/** Errors of etcd 3.4 to 3.7, Go and bbolt, and a part of the hint that each one gets on cp3. */
const rejoin = 'if etcd keeps exiting with this error: kubectl etcd member rejoin cp3';

export const lastWords: [said: string, hint: string][] = [
  ['open /var/lib/etcd/member/snap/db: permission denied', 'chown -R'],
  ['flag provided but not defined: -quota', 'correct that setting'],
  ['walpb: crc mismatch', rejoin],
  ['checkInitialHashKV failed: cp2 found data inconsistency with peers', rejoin],
  [
    "failed to recover v3 backend from snapshot: failed to find database snapshot file (snap: snapshot file doesn't exist)",
    rejoin,
  ],
  ['tocommit(29) is out of range [lastIndex(0)]. Was the raft log corrupted, truncated, or lost?', rejoin],
  ['freepages: failed to get all reachable pages (page 5: multiple references)', rejoin],
  ['page 3 already freed', rejoin],
  ['assertion failed: Page expected to be: 5, but self identifies as 0', rejoin],
  ['invalid database', rejoin],
  ['write /var/lib/etcd/member/wal/0.tmp: no space left on device', 'free up space'],
  ['failed to create WAL: open /var/lib/etcd/member/wal.tmp: read-only file system', 'remount,rw'],
  ['failed to open database: input/output error', 'replace the disk'],
  ['failed to create WAL: disk quota exceeded', 'raise the quota'],
  ['the member has been permanently removed from the cluster', rejoin],
  ['member 8e9e05c52164694d has already been bootstrapped', rejoin],
  ['discovery failed: error validating peerURLs: member count is unequal', rejoin],
  ['listen tcp 10.0.0.11:2380: bind: address already in use', 'ss -ltnp'],
  ['failed to open WAL: fileutil: file already locked', 'ss -ltnp'],
  ['open /etc/kubernetes/pki/etcd/server.crt: no such file or directory', 'certs renew cp3'],
  ['tls: failed to find any PEM data in certificate input', 'certs renew cp3'],
  ['tls: private key does not match public key', 'certs renew cp3'],
  ['killed: out of memory', 'free -m'],
  ["failed to nodeToMember: raftAttributes key doesn't exist", 'its data is intact'],
  ['discovery failed: membership: too many learner members in cluster', 'its data is intact'],
  ['invalid downgrade; server version is lower than determined cluster version', 'its data is intact'],
  ['discovery failed: version "3.7.0" is not supported', 'its data is intact'],
  [
    'discovery failed: detected disallowed custom content in v2store for stage --v2-deprecation=write-only',
    'its data is intact',
  ],
  // Specific to 3.4.
  ['read wal error (unexpected EOF) and cannot be repaired', rejoin],
  ['cannot open database at /var/lib/etcd/member/snap/db (file size too small 0)', rejoin],
  [
    'cluster cannot be downgraded (current version: 3.4.23 is lower than determined cluster version: 3.5).',
    'its data is intact',
  ],
  ['stopped by a signal', 'kubectl etcd logs cp3'],
  ['an unknown message', 'kubectl etcd logs cp3'],
];
