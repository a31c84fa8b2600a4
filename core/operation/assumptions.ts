/**
 * What a plan assumes about the cluster. The agents check it right before the phase that relies on it, on every run, as people may take days to
 * confirm or resume.
 */
import * as v from 'valibot';
import { path, count, hexId, shortText } from '../protocol/values.ts';

const urls = v.pipe(v.array(shortText), v.maxLength(16));

/** These machines are off: neither an agent nor an etcd answers there, as seen from the node that checks. */
const silent = v.object({ that: v.literal('silent'), nodes: v.array(v.object({ node: shortText, urls })) });

/** The members are these, as a quorum has them. */
const members = v.object({
  that: v.literal('members'),
  clusterId: hexId,
  members: v.array(v.object({ id: hexId, name: v.string(), learner: v.boolean() })),
  /** May be gone already: the phase removes them. */
  leaving: v.optional(v.array(hexId)),
});

/** These voters serve: with them there is a quorum while others are stopped. */
const serving = v.object({
  that: v.literal('serving'),
  endpoints: v.array(v.object({ name: v.string(), url: v.string() })),
});

/** The cluster of this member has no quorum: else there is nothing to recover from. One that a wiped node has begun for itself does not count. */
const noQuorum = v.object({ that: v.literal('no-quorum'), memberId: hexId });

/** The data on this node is of this member, and no newer than it was. */
const data = v.object({
  that: v.literal('data'),
  dataDir: path,
  walDir: v.optional(path),
  clusterId: hexId,
  memberId: hexId,
  /** All members that it knows; one that has joined since would go on with the old data. */
  members: v.optional(v.array(hexId)),
  /** The new revisions begin above this. */
  revisionAtMost: v.optional(count),
  /** The newest entry of its log: one that has more now would lose it. */
  newestAtMost: v.optional(v.object({ term: count, index: count })),
});

/** The files that the operation will move or edit say what they said. */
const configuration = v.object({
  that: v.literal('configuration'),
  files: v.array(v.object({ path, sha256: v.string() })),
});

/** The operation that keeps this node's etcd stopped; absent where none does. */
const fence = v.object({ that: v.literal('fence'), by: v.optional(shortText) });

export const assumption = v.variant('that', [silent, members, serving, noQuorum, data, configuration, fence]);
export type Assumption = v.InferOutput<typeof assumption>;
export type AssumptionOf<That extends Assumption['that']> = Extract<Assumption, { that: That }>;

/** Checked by the agent of `node`. */
export const placedAssumption = v.object({ node: shortText, assumes: assumption });
export type PlacedAssumption = v.InferOutput<typeof placedAssumption>;
