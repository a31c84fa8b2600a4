/** Requests and responses about coordinators. Only administrators and agents may send them. */
import * as v from 'valibot';
import { progressEvent } from './messages.ts';
import { failureRecord } from '../../base/protocol/messages.ts';
import { nonNegativeInt, shortText } from '../../base/protocol/values.ts';

/** The right to coordinate an operation. A node refuses a coordinator once it has seen a later claim. */
export const coordinatorClaim = v.object({ term: nonNegativeInt, by: shortText });
export type CoordinatorClaim = v.InferOutput<typeof coordinatorClaim>;

/**
 * Whether `claim` supersedes `other`. The higher term wins. Ties are broken by the coordinator's name, so that all
 * nodes pick the same winner.
 */
export function isNewerClaim(claim: CoordinatorClaim, other: CoordinatorClaim): boolean {
  return claim.term === other.term ? claim.by > other.by : claim.term > other.term;
}

/**
 * The outcome that the coordinator works toward. For `done` it runs the steps, and for the other outcomes it undoes
 * them.
 */
const goal = v.picklist(['done', 'rolled-back', 'withdrawn']);
export type OperationGoal = v.InferOutput<typeof goal>;

export const coordinatorClaimRequest = v.object({ claim: coordinatorClaim, goal });

export const coordinatorJob = v.object({
  term: nonNegativeInt,
  goal,
  /** The nodes of the plan that still take part. */
  nodes: v.array(shortText),
  /** If true, the coordinator stops nothing until a plugin that is watching the operation has approved. */
  asksBeforeStopping: v.boolean(),
  /** Set if the user can connect only through the API server. Ctrl-C must then not leave the API server stopped. */
  mustFinish: v.boolean(),
  /** Set if nobody attends the operation, so that the coordinator must end an outage that a failure leaves behind. */
  isUnattended: v.optional(v.boolean()),
});
export type CoordinatorJob = v.InferOutput<typeof coordinatorJob>;

/** The facts that decide whether a node should coordinate. */
export const coordinatorCandidate = v.object({
  /** The requested peers that this agent can't reach. */
  unreached: v.array(shortText),
  /** Whether the agent runs inside its pod, and so exits when the pod stops. */
  isInPod: v.boolean(),
  /** The highest term that the node has seen for the operation. */
  term: nonNegativeInt,
  /** Set while this node coordinates the operation. `version` is the version of the plan being run. */
  coordinates: v.optional(v.object({ goal, version: nonNegativeInt })),
});
export type CoordinatorCandidate = v.InferOutput<typeof coordinatorCandidate>;

/**
 * `rolledBackAfter` is the failure that made the coordinator of an unattended operation roll back. The rest of the result
 * then describes that rollback.
 */
const ofRollback = { rolledBackAfter: v.optional(failureRecord) };

const operationResult = v.variant('end', [
  /** All steps have run. `notClosed` says why a node still has the operation open. */
  v.object({ end: v.literal('finished'), notClosed: v.optional(failureRecord), ...ofRollback }),
  v.object({
    end: v.literal('stopped'),
    phase: v.string(),
    failure: failureRecord,
    served: v.boolean(),
    ...ofRollback,
  }),
  /**
   * The operation was withdrawn before it stopped anything. If some of its preparations couldn't be undone, `left` says
   * why.
   */
  v.object({ end: v.literal('withdrawn'), failure: failureRecord, left: v.optional(failureRecord) }),
  /** Another coordinator has a later claim. */
  v.object({ end: v.literal('replaced'), failure: failureRecord }),
]);
export type OperationResult = v.InferOutput<typeof operationResult>;

const runDirection = v.picklist(['do', 'undo']);
export type RunDirection = v.InferOutput<typeof runDirection>;

const runEvent = v.variant('event', [
  v.object({ event: v.literal('phase'), phase: v.string(), way: runDirection }),
  v.object({ ...progressEvent.entries, node: v.string() }),
  v.object({ event: v.literal('step-done'), node: v.string(), step: v.string(), way: runDirection }),
  v.object({ event: v.literal('phase-done'), phase: v.string(), way: runDirection, tookMs: v.number() }),
]);
export type OperationProgressEvent = v.InferOutput<typeof runEvent>;

/**
 * A question that only the plugin can answer. `silence`: are the dead nodes unreachable from the plugin too?
 * `stopping`: may the operation begin to stop components?
 */
const question = v.object({ about: v.picklist(['silence', 'stopping']), phase: v.string() });
export type CoordinatorPrompt = v.InferOutput<typeof question>;

export const promptAnswerRequest = v.object({ question, objection: v.optional(failureRecord) });
export type PromptAnswer = v.InferOutput<typeof promptAnswerRequest>;

export const coordinatorEvent = v.variant('event', [
  runEvent,
  v.object({ event: v.literal('question'), question }),
  v.object({ event: v.literal('alive') }),
  v.object({ event: v.literal('ended'), ending: operationResult }),
]);
export type CoordinatorEvent = v.InferOutput<typeof coordinatorEvent>;

/**
 * How long an operation may go without a coordinator. After that, it continues only on `resume`, which checks the
 * user's consent again.
 */
export const maxCoordinatorAbsenceMs = 60_000;
