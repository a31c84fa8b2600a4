/** The check that every story of a repair ends with. Only its last part asks our own program. */
import { test } from '@jest/globals';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { Lab } from '../lab/cluster.ts';
import { until } from '../lab/command.ts';
import { apiServerAilment } from '../lab/health.ts';
import { isEtcdMachine } from '../lab/machines.ts';
import type { Node } from '../lab/where.ts';
import { everything } from '../support/local/tier.ts';

export interface Repaired {
  readonly lab: Lab;
  /** Runs our program the way the story's user does, such as `stage.plugin` or a stranger's `rescue`. */
  readonly run: (argv: string[]) => Promise<{ code: number | null; stdout: string; stderr: string }>;
  /** The machines that must be in the cluster. By default, all of `lab.nodes`. */
  readonly machines?: readonly Node[];
  /** Skips the reboot. Only for stories whose result a boot would undo, as the lab gives a node its first address. */
  readonly cannotReboot?: string;
}

/**
 * Expects a whole, quiet cluster: every member votes and has the same data, every API server is ready, and `doctor`
 * exits with 0. Then cuts the power of all machines, and expects the same again.
 */
export async function expectWholeCluster(repaired: Repaired): Promise<void> {
  const { lab, machines = lab.nodes, cannotReboot } = repaired;
  await untilWhole(repaired, machines, 'after the repair');
  if (cannotReboot !== undefined) return;
  const names = machines.map(({ name }) => name);
  await lab.happens('power-cut', ...names);
  await lab.happens('boot', ...names);
  await untilWhole(repaired, machines, 'after a reboot');
}

/** Declares that check as the last case of a file whose repairs share one lab. Without `usual`, only `--all` runs it. */
export function testEndsWhole(repaired: () => Repaired, { usual = false } = {}): void {
  const declare = usual || everything ? test : test.skip;
  declare('ends up healthy, even after a reboot', () => expectWholeCluster(repaired()), 480_000);
}

async function untilWhole({ lab, run }: Repaired, machines: readonly Node[], when: string): Promise<void> {
  const wait = { timeoutMs: 150_000, intervalMs: 1000 };
  await until(`a whole cluster ${when}`, async () => (await findAilment(lab, machines)) ?? true, wait);
  // The agents and the controllers need a moment longer than the API servers.
  await until(
    `doctor to find nothing ${when}`,
    async () => {
      const { code, stdout, stderr } = await run(['doctor']);
      return code === 0 || (code === 3 && (await isOnlySlow(run))) || `exit code ${code}: ${stdout}${stderr}`;
    },
    { timeoutMs: 60_000, intervalMs: 3000 },
  );
}

/** All nodes share the host's disk, so a warning that it stalls can be true, and says nothing about the repair. */
async function isOnlySlow(run: Repaired['run']): Promise<boolean> {
  const { stdout } = await run(['doctor', '-o', 'json']);
  const { findings } = JSON.parse(stdout) as { findings: { rule: string; severity: string }[] };
  const problems = findings.filter(({ severity }) => severity !== 'info');
  return problems.length > 0 && problems.every(({ rule }) => rule === 'slow-disk');
}

async function findAilment(lab: Lab, machines: readonly Node[]): Promise<string | undefined> {
  const controlPlane = machines.filter((machine) => !isEtcdMachine(machine));
  const servers = await Promise.all(controlPlane.map(async (node) => apiServerAilment(await withCurrentAddress(node))));
  const etcdMachines = machines.filter(isEtcdMachine);
  const { externalEtcd, kubespray } = lab.shape;
  const hosts = externalEtcd === undefined || kubespray === true ? machines : etcdMachines;
  return servers.find((ailment) => ailment !== undefined) ?? (await findEtcdAilment(lab, hosts));
}

async function withCurrentAddress(node: Node): Promise<Node> {
  const manifest = await readFile(join(node.root, 'etc/kubernetes/manifests/kube-apiserver.yaml'), 'utf8').catch(
    String,
  );
  return { ...node, address: /--advertise-address=([\w.:]+)/.exec(manifest)?.[1] ?? node.address };
}

async function findEtcdAilment(lab: Lab, hosts: readonly Node[]): Promise<string | undefined> {
  const etcdctl = (...argv: string[]) => lab.etcdctl(hosts[0]?.name ?? '', ['--command-timeout=3s', ...argv]);
  const list = await etcdctl('member', 'list');
  const members = list.stdout.trim().split('\n');
  if (members.length !== hosts.length || !members.every((line) => /, started, .*, false$/.test(line))) {
    return `etcd should have ${hosts.length} voters: ${list.stdout}${list.stderr}`;
  }
  const read = await etcdctl('get', 'any', '-w', 'fields');
  const revision = /"Revision" : (\d+)/.exec(read.stdout)?.[1];
  if (revision === undefined) return `etcd has no quorum: ${read.stderr}`;
  const hashed = await etcdctl('endpoint', 'hashkv', '--cluster', `--rev=${revision}`);
  const hashes = [...hashed.stdout.matchAll(/^\S+, (\d+)/gm)].map(([, hash]) => hash);
  const isEqual = hashed.code === 0 && hashes.length >= hosts.length && new Set(hashes).size === 1;
  return isEqual ? undefined : `the members' data differs at revision ${revision}: ${hashed.stdout}${hashed.stderr}`;
}
