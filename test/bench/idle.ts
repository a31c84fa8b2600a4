/** Measures the memory and CPU that the agent and its pod use on an idle node. */
import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { processesIn } from '../lab/cgroups.ts';
import type { Node } from '../lab/where.ts';
import { megabytes } from './figures.ts';
import type { LabBench } from './lab-bench.ts';
import { agentOf, argvOf } from './lab-parts.ts';
import { memoryOf, usedDuring } from './peak-memory.ts';
import type { Table } from './results.ts';

export async function measureIdle({ lab, isSmall, signal }: LabBench): Promise<Table> {
  const lastingSeconds = isSmall ? 10 : 120;
  // Let the agents finish starting. A minute after the installation, each copies the API server's program once.
  await sleep(isSmall ? 10_000 : 70_000, undefined, { signal });
  const rows = await Promise.all(
    lab.nodes.map(async (node) => {
      const [agent, pod] = [await agentOf(node), await podOf(node)];
      const used = await usedDuring([agent, ...pod.slice(0, 1)], () =>
        sleep(lastingSeconds * 1000, undefined, { signal }),
      );
      const inPod = await podOf(node);
      const [ofAgent, ofPod] = [await memoryOf([agent], 'VmRSS'), await memoryOf(inPod, 'VmRSS')];
      const own = await memoryOf([agent, ...inPod], 'RssAnon');
      const share = (100 * (used.agentSeconds + used.toolSeconds)) / lastingSeconds;
      return [node.name, ...[ofAgent, ofPod, ofAgent + ofPod, own].map(megabytes), `${share.toFixed(2)} %`];
    }),
  );
  return {
    title: `An idle node (lab, one round of ${lastingSeconds} s)`,
    columns: ['node', 'agent', 'pod', 'together', 'of that, anonymous', 'of one core'],
    rows,
    notes: [
      "Memory is the resident size at the end, without the pod's pause process. What isn't anonymous is program code, which the kernel may reclaim.",
      'With `install --image`, or with a cloud identity, the pod runs a second Node.js instead of a shell.',
    ],
  };
}

/** The keeper's PID, followed by those of its children. */
async function podOf(node: Node): Promise<number[]> {
  for (const pid of await processesIn(node.cgroup)) {
    const argv = await argvOf(pid);
    if (!argv.includes('kubectl-etcd-keeper') && !argv.includes('keep')) continue;
    const children = await readFile(`/proc/${pid}/task/${pid}/children`, 'utf8');
    return [pid, ...children.split(' ').filter(Boolean).map(Number)];
  }
  throw new Error(`the agent's pod does not run on ${node.name}`);
}
