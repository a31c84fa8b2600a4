/**
 * What a plan assumes about the cluster. The agents check each assumption right before the phase that relies on it, on
 * every run, because users may take days to confirm or resume.
 */
import * as v from 'valibot';
import { absolutePath, nonNegativeInt, hexId, shortText } from '../../base/protocol/values.ts';

const urls = v.pipe(v.array(shortText), v.maxLength(16));

/** These machines are off: the checking node gets no response from their agent or etcd. */
const silentAssumption = v.object({ that: v.literal('silent'), nodes: v.array(v.object({ node: shortText, urls })) });

/** A quorum reports exactly these members. */
const membersAssumption = v.object({
  that: v.literal('members'),
  clusterId: hexId,
  members: v.array(v.object({ id: hexId, name: v.string(), learner: v.boolean() })),
  /** Members that this phase removes, so they may already be gone. */
  leaving: v.optional(v.array(hexId)),
});

/** These voters are serving, so quorum holds while others are stopped. */
const servingAssumption = v.object({
  that: v.literal('serving'),
  endpoints: v.array(v.object({ name: v.string(), url: v.string() })),
});

/**
 * Assumes that this member's cluster has no quorum, since otherwise there is nothing to recover. If a wiped node has
 * started a new cluster, that cluster's quorum is ignored.
 */
const noQuorumAssumption = v.object({ that: v.literal('no-quorum'), memberId: hexId });
/** A wildcard `memberId` for the `no-quorum` assumption: the node's etcd must not serve any cluster. */
export const anyMemberId = '0';

/** The data on this node belongs to this member, and is no newer than when the plan was made. */
const dataAssumption = v.object({
  that: v.literal('data'),
  dataDir: absolutePath,
  walDir: v.optional(absolutePath),
  clusterId: hexId,
  memberId: hexId,
  /**
   * The member list that the data must have. This detects a member that joined after planning, which would keep running
   * with the old data.
   */
  members: v.optional(v.array(hexId)),
  /** The highest revision that the data may have, because the new cluster's revisions start above it. */
  revisionAtMost: v.optional(nonNegativeInt),
  /** The newest entry that the member's log may contain. The operation would lose any later entries. */
  newestAtMost: v.optional(v.object({ term: nonNegativeInt, index: nonNegativeInt })),
});

/** The files that the operation will move or edit are unchanged. */
const configurationAssumption = v.object({
  that: v.literal('configuration'),
  files: v.array(v.object({ path: absolutePath, sha256: v.string() })),
});

/** This node is fenced by operation `by`, or not fenced if `by` is absent. */
const fenceAssumption = v.object({ that: v.literal('fence'), by: v.optional(shortText) });

const planAssumption = v.variant('that', [
  silentAssumption,
  membersAssumption,
  servingAssumption,
  noQuorumAssumption,
  dataAssumption,
  configurationAssumption,
  fenceAssumption,
]);
export type PlanAssumption = v.InferOutput<typeof planAssumption>;
export type AssumptionOfKind<Kind extends PlanAssumption['that']> = Extract<PlanAssumption, { that: Kind }>;

/** An assumption, and the node whose agent checks it. */
export const nodeAssumption = v.object({ node: shortText, assumes: planAssumption });
export type NodeAssumption = v.InferOutput<typeof nodeAssumption>;
