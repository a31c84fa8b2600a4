/** What is left of each node's configuration, and where the node is now. */
import { isInSubnet } from '../../../core/base/network/subnet.ts';
import { inPlaceApi } from '../../../core/api/routes/in-place.ts';
import { newMachineApi } from '../../../core/api/routes/new-machine.ts';
import { findFlags } from '../../../core/base/files/settings.ts';
import { decodeFiles, type FileContents, type RemainsReply } from '../../../core/base/protocol/in-place.ts';
import type { RuntimeReport } from '../../../core/base/protocol/new-machine.ts';
import { isMachineSpecific } from '../../../core/cluster/operation/address-moves.ts';
import type { StaticPod } from '../../../core/data/kubernetes/mirror-pods.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import { type ClusterConnection, getNodeByName } from '../../connect/agent/connection.ts';
import type { ClusterInSnapshot } from '../rebuild/recorded-cluster.ts';

export const manifestFolder = '/etc/kubernetes/manifests';

export interface Remains extends Omit<RemainsReply, 'files' | 'lastWorking' | 'keyCopies'> {
  readonly node: string;
  readonly files: FileContents;
  readonly lastWorking: FileContents;
  readonly keyCopies: FileContents;
  /** The node's static pods, as the chosen copy of the data has them. */
  readonly mirrorPods: readonly StaticPod[];
  readonly runtime: RuntimeReport;
  /** Where the API server and etcd are to listen, and where they listened before. */
  readonly address: string;
  readonly oldAddress: string;
  readonly port: number;
}

const timeoutMs = 60_000;

export async function fetchRemains(
  node: string,
  { connection, recorded }: { readonly connection: ClusterConnection; readonly recorded: ClusterInSnapshot },
  signal: AbortSignal,
): Promise<Remains> {
  const agent = getNodeByName(connection, node);
  const mirrorPods = (recorded.staticPods ?? []).filter((pod) => pod.node === node);
  const request = inPlaceApi.remains.request({ body: { manifests: mirrorPods.map(({ manifest }) => manifest) } });
  const reply = await askAgent(connection, agent, { ...request, timeoutMs }, signal);
  const runtimeRequest = newMachineApi.inspectRuntime.request({ body: { socket: reply.runtimeSocket, images: [] } });
  const runtime = await askAgent(connection, agent, { ...runtimeRequest, timeoutMs }, signal);
  const [files, lastWorking] = [decodeFiles(reply.files), decodeFiles(reply.lastWorking)];
  const apiServerFile = `${manifestFolder}/kube-apiserver.yaml`;
  const apiServerFlags = [
    lastWorking.get(apiServerFile),
    mirrorPods.find(({ name }) => name === 'kube-apiserver')?.manifest,
    files.get(apiServerFile),
  ].flatMap((text) => (text === undefined ? [] : findFlags(String(text))));
  const oldAddresses = [
    ...apiServerFlags.flatMap((flags) => flags.get('advertise-address') ?? []),
    ...(recorded.nodes.find(({ name }) => name === node)?.internalAddresses ?? []),
  ];
  const address = chooseAddress(reply.addresses, oldAddresses, agent.addresses);
  const port = Number(apiServerFlags[0]?.get('secure-port')) || 6443;
  const location = { address, oldAddress: oldAddresses[0] ?? address, port };
  return {
    ...reply,
    node,
    files,
    lastWorking,
    keyCopies: decodeFiles(reply.keyCopies),
    mirrorPods,
    runtime,
    ...location,
  };
}

/** Prefers an old address that the machine still has, then one in the same network, then the one that we connect to. */
export function chooseAddress(
  machineAddresses: RemainsReply['addresses'],
  oldAddresses: readonly string[],
  reachedAt: readonly string[],
): string {
  const addresses = machineAddresses.filter(({ address }) => isMachineSpecific(address));
  const firstOwned = (wanted: readonly string[]) =>
    wanted.find((each) => addresses.some(({ address }) => address === each));
  const isInOldNetwork = ({ cidr }: RemainsReply['addresses'][number]) =>
    oldAddresses.some((oldAddress) => isInSubnet(cidr, oldAddress));
  return (
    firstOwned(oldAddresses) ??
    addresses.find(isInOldNetwork)?.address ??
    firstOwned(reachedAt) ??
    addresses[0]?.address ??
    ''
  );
}

export function addressMovesOf(allRemains: readonly Remains[]): { from: string; to: string }[] {
  return allRemains.flatMap(({ oldAddress: from, address: to }) => (from === to ? [] : { from, to }));
}
