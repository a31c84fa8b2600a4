/** One etcd and its agent on loopback, without Kubernetes, for the parts that don't need the lab. */
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { rm, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { fixtures } from '../core/data/snapshot/fixtures/fixtures.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { pluginOf, type Bench, type Plugin } from './bench.ts';
import { writeLargeSnapshot } from './large-database.ts';
import { usedDuring } from './peak-memory.ts';

export const confirmed = ['--yes', '--cluster-name', 'local'];

export type LocalBench = Awaited<ReturnType<typeof openLocalBench>>;

export async function openLocalBench(bench: Bench) {
  const { directory } = bench;
  const etcdDirectory = await directoryOfEtcd();
  const [key, identity] = [join(directory, 'age.key'), await generateIdentity()];
  await writeFile(key, `${identity}\n`, { mode: 0o600 });
  const recipient = await identityToRecipient(identity);
  const cluster: LocalCluster = await startLocalCluster({
    directory: join(directory, 'c'),
    etcdDirectory,
    members: 1,
    tls: true,
    quotaBytes: 16 * 1024 ** 3,
  });
  // Only this checkout's agent can be enrolled by this checkout's code.
  await cluster.killAgent('n1');
  await cluster.restartAgent('n1', {}, join(dirname(bench.program), 'program/kubectl-etcd-agent'));
  const plugin: Plugin = pluginOf(bench, cluster.environment);
  /** Runs a command, and also reports what the agent used meanwhile. */
  const measure = async (argv: readonly string[]) => {
    const { value, ...ofAgent } = await usedDuring([cluster.member('n1').agent.pid ?? 0], () => plugin(argv));
    return { ...value, ...ofAgent };
  };
  /** Replaces etcd's data with a generated database in which every key is live. */
  const restoreGenerated = async (sizeBytes: number) => {
    const file = join(directory, 'generated.db');
    await writeLargeSnapshot(file, sizeBytes, fixtures.etcd35);
    const run = await measure(['restore', file, ...confirmed]);
    await rm(file);
    await plugin(['kept', 'delete', '--all', ...confirmed]);
    return run;
  };
  const parts = { cluster, etcdDirectory, plugin, measure, restoreGenerated, key, recipient };
  return { ...bench, ...parts, [Symbol.asyncDispose]: () => cluster.stop() };
}
