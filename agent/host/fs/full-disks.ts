import { advise, Failure } from '../../../core/failure.ts';
import { whyNoSpace } from '../../../core/files/room.ts';
import type { DataDirectories } from '../../../core/operation/plan.ts';
import { readFilesystemStats } from './disk.ts';
import { pathExists } from './durable.ts';
import type { HostNode, HostFilesystem } from './root.ts';

const mib = 1024 ** 2;
/**
 * Space for the next WAL file, which etcd preallocates at startup. The plan separately checks the space for new data.
 */
const forLogBytes = 64 * mib;
/** For journals, manifests, pod directories and logs, and the runtime's container metadata. */
const forOthersBytes = 16 * mib;
const fewestFiles = 500;
/** Where the kubelet and the runtimes write when they start a pod. */
const ofPods = ['/var/lib/kubelet', '/var/log/pods', '/var/lib/containerd', '/var/lib/containers', '/var/lib/docker'];

/**
 * Finds file systems that are too full to restart the workloads that we stop.
 * @param stateDirectory holds the journal, which every step needs.
 */
export async function findFullDisks(
  { dataDir, walDir }: Pick<DataDirectories, 'dataDir' | 'walDir'>,
  { root, node, stateDirectory }: HostNode & { readonly stateDirectory: string },
): Promise<readonly Failure[]> {
  const wanted = [
    { folder: walDir ?? dataDir, here: await root.here(walDir ?? dataDir), leastBytes: forLogBytes },
    { folder: stateDirectory, here: stateDirectory, leastBytes: forOthersBytes },
    ...(await smallNeeds([dataDir, '/etc/kubernetes', ...ofPods], root)),
  ];
  return (await tooFull(wanted)).map(
    ({ folder, why }) =>
      new Failure({
        reason: 'no-room',
        what: `the file system of ${folder} is full, so etcd might not start again`,
        node,
        why,
        next: advise`on the node: $ df -h ${folder}; $ df -i ${folder}; to find old data to delete: $ kubectl etcd kept list`,
      }),
  );
}

/** Finds file systems that are too full for the kubelet to start a pod. */
export async function findFullPodDisks(root: HostFilesystem): Promise<{ folder: string; why: string }[]> {
  return (await tooFull(await smallNeeds(ofPods, root))).map(({ folder, why }) => ({ folder, why }));
}

interface Wanted {
  readonly folder: string;
  readonly here: string;
  readonly leastBytes: number;
}

function smallNeeds(folders: readonly string[], root: HostFilesystem): Promise<Wanted[]> {
  return Promise.all(
    folders.map(async (folder) => ({ folder, here: await root.here(folder), leastBytes: forOthersBytes })),
  );
}

async function tooFull(wanted: readonly Wanted[]) {
  const found = await Promise.all(
    wanted.map(async (each) => ({
      ...each,
      free: (await pathExists(each.here)) ? await readFilesystemStats(each.here) : undefined,
    })),
  );
  const short = found.flatMap(({ folder, leastBytes, free }) => {
    const why = free && whyNoSpace(free, { bytes: leastBytes, inodes: fewestFiles });
    return why === undefined ? [] : [{ folder, device: free?.device, why }];
  });
  // Report each file system once.
  return short.filter(({ device }, at) => short.findIndex((each) => each.device === device) === at);
}
