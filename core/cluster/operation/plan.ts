/**
 * A requested operation, as data. The plan that is shown is the one that runs. Every agent stores it, so any plugin can
 * resume it.
 */
import * as v from 'valibot';
import { Instructions, type Message } from '../../base/errors/advice.ts';
import { operationId } from '../../base/protocol/names.ts';
import type { MemberDataCopy } from '../../base/protocol/node-data.ts';
import { shortText, isoTimeString } from '../../base/protocol/values.ts';
import { addressMappings, type AddressMappings } from './address-moves.ts';
import { nodeAssumption } from './assumptions.ts';
import { operationKinds } from './kinds.ts';
import { step } from './steps.ts';

export type { PlanAssumption, AssumptionOfKind, NodeAssumption } from './assumptions.ts';
export type { ApiServerEndpoint, DataDirectories } from './locations.ts';
export type { EtcdFlags, EtcdServers, Step, StepKind, StepOfKind } from './steps.ts';

/** Some phase names end in a node name, which may contain dots (`manifest-cp1.example.com`). */
const phaseName = v.pipe(v.string(), v.regex(/^[a-z0-9]+([-.]+[a-z0-9]+)*$/), v.maxLength(300));

/** One change on one node. */
const nodeStep = v.object({
  /** Unique within the plan; identifies the step in the journals. */
  id: v.pipe(v.string(), v.maxLength(2000)),
  node: shortText,
  does: step,
});
export type NodeStep = v.InferOutput<typeof nodeStep>;

/**
 * A phase starts once the previous one is done on all nodes. Each node runs its steps in sequence, and the nodes run in
 * parallel.
 */
export const phase = v.object({
  name: phaseName,
  /** The phase's description for the user, such as `API server, controller-manager, scheduler`. */
  what: shortText,
  steps: v.array(nodeStep),
  /** Run on one node at a time. */
  inTurn: v.optional(v.boolean()),
  /** Undo on one node at a time. */
  undoneInTurn: v.optional(v.boolean()),
  /**
   * The point of no return: once this phase starts, the new data may have been read or written, or a member has left.
   * Restoring the old data then takes a new operation.
   */
  servesNewData: v.optional(v.boolean()),
  /** This phase stops something that was running. Earlier phases don't affect anything that is running. */
  touches: v.optional(v.boolean()),
  /**
   * Assumptions that are checked right before the phase starts or resumes. If one fails, none of the phase's steps run.
   */
  assumes: v.optional(v.array(nodeAssumption)),
});
export type Phase = v.InferOutput<typeof phase>;

/**
 * Planners may give advice as structured `Instructions`. We convert it to plain text to send and store it, because
 * agents of every version accept text.
 */
const followUpAdvice = v.pipe(
  v.union([v.string(), v.instance(Instructions)]),
  v.transform((advice): Message => String(advice)),
);

export const plan = v.object({
  format: v.literal(1),
  id: operationId,
  /**
   * Incremented when the plan is changed to continue without a dead node; the highest version wins. Absent in the
   * original plan.
   */
  version: v.optional(v.pipe(v.number(), v.safeInteger(), v.minValue(1))),
  kind: v.picklist(Object.keys(operationKinds) as (keyof typeof operationKinds)[]),
  /** Shown by `operation list`: `restore demo-20261121T081500Z.db`. */
  title: shortText,
  /** Set if a restore runs as part of a rebuild. */
  isRebuild: v.optional(v.boolean()),
  cluster: v.object({ name: shortText, uid: v.optional(shortText) }),
  /** The address, unit or manifest of the etcd that the steps act on, if it isn't the etcd that the API server uses. */
  etcd: v.optional(shortText),
  createdAt: isoTimeString,
  /** Who started the operation, such as `anna@laptop`. */
  by: shortText,
  /** The participating nodes, sorted by name, which is also the locking order. */
  nodes: v.pipe(v.array(shortText), v.minLength(1)),
  /** The cluster's nodes that don't participate, if any. */
  leftOut: v.optional(
    v.array(
      v.object({
        node: shortText,
        declaredDead: v.boolean(),
        /** Set if the node is known to have an agent that will enforce the fence. */
        hasAgent: v.optional(v.literal(true)),
        /** Set instead of `hasAgent` if the node has an agent, but the other agents aren't known to reach it. */
        isCutOff: v.optional(v.literal(true)),
        /**
         * Set if `node` holds a member ID instead of a node name. No agent has that name, so fencing it has no effect.
         */
        isMemberId: v.optional(v.literal(true)),
      }),
    ),
  ),
  /**
   * Set if the plan revives a cluster without quorum, using its existing data. A rollback would bring back the cause of
   * the outage, so it is refused once quorum has returned.
   */
  beganWithoutQuorum: v.optional(v.boolean()),
  /** Set if the cluster was serving when the plan was made, and would serve again after a rollback. */
  servedBefore: v.optional(v.boolean()),
  /**
   * The address changes that this `readdress` can't write to kubeadm's ConfigMaps, because no API server will be
   * running afterwards.
   */
  unrecordedMoves: v.optional(addressMappings),
  /** If this restore's snapshot was just salvaged from a node's files, the name of that node. */
  salvagedFrom: v.optional(shortText),
  phases: v.array(phase),
  /** Manual follow-up work after the operation: a sentence for each item, with the command that fixes it. */
  aftermath: v.optional(
    v.array(v.object({ what: v.pipe(v.string(), v.maxLength(2000)), next: v.optional(followUpAdvice) })),
  ),
});
export type Plan = v.InferOutput<typeof plan>;

/** Whether `candidate` is a later version of the same plan, and so replaces `current`. */
export function isNewerPlan(candidate: Plan, current: Plan): boolean {
  return (candidate.version ?? 0) > (current.version ?? 0);
}

/** One node's steps in a phase, in order. */
export function stepsOnNode({ steps }: Phase, node: string): NodeStep[] {
  return steps.filter((step) => step.node === node);
}

export function allSteps({ phases }: Plan): NodeStep[] {
  return phases.flatMap(({ steps }) => steps);
}

/** Whether the step waits for a file from the plugin. */
export function isUpload({ does }: NodeStep): boolean {
  return does.kind === 'receive' && does.from === undefined;
}

/** Whether no node had a member when the operation was planned, so that there is nothing to roll back to. */
export function hadNoData(plan: Plan): boolean {
  const exchangeSteps = allSteps(plan).flatMap(({ does }) => (does.kind === 'exchange' ? [does] : []));
  return exchangeSteps.length > 0 && exchangeSteps.every(({ hadMember }) => !hadMember);
}

/**
 * Describes the surviving member's data that a recovery started from. Returns undefined unless the plan is a recovery
 * and `copy` still holds the data that the recovery built.
 */
export function findRecoverySource(completedPlan: Plan, copy: MemberDataCopy): MemberDataCopy | undefined {
  const forceStep = allSteps(completedPlan)
    .map(({ does }) => does)
    .find((action) => action.kind === 'force-new-cluster');
  if (forceStep?.raised === undefined || forceStep.raised.identity.clusterId !== copy.clusterId) return undefined;
  // Check the revision too. A database that was wiped or replaced after the recovery may have the same cluster ID, but
  // not the raised revision.
  return (copy.revision ?? 0) >= forceStep.revisionAtLeast + forceStep.raised.by ? forceStep.source : undefined;
}

/**
 * The address changes that are still missing from kubeadm's ConfigMaps after these `readdress` plans. Only the newest
 * plan matters, because each plan inherits the unrecorded changes of the previous plan.
 */
export function unrecordedMoves(completedPlans: readonly Plan[]): AddressMappings {
  return completedPlans.toSorted((a, b) => a.createdAt.localeCompare(b.createdAt)).at(-1)?.unrecordedMoves ?? [];
}

export { anyMemberId } from './assumptions.ts';
