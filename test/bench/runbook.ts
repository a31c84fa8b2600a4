/**
 * The baseline for the restore benchmark: the manual procedure, scripted on all nodes in parallel, with no safety
 * checks.
 */
import type { Lab } from '../lab/cluster.ts';
import type { Node } from '../lab/where.ts';
import { cleaningUp } from './cleaning-up.ts';
import { RawEtcd, revisionOf } from './fill.ts';
import { typed, type LabBench } from './lab-bench.ts';
import { labEtcd } from './lab-parts.ts';
import * as line from './runbook-lines.ts';
import type { RunbookPlaces } from './runbook-lines.ts';

export interface Stopped {
  /** Just before the first stop. */
  readonly stopMs: number;
  /** When all API servers had stopped. */
  readonly goneMs: number;
}

/**
 * Copies the snapshot to all nodes and restores it there. Returns once the control plane's manifests are back.
 * No node's data folder may be a mount point.
 * @throws {Error} that names the failed command and node, after putting the old data back.
 */
export async function runbookRound(
  { lab }: LabBench,
  copy: (node: Node, path: string) => Promise<unknown>,
): Promise<Stopped> {
  const token = `bench-${Date.now().toString(36)}`;
  const places = line.placesFor(token);
  const initialCluster = lab.nodes.map((node) => `${node.name}=${peerUrl(node)}`).join(',');
  const [addedRevisions] = await Promise.all([
    currentRevision(lab),
    ...lab.nodes.map((node) => copy(node, places.snapshot)),
  ]);
  return await orTakenBack(lab, places, async () => {
    const stopMs = Date.now();
    await onAll(lab, () => `${line.park(places)}; ${line.untilGone}`);
    const goneMs = Date.now();
    await onAll(lab, (node) =>
      line.exchange(places, { name: node.name, peerUrl: peerUrl(node), initialCluster, token, addedRevisions }),
    );
    await onAll(lab, () => `${line.untilEtcd}; ${line.unpark(places)}`);
    return { stopMs, goneMs };
  });
}

/** Every round restores the same snapshot, so a fixed bump would repeat revisions. */
async function currentRevision(lab: Lab): Promise<number> {
  using etcd = new RawEtcd(await labEtcd(lab));
  return revisionOf(await etcd.call('Maintenance/Status', Buffer.alloc(0)));
}

/** Rolls back on failure, because a half-restored lab is unusable. */
async function orTakenBack<Value>(lab: Lab, places: RunbookPlaces, work: () => Promise<Value>): Promise<Value> {
  let done = false;
  return await cleaningUp(
    async () => {
      const value = await work();
      done = true;
      return value;
    },
    async () => {
      if (done) return;
      for (const step of [line.parkRest(places), line.untilGone, line.takeBack(places), line.unpark(places)]) {
        await onAll(lab, () => step);
      }
      await cleanNodes(lab);
    },
  );
}

/** Deletes the old data and the downloaded snapshot. */
export async function cleanNodes(lab: Lab): Promise<void> {
  await onAll(lab, () => line.clean);
}

/** Runs a command on all nodes in parallel. @throws {Error} the first failure, after all have finished. */
async function onAll(lab: Lab, lineFor: (node: Node) => string): Promise<void> {
  const running = lab.nodes.map((node) => typed(lab, node.name, lineFor(node)));
  await Promise.allSettled(running);
  await Promise.all(running);
}

const peerUrl = ({ address }: Node): string => `https://${address}:2380`;
