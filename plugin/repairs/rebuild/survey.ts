/** Inspects the machines in --ssh, and tells the workers from the future control plane. Changes nothing. */
import { caIdentitiesInPemBundle } from '../../../core/certificates/cluster-authorities.ts';
import { stagedManifestsFolder } from '../../../core/operation/paths.ts';
import { hostOf } from '../../../core/url.ts';
import { inspectWorker, oldServerAnswersScript } from '../../cluster/inspect-workers.ts';
import type { SshLoginPool } from '../../connect/ssh/agent-behind.ts';
import { completeClusterKeys, findClusterKeys, sharedKeyFiles, type ClusterKeys } from './cluster-keys.ts';
import { machineInspectionCommand, parseMachineInspection, roleOfMachine, type Machine } from './machine.ts';
import type { BackedUpNode } from './old-node.ts';
import type { RebuildBackup } from './read-backup.ts';
import type { RebuildInputs } from './rebuild.ts';

interface Options {
  readonly logins: SshLoginPool;
  readonly backup: RebuildBackup;
  readonly old: BackedUpNode;
  readonly endpoint: string;
}

export async function surveyMachines(
  destinations: readonly string[],
  options: Options,
): Promise<Pick<RebuildInputs, 'machines' | 'workers' | 'keys'>> {
  const { backup, old } = options;
  const all = await Promise.all(destinations.map((each) => inspect(each, options)));
  const workers = all.filter((each) => roleOfMachine(each, backup.cluster, old) === 'worker');
  const machines = all.filter((each) => !workers.includes(each));
  if (backup.derived === undefined) return { machines, workers };
  return { machines, workers, keys: completeClusterKeys(backup.derived.keys ?? (await keysOn(machines, options))) };
}

async function inspect(destination: string, { logins, backup, old, endpoint }: Options): Promise<Machine> {
  const login = await logins.to(destination);
  const { host, root } = login;
  const { nodes, authority = '' } = backup.cluster;
  const nowMs = Date.now();
  const wanted = (backup.derived?.missing ?? []).map(({ path }) => path);
  const { stdout } = await root.run(machineInspectionCommand(hostOf(`https://${endpoint}`), old, wanted));
  const machine = parseMachineInspection(stdout, { destination, host, nodes, oldAddress: old.address, nowMs });
  if (machine.hasKubeletConf !== true || machine.begun !== undefined || machine.operation !== undefined) return machine;
  const { node = machine.name, authorities } = await inspectWorker({ ...login, machine: destination });
  const own = caIdentitiesInPemBundle(authority);
  const isForeign = own.length > 0 && authorities.length > 0 && !authorities.some((each) => own.includes(each));
  const isServed = !isForeign && (await root.run(['/bin/sh', '-c', oldServerAnswersScript])).code === 0;
  return { ...machine, joined: { node, isForeign, isServed } };
}

/** The old keys, if the owner has already copied them to a machine, or they have survived there. */
async function keysOn(
  machines: readonly Machine[],
  { logins, backup, old }: Options,
): Promise<Omit<ClusterKeys, 'generated'> | undefined> {
  const script =
    'cd "$1" || exit; shift; for name; do [ ! -f "$name" ] || echo "$name $(base64 <"$name" | tr -d "\\n")"; done';
  // An interrupted run may have added generated keys, so prefer set-up.sh's copy of what the machine had before.
  const places = [`${stagedManifestsFolder}/earlier-pki`, old.pki].flatMap((folder) =>
    machines.map(({ destination }) => ({ destination, folder })),
  );
  for (const { destination, folder } of places) {
    const { root } = await logins.to(destination);
    const { stdout } = await root.run(['/bin/sh', '-c', script, 'kubectl-etcd', folder, ...sharedKeyFiles]);
    const lines = [...stdout.matchAll(/^(\S+) (\S+)$/gm)];
    const files = new Map(lines.map(([, name, data = '']) => [`${old.pki}/${name}`, Buffer.from(data, 'base64')]));
    const search = findClusterKeys({ source: `${old.pki} on ${destination}`, files }, backup.cluster.authority ?? '');
    if ('found' in search) return search.found;
  }
  return undefined;
}
