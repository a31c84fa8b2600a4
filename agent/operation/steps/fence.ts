import { activeFences } from '../../../core/cluster/access/register.ts';
import type { StepDriver } from './step.ts';

/** Tells all agents to keep etcd stopped on the nodes that are left out, and to watch their addresses. Undo lifts the fence, but starts nothing. */
export const fenceNodesStep: StepDriver<'fence'> = {
  apply: async ({ nodes, by, watch = [] }, { operation, fences, etcdAuthorities, signal, progress }) => {
    const authorities = (await etcdAuthorities?.()) ?? [];
    progress('telling the other agents');
    const fencedNodes = new Set(
      fences.all().flatMap((record) => (record.operation === operation ? [record.node] : [])),
    );
    const fencedAt = new Date().toISOString();
    const records = nodes
      .filter((node) => !fencedNodes.has(node))
      .map((node) => ({ node, operation, at: fencedAt, by }));
    const { told, unreached } = await fences.put(
      records,
      signal,
      watch.map((member) => ({ ...member, authorities, operation, at: fencedAt })),
    );
    return { told, notReached: unreached.map(({ node }) => node) };
  },

  undo: async ({ watch = [] }, { operation, fences, signal, progress }) => {
    progress('lifting the fence');
    const liftRecord = { at: new Date().toISOString(), by: `rollback of ${operation}` };
    const activeRecords = fences
      .all()
      .filter((record) => record.operation === operation)
      .filter(({ lifted }) => lifted === undefined);
    await fences.put(
      activeRecords.map((record) => ({ ...record, lifted: liftRecord })),
      signal,
      watch.map((member) => ({ ...member, operation, at: liftRecord.at, isWithdrawn: true })),
    );
  },
};

/**
 * Lifts this node's fence, whichever operation set it, and starts nothing. Undo fences the node again under this
 * operation.
 */
export const unfenceNodeStep: StepDriver<'lift-fence'> = {
  apply: async ({ by }, { node, fences, signal, progress }) => {
    progress('lifting the fence');
    const liftRecord = { at: new Date().toISOString(), by };
    const activeRecords = activeFences({ fences: [...fences.all()] }).filter((record) => record.node === node);
    const { unreached } = await fences.put(
      activeRecords.map((record) => ({ ...record, lifted: liftRecord })),
      signal,
    );
    return { lifted: activeRecords.map(({ operation }) => operation), notReached: unreached.map((peer) => peer.node) };
  },

  undo: async ({ by }, { node, operation, fences, signal, progress }) => {
    progress('fencing it again');
    // Don't add a second fence if the step ended before it lifted the original one.
    if (activeFences({ fences: [...fences.all()] }).some((record) => record.node === node)) return;
    await fences.put([{ node, operation, at: new Date().toISOString(), by }], signal);
  },
};
