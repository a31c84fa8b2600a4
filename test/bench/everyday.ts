/** Compares the short commands with etcdctl in etcd's pod. */
import { inTurns, rounds } from './bench.ts';
import { comparisonTable, each } from './figures.ts';
import type { LabBench } from './lab-bench.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

const pki = '/etc/kubernetes/pki/etcd';
const etcdctl = `exec -n kube-system etcd-cp1 -- etcdctl --cacert=${pki}/ca.crt --cert=${pki}/server.crt --key=${pki}/server.key`;
const key = '/registry/namespaces/kube-system';

/** Our command, and kubectl's arguments for the same. */
const pairs = [
  ['status', `${etcdctl} endpoint status --cluster`],
  [`get ${key} -o raw`, `${etcdctl} get ${key}`],
  ['ls /registry/', `${etcdctl} get /registry/ --prefix --keys-only`],
  ['doctor', undefined],
] as const;

export async function measureEveryday(bench: LabBench): Promise<Table> {
  const { kubectl, plugin, environment: env } = bench;
  const comparisons = [];
  for (const [work, other] of pairs) {
    // Exit code 3 only means that doctor has advice.
    const ours = () => plugin(work.split(' '), [0, 3]);
    const theirs = async () => (other === undefined ? [] : [await runTimed([kubectl, ...other.split(' ')], { env })]);
    // Warm the caches.
    await Promise.all([ours(), theirs()]);
    const runs = await inTurns(bench, rounds.instant, { ours, theirs });
    comparisons.push({
      work: `\`${work}\``,
      ours: each(runs.ours, 'seconds'),
      theirs: each(runs.theirs.flat(), 'seconds'),
    });
  }
  return comparisonTable(`Everyday commands (lab, ${rounds.instant} rounds)`, comparisons, [
    "The other way is `kubectl exec` into etcd's pod with `etcdctl endpoint status --cluster` or `etcdctl get`.",
  ]);
}
