/** Compares the short commands with etcdctl in etcd's pod. */
import { omitUndefined } from '../../core/encoding/defined.ts';
import { inTurns, rounds, roundsText } from './bench.ts';
import { comparisonTable, each, median, seconds } from './figures.ts';
import type { LabBench } from './lab-bench.ts';
import { agentOf } from './lab-parts.ts';
import { usedDuring } from './peak-memory.ts';
import type { Table } from './results.ts';
import { runTimed } from './run-timed.ts';

const pki = '/etc/kubernetes/pki/etcd';
const etcdctl = `exec -n kube-system etcd-cp1 -- etcdctl --cacert=${pki}/ca.crt --cert=${pki}/server.crt --key=${pki}/server.key`;
const key = '/registry/namespaces/kube-system';

/** Our command, kubectl's arguments for the same, and the aim. */
const pairs = [
  ['status', `${etcdctl} endpoint status --cluster`, 2.5],
  [`get ${key} -o raw`, `${etcdctl} get ${key}`],
  ['ls /registry/', `${etcdctl} get /registry/ --prefix --keys-only`],
  ['doctor', `${etcdctl} endpoint status --cluster`, 5],
] as const;

export async function measureEveryday(bench: LabBench): Promise<Table> {
  const { kubectl, plugin, environment: env } = bench;
  const comparisons = [];
  for (const [work, other, aim] of pairs) {
    // Exit code 3 only means that doctor has advice.
    const ours = () => plugin(work.split(' '), [0, 3]);
    const theirs = () => runTimed([kubectl, ...other.split(' ')], { env });
    // Warm the caches.
    await Promise.all([ours(), theirs()]);
    const runs = await inTurns(bench, rounds.instant, { ours, theirs });
    comparisons.push({
      work: `\`${work}\``,
      ours: each(runs.ours, 'seconds'),
      theirs: each(runs.theirs, 'seconds'),
      ...omitUndefined({ aim }),
    });
  }
  return comparisonTable(`Everyday commands (lab, ${roundsText(bench, rounds.instant)})`, comparisons, [
    "The other way is `kubectl exec` into etcd's pod with `etcdctl endpoint status --cluster` or `etcdctl get`.",
    await profileStatus(bench),
  ]);
}

/** Splits the time of `status` into starting the plugin and the rest, and its CPU time by program. */
async function profileStatus(bench: LabBench): Promise<string> {
  const { kubectl, plugin, lab } = bench;
  const agents = await Promise.all(lab.nodes.map(agentOf));
  const { value, agentSeconds } = await usedDuring(agents, () =>
    inTurns(bench, rounds.instant, {
      kubectl: () => runTimed([kubectl, 'options']),
      node: () => runTimed([process.execPath, '-e', '']),
      start: () => plugin(['status', '--help']),
      status: () => plugin(['status'], [0, 3]),
    }),
  );
  const took = (work: keyof typeof value) => seconds(median(each(value[work], 'seconds')));
  return (
    `Of ${took('status')} for \`status\`, ${took('start')} pass before the command begins, as with \`--help\`: kubectl alone starts in ${took('kubectl')}, ` +
    `and Node.js in ${took('node')}. CPU time: kubectl and the plugin ${seconds(median(each(value.status, 'processorSeconds')))}, ` +
    `the three agents ${seconds(agentSeconds / value.status.length)}.`
  );
}
