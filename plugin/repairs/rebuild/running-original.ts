/** Notices that the cluster which is being rebuilt may still be running. */
import { catchFailure, Failure } from '../../../core/failure.ts';
import { accessDirectory, loadAccessFiles } from '../../connect/agent/access-directory.ts';
import { dialAddress } from '../../connect/agent/dial-place.ts';
import type { Machine } from './machine.ts';

/**
 * Names the cluster's nodes whose agents still accept one of the user's access files, leaving out the new machines.
 * Takes up to 2.5 s. An empty result proves nothing: a firewall may block the agents' port.
 */
export async function findOldNodesThatAnswer(
  {
    clusterUid,
    machines,
  }: { readonly clusterUid: string | undefined; readonly machines: readonly Pick<Machine, 'addresses'>[] },
  signal: AbortSignal,
  directory = accessDirectory(),
): Promise<string[]> {
  if (clusterUid === undefined) return [];
  const own = new Set(machines.flatMap(({ addresses }) => addresses));
  const { found } = await loadAccessFiles(directory);
  const dials = found
    .filter(({ access }) => access.cluster.uid === clusterUid)
    .flatMap(({ access }) =>
      access.nodes
        .filter(({ addresses }) => !addresses.some((address) => own.has(address)))
        .map(async (node) => {
          const socket = await catchFailure(dialAddress(node, access, signal));
          if (socket instanceof Failure) return [];
          socket.destroy();
          return [node.name];
        }),
    );
  const names = (await Promise.all(dials)).flat();
  signal.throwIfAborted();
  return [...new Set(names)].sort();
}

export function oldNodesWarning(nodes: readonly string[], separateDirectory: string): string {
  return `the cluster's ${nodes.length === 1 ? `agent on ${nodes.join()} still answers` : `agents on ${nodes.join(', ')} still answer`}. Switch the old machines off first, or add --rehearse. If you continue, your commands keep reaching the old machines; to reach the new ones, pass --access with the file that is saved in ${separateDirectory}`;
}
