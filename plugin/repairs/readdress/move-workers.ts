/**
 * The part of `readdress` that updates the workers named in --ssh. Workers have no agent, so it runs a script on them.
 */
import { Readable } from 'node:stream';
import { advise, Failure, catchFailure, refusalFailure } from '../../../core/failure.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { nodeDetailsPath, nodeDetails } from '../../../core/protocol/inspection.ts';
import type { InspectedWorker } from '../../cluster/inspect-workers.ts';
import { askEachAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { runRemoteScript } from '../../connect/ssh/send-script.ts';
import { completedReaddressPlans } from './earlier-moves.ts';
import {
  mapOldAddressesToNew,
  describeWorkerAddressChanges,
  workerAddressChanges,
  workerReaddressScript,
  type WorkerAddressChanges,
} from './worker-moves.ts';

export interface WorkerChange {
  readonly worker: InspectedWorker;
  readonly moves: WorkerAddressChanges;
}

/**
 * The workers that need updating, given the address changes in `plan` and any earlier ones.
 * @throws {Failure} `two-clusters`, `address-unclear`; exit code 5.
 */
export async function planWorkerAddressChanges(
  connection: ClusterConnection,
  {
    workers,
    given,
    plan,
  }: {
    readonly workers: readonly InspectedWorker[];
    readonly given: ReadonlyMap<string, string>;
    readonly plan?: Plan | undefined;
  },
  signal: AbortSignal,
): Promise<WorkerChange[]> {
  if (workers.length === 0) return [];
  const abandoned = mapOldAddressesToNew([
    ...(await completedReaddressPlans(connection, signal)),
    ...(plan === undefined ? [] : [plan]),
  ]);
  const ours = [...(await askEachAgent(connection, { target: nodeDetailsPath, schema: nodeDetails }, signal)).values()]
    .flatMap((details) => (details instanceof Failure ? [] : (details.controlPlane ?? [])))
    .flatMap(({ role, facts }) => (role === 'kubernetes-ca' ? (facts?.identity ?? []) : []));
  return workers.flatMap((worker) => {
    const { machine, node = machine, authorities, addresses } = worker;
    if (!authorities.some((each) => ours.includes(each)))
      throw refusalFailure({
        reason: 'two-clusters',
        node: machine,
        what: "its kubelet does not trust this cluster's CA",
        next: "name only this cluster's machines in --ssh",
      });
    const moves = workerAddressChanges(worker, abandoned, given.get(node));
    if (moves.unclear.length > 0)
      throw refusalFailure({
        reason: 'address-unclear',
        node,
        what: `the machine does not have the address ${moves.unclear.join(', ')}, and its new address is unclear`,
        why: `it has ${addresses.map(({ address }) => address).join(', ')}`,
        next: `add one of these addresses to the command: ${node}=ADDRESS`,
      });
    return moves.own.length + moves.ofServers.length === 0 ? [] : [{ worker, moves }];
  });
}

export function formatWorkerChanges(changes: readonly WorkerChange[]): string[] {
  if (changes.length === 0) return [];
  return [
    'Workers to update (the originals are kept, and the kubelet restarts):',
    ...changes.map(
      ({ worker, moves }) =>
        `  ${workerDisplayName(worker)}: ${describeWorkerAddressChanges(worker, moves).join('; ')}`,
    ),
    '',
  ];
}

export function workerDisplayName({ node, machine }: InspectedWorker): string {
  return node ?? machine;
}

/** @throws {Failure} `workers-not-moved`, but only after trying every worker. */
export async function readdressWorkers(
  changes: readonly WorkerChange[],
  connection: ClusterConnection,
  { terminal, signal }: CommandContext,
): Promise<void> {
  const failures: Failure[] = [];
  for (const login of connection.ssh?.workers ?? []) {
    const change = changes.find(({ worker }) => worker.machine === login.machine);
    if (change === undefined) continue;
    signal.throwIfAborted();
    const script = { script: workerReaddressScript(change.moves), argv: [], input: Readable.from([]) };
    const outcome = await catchFailure(
      runRemoteScript(login, { ...script, what: "cannot update the kubelet's addresses" }),
    );
    if (outcome instanceof Failure) failures.push(outcome);
    else terminal.note(`${workerDisplayName(change.worker)}: updated the kubelet's addresses, and restarted it`);
  }
  if (failures.length === 0) return;
  throw new Failure({
    reason: 'workers-not-moved',
    what: `${failures.length} of ${changes.length} workers were not updated`,
    why: failures.map(({ message }) => message).join('\n'),
    next: advise`the control plane is not affected; to try again, run the same command`,
  });
}
