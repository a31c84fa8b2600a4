/** Compares the short commands with etcdctl in etcd's pod. */
import { inTurns, roundsText } from './bench.ts';
import { comparisonTable, each } from './figures.ts';
import type { LabBench } from './lab-bench.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

const pki = '/etc/kubernetes/pki/etcd';
const etcdctl = `exec -n kube-system etcd-cp1 -- etcdctl --cacert=${pki}/ca.crt --cert=${pki}/server.crt --key=${pki}/server.key`;
const key = '/registry/namespaces/kube-system';

/** Our command, and kubectl's arguments for the nearest equivalent. */
const pairs = [
  ['status', `${etcdctl} endpoint status --cluster`],
  [`get ${key} -o raw`, `${etcdctl} get ${key}`],
  ['ls /registry/', `${etcdctl} get /registry/ --prefix --keys-only`],
  ['doctor', `${etcdctl} endpoint status --cluster`],
] as const;

export async function measureEveryday(bench: LabBench): Promise<Table> {
  const { kubectl, plugin, environment: env } = bench;
  const comparisons = [];
  for (const [work, other] of pairs) {
    // Exit code 3 only means that doctor has advice.
    const ours = () => plugin(work.split(' '), [0, 3]);
    const theirs = () => runTimed([kubectl, ...other.split(' ')], { env });
    // Warm the caches.
    await Promise.all([ours(), theirs()]);
    const runs = await inTurns(bench, { ours, theirs });
    comparisons.push({ work: `\`${work}\``, ours: each(runs.ours, 'seconds'), theirs: each(runs.theirs, 'seconds') });
  }
  return comparisonTable(`Everyday commands (lab, ${roundsText(bench)})`, comparisons, [
    "The other way is `kubectl exec` into etcd's pod with `etcdctl endpoint status --cluster` or `etcdctl get`.",
    '`doctor` has no equivalent. It is compared with `endpoint status`, which checks far less.',
  ]);
}
