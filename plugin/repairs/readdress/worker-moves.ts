/** Works out which addresses must change on a worker, and the shell script that changes them. Pure. */
import { isIP } from 'node:net';
import type { AddressMappings } from '../../../core/cluster/operation/address-moves.ts';
import { allSteps, type Plan } from '../../../core/cluster/operation/plan.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import type { InspectedWorker } from '../../cluster/inspect-workers.ts';
import { kubeletUnitFiles, restartKubeletScript } from '../../cluster/kubelet-unit.ts';
import { containerBridge, isOnNetwork, preferAddresses } from '../../cluster/machine-networks.ts';

export interface WorkerAddressChanges {
  /** The control plane's moves, if the kubelet still connects to an old address. */
  readonly serverMoves: AddressMappings;
  /** The moves of the kubelet's `--node-ip`. */
  readonly nodeIpMoves: AddressMappings;
  /** Addresses in `--node-ip` that the machine has lost, and whose replacement is unclear. */
  readonly unclearAddresses: readonly string[];
}

/**
 * Maps each address that these plans gave up to its latest replacement. An address that another control-plane node took
 * over is omitted, since it still leads to an API server. This makes it safe to apply the moves twice.
 */
export function mapOldAddressesToNew(plans: readonly Plan[]): AddressMappings {
  let mappings: AddressMappings = [];
  for (const plan of plans.toSorted((a, b) => a.createdAt.localeCompare(b.createdAt))) {
    const moves = allSteps(plan).flatMap(({ does }) => (does.kind === 'move-records' ? does.moves : []));
    const updatedMappings = mappings.map(({ from, to }) => ({
      from,
      to: moves.find((move) => move.from === to)?.to ?? to,
    }));
    mappings = withoutReusedAddresses([...updatedMappings, ...moves]);
  }
  return mappings;
}

function withoutReusedAddresses(moves: AddressMappings): AddressMappings {
  return moves.filter(({ from }) => !moves.some(({ to }) => to === from));
}

/** @param newAddress the worker's new address, if the user has named it. */
export function workerAddressChanges(
  worker: InspectedWorker,
  addressMappings: AddressMappings,
  newAddress?: string,
): WorkerAddressChanges {
  const { serverAddresses, nodeIps, addresses } = worker;
  const lostIps =
    addresses.length === 0 ? [] : nodeIps.filter((ip) => !addresses.some(({ address }) => address === ip));
  const currentServerAddresses = serverAddresses.map(
    (address) => addressMappings.find(({ from }) => from === address)?.to ?? address,
  );
  const nodeIpMoves = lostIps.flatMap((from) => {
    const eligibleAddresses = addresses.filter(
      ({ address }) => isIP(address) === isIP(from) && (newAddress ?? address) === address,
    );
    // The default route is no clue: --node-ip is often set because that route is on another network.
    const [candidate, ...otherCandidates] = preferAddresses(eligibleAddresses, [
      (network) => !containerBridge.test(network.interface),
      // An address without a subnet belongs to a tunnel, a pod's link or a virtual IP.
      ({ prefixLength }) => prefixLength < (isIP(from) === 6 ? 128 : 32),
      (network) => isOnNetwork(from, network),
      (network) => currentServerAddresses.some((server) => isOnNetwork(server, network)),
    ]);
    return candidate === undefined || otherCandidates.length > 0 ? [] : [{ from, to: candidate.address }];
  });
  return {
    serverMoves: addressMappings.some(({ from }) => serverAddresses.includes(from)) ? addressMappings : [],
    nodeIpMoves,
    unclearAddresses: lostIps.filter((ip) => !nodeIpMoves.some(({ from }) => from === ip)),
  };
}

export function describeWorkerAddressChanges(
  { serverAddresses }: InspectedWorker,
  moves: WorkerAddressChanges,
): string[] {
  return [
    ...moves.serverMoves
      .filter(({ from }) => serverAddresses.includes(from))
      .map(({ from, to }) => `its kubelet calls the API server at ${from}, which has moved to ${to}`),
    ...moves.nodeIpMoves.map(({ from, to }) => `its kubelet's --node-ip is ${from}, but the machine has ${to}`),
    ...moves.unclearAddresses.map((from) => `its kubelet's --node-ip is ${from}, which the machine does not have`),
  ];
}

/**
 * Builds the shell script that updates a worker's addresses. The script replaces each file by a rename, keeps the
 * originals, and can be run again after an interruption.
 */
export function workerReaddressScript({ serverMoves, nodeIpMoves }: WorkerAddressChanges): string {
  return `set -eu
mkdir -p -m 700 /etc/kubernetes/.kubectl-etcd
kept=$(mktemp -d /etc/kubernetes/.kubectl-etcd/old-XXXXXX)
edit() {
  moves=$1; shift
  for file in "$@"; do
    [ -f "$file" ] || continue
    file=$(readlink -f "$file")
    if sed -E "$moves" "$file" | cmp -s - "$file"; then continue; fi
    # In coreutils 9.1, cp -p --parents fails unless it runs in /.
    mkdir -p "$kept\${file%/*}"
    cp -p "$file" "$kept$file"
    cp -a "$file" "$file.new"
    sed -E "$moves" "$file" >"$file.new"
    sync "$kept$file" "$file.new"
    mv -f "$file.new" "$file"
  done
}
${quotedCommand`edit ${addressReplacementSedScript(nodeIpMoves)}`} ${kubeletUnitFiles}
${quotedCommand`edit ${addressReplacementSedScript([...serverMoves, ...nodeIpMoves])}`} /etc/hosts
${quotedCommand`edit ${addressReplacementSedScript(serverMoves)}`} /etc/kubernetes/kubelet.conf
systemctl daemon-reload
${restartKubeletScript}
`;
}

/**
 * Builds a `sed -E` script that applies the moves. It works in two passes, using placeholders, so that swapped
 * addresses aren't swapped back.
 */
export function addressReplacementSedScript(moves: AddressMappings): string {
  const placeholderCommands = moves.map(({ from }, index) => {
    const boundary = isIP(from) === 6 ? '[^[:alnum:]:]' : '[^[:alnum:].]';
    return `s/(^|${boundary})${from.replaceAll('.', '\\.')}($|${boundary})/\\1@${index}@\\2/g`;
  });
  return [...placeholderCommands, ...moves.map(({ to }, index) => `s/@${index}@/${to}/g`)].join(';');
}
