/** A machine beside the lab's cluster, for copies of that cluster. `down` removes it with the nodes. */
import { mkdir } from 'node:fs/promises';
import { run } from './command.ts';
import { containerdStateOf, makeDisk, mountDisk, upperOf } from './disk.ts';
import type { LabShape } from './lab-shape.ts';
import { boot, cutPower } from './machine.ts';
import { removeTree } from './mounts.ts';
import { connectNode } from './network.ts';
import { everyMachineOf } from './node-verbs.ts';
import { parts } from './parts.ts';
import { startNode } from './start-node.ts';
import { currentState } from './state.ts';
import { nodeNumber, type Node } from './where.ts';
import { addPodNetwork } from './worker/pod-network.ts';

/** Has the name and address that follow the last control-plane node's. */
export const spareOf = ({ count }: Pick<LabShape, 'count'>): Node => nodeNumber(count + 1);

/** Boots the spare as a fresh machine. */
export async function wipeSpare(): Promise<void> {
  const lab = await currentState();
  const [spare, made] = [spareOf(lab), await parts(lab)];
  await erase(spare);
  await makeDisk(spare, [...everyMachineOf(lab), spare], made);
  await addPodNetwork(spare, everyMachineOf(lab), made);
  await startNode(spare, made);
}

/**
 * Switches a node off, copies its disk to the spare, and boots both. The clone has the node's address on its loopback
 * interface, so it can't reach the node. It reaches the host from the spare's address, as if through NAT.
 */
export async function cloneToSpare(original: Node): Promise<void> {
  const lab = await currentState();
  const [spare, made] = [spareOf(lab), await parts(lab)];
  await Promise.all([erase(spare), cutPower(original)]);
  await mkdir(spare.directory);
  await run(['cp', '-a', '--sparse=always', upperOf(original), upperOf(spare)]);
  await run(['cp', '-a', containerdStateOf(original), containerdStateOf(spare)]);
  await mountDisk(spare, made);
  await connectNode(spare);
  const inside = ['ip', 'netns', 'exec', spare.networkNamespace];
  // Otherwise the clone would answer the host's ARP requests for the original.
  await run([...inside, 'sysctl', '-q', 'net.ipv4.conf.all.arp_ignore=1', 'net.ipv4.conf.all.arp_announce=2']);
  await run([...inside, 'ip', 'address', 'add', `${original.address}/32`, 'dev', 'lo']);
  await Promise.all([boot(spare), startNode(original, made)]);
}

async function erase(spare: Node): Promise<void> {
  await cutPower(spare);
  await removeTree(spare.directory);
}
