/**
 * Lets a story disable the product's safety checks and precautions. The resulting harm proves that the simulation would
 * detect it. The product itself has no such switch.
 */
import { current, type Program } from './programs.ts';
import { world } from './stage.ts';
import { standIn } from './stand-in.ts';

/** @param without replaces `check` when the story disables the checks. */
function unlessTrusted<Words extends readonly unknown[], Value>(
  check: (...words: Words) => Value,
  without: (...words: Words) => Value,
): (...words: Words) => Value {
  return (...words) => (world().isTrusting ? without : check)(...words);
}

const nothing = () => Promise.resolve();

// Disables the check that a plan's assumptions still hold.
const onNodes = await import('../../../agent/operation/verify.ts');
standIn<typeof onNodes>('../../../agent/operation/verify.ts', {
  ...onNodes,
  assertPlanAssumptionsHold: unlessTrusted(onNodes.assertPlanAssumptionsHold, nothing),
});
const fromHere = await import('../../../plugin/operation/dead-nodes.ts');
standIn<typeof fromHere>('../../../plugin/operation/dead-nodes.ts', {
  assertDeadNodesUnreachable: unlessTrusted(fromHere.assertDeadNodesUnreachable, nothing),
});

// Disables the checks that there is something to resume, and that nobody changed the operation during the prompt.
const one = await import('../../../plugin/operation/resume/find-operation.ts');
const firstLooks = new WeakMap<Program, ReturnType<typeof one.findOperation>>();
function firstLook(look: () => ReturnType<typeof one.findOperation>) {
  const program = current();
  const found = (program === undefined ? undefined : firstLooks.get(program)) ?? look();
  if (program !== undefined) firstLooks.set(program, found);
  return found;
}
standIn<typeof one>('../../../plugin/operation/resume/find-operation.ts', {
  ...one,
  isPastPreparation: unlessTrusted(one.isPastPreparation, () => true),
  readOperation: unlessTrusted(one.readOperation, (...words) => firstLook(() => one.readOperation(...words))),
  findOperation: unlessTrusted(one.findOperation, (...words) => firstLook(() => one.findOperation(...words))),
});
const sessions = await import('../../../plugin/operation/session.ts');
standIn<typeof sessions>('../../../plugin/operation/session.ts', {
  ...sessions,
  startRollback: unlessTrusted(sessions.startRollback, nothing),
});

// Disables the check that the cluster has at least as much data as is being deleted.
const kept = await import('../../../agent/operation/retained-data.ts');
standIn<typeof kept>('../../../agent/operation/retained-data.ts', {
  ...kept,
  deleteRetainedData: unlessTrusted(kept.deleteRetainedData, (operations, ids) =>
    kept.deleteRetainedData(operations, ids),
  ),
});

// Disables the checks for a node whose data comes from a larger or newer cluster than the one it would join.
const checked = await import('../../../plugin/repairs/member/check-rejoin.ts');
standIn<typeof checked>('../../../plugin/repairs/member/check-rejoin.ts', {
  ...checked,
  abandonedClusterIds: unlessTrusted(checked.abandonedClusterIds, (_, { nodeStates }) =>
    nodeStates.flatMap(({ raft }) => raft?.clusterId ?? []),
  ),
  checkRejoin: unlessTrusted(checked.checkRejoin, (node, inspection, joins) => {
    const droppedClusterIds = inspection.nodeStates.flatMap(({ raft }) => (raft === undefined ? [] : [raft.clusterId]));
    return checked.checkRejoin(node, { ...inspection, droppedClusterIds }, joins);
  }),
});

// Disables two precautions: skipping revisions that clients may have seen, and clearing the alarms of removed members.
const raise = await import('../../../plugin/repairs/recover/revision-bump.ts');
standIn<typeof raise>('../../../plugin/repairs/recover/revision-bump.ts', {
  chooseRecoveryRevisionBump: unlessTrusted(raise.chooseRecoveryRevisionBump, () => ({
    amount: undefined,
    why: undefined,
  })),
});
const { disarmAlarmsStep } = await import('../../../agent/operation/steps/disarm.ts');
standIn('../../../agent/operation/steps/disarm.ts', {
  disarmAlarmsStep: { ...disarmAlarmsStep, apply: unlessTrusted(disarmAlarmsStep.apply, nothing) },
});
const { etcdWriteTestStep } = await import('../../../agent/operation/steps/write.ts');
standIn('../../../agent/operation/steps/write.ts', {
  etcdWriteTestStep: { ...etcdWriteTestStep, apply: unlessTrusted(etcdWriteTestStep.apply, nothing) },
});

// Disables the last check, after which a command exits with 3 if etcd doesn't serve.
const ending = await import('../../../plugin/operation/ending.ts');
standIn<typeof ending>('../../../plugin/operation/ending.ts', {
  ...ending,
  awaitWholeCluster: unlessTrusted(ending.awaitWholeCluster, async (...words) => ({
    ...(await ending.awaitWholeCluster(...words)),
    isIncomplete: false,
  })),
});
