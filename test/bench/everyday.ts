/** Compares the short commands with etcdctl in etcd's pod, and the etcdctl link with the start of Node.js. */
import { symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { nodeNumber, urlOf } from '../lab/where.ts';
import { inTurns, roundsText } from './bench.ts';
import { comparisonTable, each, type Comparison } from './figures.ts';
import type { LabBench } from './lab-bench.ts';
import { usedDuring } from './peak-memory.ts';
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
  comparisons.push(await compareLinkWithNode(bench));
  return comparisonTable(`Everyday commands (lab, ${roundsText(bench)})`, comparisons, [
    "The other way is `kubectl exec` into etcd's pod with `etcdctl endpoint status --cluster` or `etcdctl get`.",
    '`doctor` has no equivalent. It is compared with `endpoint status`, which checks far less.',
    'The link talks to etcd with mutual TLS. It is compared with `node -e 0`, which only starts Node.js.',
  ]);
}

/** The kernel counts CPU time in steps of 10 ms, so each round takes the mean of several runs. */
const runsPerRound = 10;

async function compareLinkWithNode(bench: LabBench): Promise<Comparison> {
  const { directory, lab, program } = bench;
  const link = join(directory, 'etcdctl');
  await symlink(program, link);
  const flags = [`--endpoints=${urlOf(nodeNumber(1), 2379)}`];
  for (const [flag, name] of Object.entries({ cacert: 'ca.crt', cert: 'server.crt', key: 'server.key' })) {
    const file = join(directory, name);
    await writeFile(file, (await lab.on('cp1', ['cat', `${pki}/${name}`])).stdout, { mode: 0o600 });
    flags.push(`--${flag}=${file}`);
  }
  const env = { ...bench.environment, HOME: directory, XDG_CACHE_HOME: join(directory, 'cache') };
  const cpuSecondsOf = (argv: readonly string[]) => async () => {
    const { toolSeconds } = await usedDuring([process.pid], async () => {
      for (let run = 0; run < runsPerRound; run += 1) await runTimed(argv, { env });
    });
    return toolSeconds / runsPerRound;
  };
  const get = [link, ...flags, 'get', key];
  // Warm the caches.
  await runTimed(get, { env });
  const runs = await inTurns(bench, { ours: cpuSecondsOf(get), theirs: cpuSecondsOf([process.execPath, '-e', '0']) });
  return { work: '`get` of one key through the etcdctl link (CPU time)', ...runs };
}
