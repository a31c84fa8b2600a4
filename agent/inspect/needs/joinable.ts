/** Checks that kubeadm can make this machine a control-plane node, and that doing so destroys nothing. */
import { emptyMachineStep } from '../../../core/base/errors/system-advice.ts';
import { join, posix } from 'node:path';
import { advise, catchFailure, Failure, nothingTouched, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { RequirementOfKind } from '../../../core/cluster/operation/needs.ts';
import { pathExists } from '../../host/fs/paths.ts';
import type { HostNode } from '../../host/fs/root.ts';
import { listMachineAddresses } from '../../host/own-addresses.ts';
import { chooseSocket } from '../../runtime/socket.ts';
import type { NodePreflightContext } from './node.ts';

/**
 * A folder that exists while an operation's join is under way. Whatever kubeadm's folders then hold is ours, apart from
 * the earlier contents of the kubelet's folder, of which this is a copy.
 */
export function joinMarkerOf({ stateDirectory, operation }: { stateDirectory: string; operation: string }): string {
  return join(stateDirectory, `kubeadm-join-${operation}`);
}

/** Refuses a machine that has data, keys or pods. */
export async function checkMachineIsEmpty(
  { pki, dataDir }: { readonly pki: string; readonly dataDir: string },
  { root, node }: HostNode,
): Promise<Failure[]> {
  const leftovers = [];
  for (const path of [posix.join(dataDir, 'member'), '/etc/kubernetes/kubelet.conf', '/etc/kubernetes/admin.conf']) {
    if (await pathExists(await root.localPath(path))) leftovers.push(path);
  }
  for (const folder of [pki, '/etc/kubernetes/manifests', '/var/lib/kubelet/pods']) {
    // Kubernetes' packages put a hidden file into the folder of manifests.
    if ((await root.namesIn(folder))?.some((name) => !name.startsWith('.')) === true) leftovers.push(folder);
  }
  if (leftovers.length === 0) return [];
  return [
    refusalFailure({
      reason: 'machine-not-ready',
      what: `the machine is not empty, and may belong to a cluster: it has ${leftovers.join(', ')}`,
      node,
      next: advise`${nothingTouched}; ${{ when: 'if it is the right machine', ...emptyMachineStep(node, dataDir) }}`,
    }),
  ];
}

export async function checkJoinable(
  need: RequirementOfKind<'joinable'>,
  context: Pick<NodePreflightContext, 'root' | 'node' | 'run' | 'stateDirectory'>,
): Promise<Failure[]> {
  const { minor, address } = need;
  const { root, node, run } = context;
  const hasBegun = await pathExists(joinMarkerOf({ ...context, ...need }));
  const refusals = hasBegun ? [] : await checkMachineIsEmpty(need, context);
  const refuse = (what: string, next: string) =>
    refusals.push(
      refusalFailure({ reason: 'machine-not-ready', what, node, next: advise`${nothingTouched}; ${next}` }),
    );
  for (const argv of [
    ['kubeadm', 'version', '-o', 'short'],
    ['kubelet', '--version'],
  ] as const) {
    const output = await catchFailure(run(argv));
    const version = output instanceof Failure ? undefined : /v1\.(\d+)\S*/.exec(output);
    if (Number(version?.[1]) === minor) continue;
    refuse(
      version ? `${argv[0]} is ${version[0]}, but the cluster has 1.${minor}` : `${argv[0]} is not installed`,
      `install ${argv[0]} 1.${minor} on the machine`,
    );
  }
  const socket = await chooseSocket(need.socket, root);
  if (socket.length === 0) {
    refuse('no container runtime is running', 'install and start the runtime that the other nodes use');
  } else if (typeof socket !== 'string') {
    refuse(`several container runtimes are running: ${socket.join(', ')}`, 'stop those that the kubelet must not use');
  }
  for (const path of need.kubeletPaths ?? []) {
    if (await pathExists(await root.localPath(path))) continue;
    refuse(`the machine lacks ${path}, which the other nodes' kubelets use`, 'provide it as on the other nodes');
  }
  if (root.isOwn && !listMachineAddresses().some((own) => own.address === address)) {
    refuse(`the machine does not have the address ${address}`, 'choose one with --peer-url https://ADDRESS:2380');
  }
  return refusals;
}
