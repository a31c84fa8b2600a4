/**
 * Command lines in the forms of etcd's manual (recovery, maintenance, interacting with etcd, checking the cluster's
 * status) and of Kubernetes' "Operating etcd clusters". `$ENDPOINT` is one of three members, and `$ENDPOINTS` all of
 * them. A line without `--endpoints` gets the ETCDCTL_* variables.
 */
export interface Line {
  readonly line: string;
  /** Runs with the real tools before each run of the line. */
  readonly before?: string;
  /** Set if a NOSPACE alarm is raised before each run. */
  readonly hasAlarm?: true;
  /** Reduces the standard output to what must be the same. Without this, the output isn't compared. */
  readonly output?: (stdout: string) => unknown;
  /** Runs with the real tools after each run of the line, and must print this. */
  readonly effect?: readonly [line: string, stdout: RegExp];
  /** Set if we ask for the cluster's name. `--yes --cluster-name` is added to our line. */
  readonly confirms?: true;
  /** Set if the line must fail. */
  readonly fails?: true;
}

const exact = (stdout: string) => stdout;
const withoutEmptyLines = (stdout: string) => stdout.replaceAll('\n\n', '\n');
/** etcdctl lists health in the order of the answers, and the times set a table's width. */
const withoutTimes = (stdout: string) =>
  stdout
    .replaceAll(/[\d.]+[µm]?s\b/g, 'TIME')
    .replaceAll(/([ -])\1+/g, '$1')
    .replaceAll(/"error":"[^"]+"/g, '"error":"WHY"')
    .split(/\n|^\[\{|\},\{|\}\]$/m)
    .sort();

const tls = '--cacert=$PKI/ca.crt --cert=$PKI/healthcheck-client.crt --key=$PKI/healthcheck-client.key';
const spacedTls = tls.replaceAll('=', ' ');
const restoredKeys = (directory: string) =>
  [
    `ls ${directory}/member/snap ${directory}/member/wal; etcdutl snapshot status ${directory}/member/snap/db | cut -d, -f1-3`,
    /\.snap\n[^]*\.wal\n\w+, \d+, \d+\n/,
  ] as const;
const savedFile = (file: string) =>
  [
    `etcdutl snapshot restore ${file} --data-dir check && etcdutl snapshot status ${file} | cut -d, -f2,3`,
    /^ \d+, \d+\n$/,
  ] as const;
const noFiles = ['ls', /^$/] as const;

const revision = `rev=$(etcdctl endpoint status --write-out="json" | grep -Eo '"revision":[0-9]*' | grep -Eo '[0-9].*')`;
const writeHistory = 'etcdctl put history 1; etcdctl put history 2';
const compacted = [
  `${revision}; etcdctl get history --rev=$((rev - 1)) 2>&1 | tail -1; etcdctl get history --rev=$rev`,
  /has been compacted\nhistory\n2\n$/,
] as const;
/** Leaves 18 MB of free pages in each member's database, because we skip a member that has less than 16 MiB to free. */
const fragment = `for i in $(seq 12); do head -c 1500000 /dev/zero | etcdctl put large; done; etcdctl del large; etcdctl put foo bar; ${revision}; etcdctl compaction --physical $rev; etcdctl put foo bar`;
const smallMembers = (count: number) =>
  [
    `etcdctl endpoint status --cluster -w json | grep -Eo '"dbSize":[0-9]{1,6},' | wc -l`,
    new RegExp(`^${count}\n$`),
  ] as const;

const addLearner =
  'until etcdctl member list | grep -q unstarted; do etcdctl member add m4 --learner --peer-urls=$CLOSED || sleep 1; done';

/** The keys that every line can rely on. */
export const fillKeys = 'etcdctl put foo old; etcdctl put foo bar; for i in 1 2 3; do etcdctl put foo$i bar$i; done';

export const lines: readonly Line[] = [
  {
    line: `ETCDCTL_API=3 etcdctl --endpoints=$ENDPOINT ${tls} snapshot save backup.db`,
    effect: savedFile('backup.db'),
  },
  {
    line: `etcdctl snapshot save snapshot.db --endpoints \${ENDPOINT#https://} ${spacedTls}`,
    effect: savedFile('snapshot.db'),
  },
  { line: 'etcdctl --command-timeout=30s snapshot save snapshot.db', effect: savedFile('snapshot.db') },
  {
    line: 'etcdctl --endpoints=$ENDPOINT --cacert=$PKI/ca.crt --command-timeout=1s snapshot save backup.db',
    fails: true,
    effect: noFiles,
  },
  { line: 'etcdutl --write-out=table snapshot status $SNAPSHOT', output: exact },
  { line: 'etcdutl snapshot status $SNAPSHOT -w json', output: exact },
  { line: 'etcdutl snapshot status $SNAPSHOT -w simple', output: exact },
  { line: 'etcdutl snapshot status missing.db', fails: true, output: exact },
  { line: 'etcdutl --data-dir restored snapshot restore $SNAPSHOT', effect: restoredKeys('restored') },
  {
    line: 'etcdutl snapshot restore $SNAPSHOT --name m1 --data-dir m1.etcd --initial-cluster m1=http://host1:2380,m2=http://host2:2380,m3=http://host3:2380 --initial-cluster-token etcd-cluster-1 --initial-advertise-peer-urls http://host1:2380',
    effect: restoredKeys('m1.etcd'),
  },
  {
    line: 'etcdutl snapshot restore $SNAPSHOT --bump-revision 1000000000 --mark-compacted --data-dir output-dir',
    effect: restoredKeys('output-dir'),
  },
  {
    line: 'etcdutl snapshot restore $SNAPSHOT --data-dir used',
    before: 'mkdir -p used/member',
    fails: true,
    effect: ['find used', /^used\nused.member\n$/],
  },

  { line: `etcdctl --endpoints $ENDPOINT ${spacedTls} member list -w simple`, output: exact },
  { line: `etcdctl --write-out=table --endpoints=$ENDPOINTS ${tls} member list`, output: exact },
  { line: 'etcdctl member list -w json', output: exact },
  { line: `etcdctl --endpoints=$ENDPOINTS ${tls} endpoint health`, output: withoutTimes },
  { line: 'etcdctl endpoint health --cluster -w table', output: withoutTimes },
  {
    line: `etcdctl --endpoints=$ENDPOINT,$CLOSED ${tls} --command-timeout=1s endpoint health -w json`,
    fails: true,
    output: withoutTimes,
  },
  {
    line: `etcdctl --endpoints=$CLOSED ${tls} --command-timeout=1s endpoint health -w json`,
    fails: true,
    output: withoutTimes,
  },
  { line: `etcdctl --endpoints=\${ENDPOINT#https://} ${tls} endpoint status`, output: exact },
  { line: `etcdctl --write-out=table --endpoints=$ENDPOINTS ${tls} endpoint status`, output: exact },
  { line: 'etcdctl -w json endpoint --cluster status', output: exact },
  {
    line: `etcdctl --endpoints=$CLOSED,$ENDPOINT ${tls} --command-timeout=1s endpoint status`,
    fails: true,
    output: exact,
  },

  { line: 'etcdctl get foo --print-value-only', output: exact },
  { line: 'etcdctl get missing --print-value-only', output: exact },
  { line: 'etcdctl get --prefix --rev=2 foo --print-value-only', output: exact },
  { line: 'etcdctl get --prefix --limit=2 foo --keys-only', output: withoutEmptyLines },
  { line: 'etcdctl get "" --prefix --keys-only', output: withoutEmptyLines },
  { line: 'etcdctl get foo --rev=1000000', fails: true, output: exact },
  {
    line: '"$ETCDCTL" watch stock --prefix > seen & until grep -m1 -o stock1 seen; do kill -0 $! || exit; $TOOLS/etcdctl put stock1 10 > put; sleep 0.3; done; kill $!',
    output: exact,
  },
  {
    line: 'etcdctl put greeting "Hello World!"',
    before: 'etcdctl del greeting',
    confirms: true,
    effect: ['etcdctl get greeting', /^greeting\nHello World!\n$/],
  },
  {
    line: 'etcdctl del zoo',
    before: 'etcdctl put zoo 0; etcdctl put zoo1 1',
    confirms: true,
    effect: ['etcdctl get zoo --prefix', /^zoo1\n1\n$/],
  },
  {
    line: 'etcdctl del --prefix zoo',
    before: 'etcdctl put zoo 0; etcdctl put zoo1 1; etcdctl put zop 2',
    confirms: true,
    effect: ['etcdctl get zo --prefix', /^zop\n2\n$/],
  },

  { line: `${revision}; etcdctl compact $rev`, before: writeHistory, confirms: true, effect: compacted },
  { line: `${revision}; etcdctl compaction --physical $rev`, before: writeHistory, confirms: true, effect: compacted },
  { line: 'etcdctl defrag', before: fragment, confirms: true, effect: smallMembers(1) },
  { line: 'etcdctl defrag --cluster', before: fragment, confirms: true, effect: smallMembers(3) },
  { line: 'etcdctl alarm list' },
  { line: 'etcdctl alarm disarm', hasAlarm: true, effect: ['etcdctl alarm list; etcdctl put foo bar', /^OK\n$/] },
  {
    line: 'etcdctl endpoint health -w table',
    hasAlarm: true,
    fails: true,
    output: withoutTimes,
    effect: ['etcdctl alarm disarm | grep -o NOSPACE', /^NOSPACE\n$/],
  },

  { line: 'etcdctl member list --write-out=json', before: addLearner, output: exact },
  { line: 'etcdctl endpoint status --cluster -w table', before: addLearner, output: exact },
];

/** For a member whose two peers have stopped. */
export const linesWithoutQuorum: readonly Line[] = [
  { line: 'etcdctl --command-timeout=1s endpoint health -w json', fails: true, output: withoutTimes },
  { line: 'etcdctl endpoint status', output: (stdout) => stdout.split(', ').slice(0, 3) },
];
