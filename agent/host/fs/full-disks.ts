import { Failure } from '../../../core/failure.ts';
import { whyNoRoom } from '../../../core/files/room.ts';
import type { DataPlaces } from '../../../core/operation/places.ts';
import { shell } from '../../../core/shell.ts';
import { diskOf } from './disk.ts';
import { isThere } from './durable.ts';
import type { HostNode } from './root.ts';

const mib = 1024 ** 2;
/** etcd preallocates the next file of its write-ahead log as it starts. What new data takes is the plan's to know. */
const forLogBytes = 64 * mib;
/** For journals, manifests, the folders and logs of a pod, and what a runtime writes down of a container. */
const forOthersBytes = 16 * mib;
const fewestFiles = 500;
/** What the kubelet and the runtimes write when they start a pod. */
const ofPods = ['/var/lib/kubelet', '/var/log/pods', '/var/lib/containerd', '/var/lib/containers', '/var/lib/docker'];

/** File systems with too little space for starting again what is stopped here. @param stateDirectory holds the journal: without it no step begins. */
export async function findFullDisks(
  { dataDir, walDir }: Pick<DataPlaces, 'dataDir' | 'walDir'>,
  { root, node, stateDirectory }: HostNode & { readonly stateDirectory: string },
): Promise<readonly Failure[]> {
  const wanted = [
    { folder: walDir ?? dataDir, here: await root.here(walDir ?? dataDir), leastBytes: forLogBytes },
    { folder: stateDirectory, here: stateDirectory, leastBytes: forOthersBytes },
    ...(await Promise.all(
      [dataDir, '/etc/kubernetes', ...ofPods].map(async (folder) => ({
        folder,
        here: await root.here(folder),
        leastBytes: forOthersBytes,
      })),
    )),
  ];
  const found = await Promise.all(
    wanted.map(async (each) => ({ ...each, free: (await isThere(each.here)) ? await diskOf(each.here) : undefined })),
  );
  const short = found.flatMap(({ folder, leastBytes, free }) => {
    const why = free && whyNoRoom(free, { bytes: leastBytes, inodes: fewestFiles });
    return why === undefined ? [] : [{ folder, device: free?.device, why }];
  });
  // One that holds them all is said once.
  const first = short.filter(({ device }, at) => short.findIndex((each) => each.device === device) === at);
  return first.map(
    ({ folder, why }) =>
      new Failure({
        reason: 'no-room',
        what: `the file system of ${folder} is full: what is stopped here might not start again`,
        node,
        why,
        next: `on the node: ${shell`df -h ${folder}`}; ${shell`df -i ${folder}`}; kubectl etcd kept list shows old data`,
      }),
  );
}
