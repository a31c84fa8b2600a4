/** Compares long lists of objects in YAML with the same lists in JSON. */
import { inTurns, roundsText, type Bench } from './bench.ts';
import { comparisonTable, each, highest, type Comparison } from './figures.ts';
import { writeAll } from './fill.ts';
import { largeCluster } from './kubernetes-history.ts';
import { openLocalBench } from './local-bench.ts';
import type { Table } from './results.ts';

const podsPerTenant = 20;
const lists = ['get /registry/pods/ --prefix', 'snapshot get pods.db pods -A'];

export async function measureLists(bench: Bench): Promise<Table> {
  const tenants = bench.isSmall ? 10 : 125;
  const pods = tenants * podsPerTenant;
  await using local = await openLocalBench(bench);
  await writeAll({ url: local.cluster.member('n1').clientUrl, credentials: {} }, largeCluster(tenants));
  await local.plugin(['snapshot', 'save', 'pods.db']);
  const comparisons: Comparison[] = [];
  const peakBytes: number[] = [];
  for (const command of lists) {
    const list = async (format: string) => {
      const { stdout, ...used } = await local.plugin([...command.split(' '), '-o', format]);
      if (stdout.match(/kind"?: "?Pod\b/g)?.length !== pods) throw new Error(`${command} has left pods out`);
      peakBytes.push(used.peakBytes);
      return used;
    };
    // Warm the caches, including the snapshot's index.
    await list('json');
    const { yaml, json } = await inTurns(bench, { yaml: () => list('yaml'), json: () => list('json') });
    const [ours, theirs] = [each(yaml, 'processorSeconds'), each(json, 'processorSeconds')];
    comparisons.push({ work: `\`${command} -o yaml\`, against \`-o json\``, ours, theirs });
  }
  return comparisonTable(`List ${pods.toLocaleString('en')} pods (CPU time, ${roundsText(bench)})`, comparisons, [
    `The plugin's memory: ${highest(peakBytes)}.`,
  ]);
}
