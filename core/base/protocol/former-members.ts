/** Members that were left out of the cluster, and whose machines may start them again with the old data. */
import * as v from 'valibot';
import { nonNegativeInt, shortText } from './values.ts';

export const formerMember = v.object({
  /** The member's node. If that is unknown, the member's name or ID. */
  node: shortText,
  name: v.string(),
  /** Absent if no member list has survived. The member is then recognized by its name and URL. */
  id: v.optional(shortText),
  peerUrls: v.array(v.string()),
  /** The last revision of the old cluster that was carried over into the current cluster, if known. */
  keptRevision: v.optional(nonNegativeInt),
  /** Set if `doctor --fix` removed the member to get on without its machine. A user's own removal may be a retirement. */
  isExpectedBack: v.optional(v.literal(true)),
});
export type FormerMember = v.InferOutput<typeof formerMember>;

/** What identified the cluster when a member was left out. Records stored by earlier releases have neither field. */
export const clusterMarks = v.object({
  /** The UID of the kube-system namespace. */
  clusterUid: v.optional(shortText),
  /** etcd's CAs, identified by `caIdentityOf`. */
  authorities: v.optional(v.array(shortText)),
});
export type ClusterMarks = v.InferOutput<typeof clusterMarks>;

type Comparison = 'same' | 'different' | 'unknown';

/**
 * Compares an etcd with our cluster.
 * @param ours every UID and CA that our cluster has had, since a restore can change both.
 */
export function compareClusterMarks(
  { clusterUid, authorities = [] }: ClusterMarks,
  ours: readonly ClusterMarks[],
): { readonly uid: Comparison; readonly authority: Comparison } {
  const compare = (values: readonly string[], ourValues: readonly string[]): Comparison => {
    if (values.length === 0 || ourValues.length === 0) return 'unknown';
    return values.some((value) => ourValues.includes(value)) ? 'same' : 'different';
  };
  return {
    uid: compare(
      clusterUid === undefined ? [] : [clusterUid],
      ours.flatMap((marks) => marks.clusterUid ?? []),
    ),
    authority: compare(
      authorities,
      ours.flatMap((marks) => marks.authorities ?? []),
    ),
  };
}

export type Recognition =
  | { readonly is: 'former-member' }
  | { readonly is: 'doubtful' | 'stranger'; readonly why: string };

/**
 * Decides whether an etcd with a former member's ID or address is that member. Neither proves it, because etcd derives a
 * founding member's ID from its address, and a new cluster at that address repeats both.
 */
export function recognizeFormerMember(
  etcd: ClusterMarks & { readonly hasSameName: boolean },
  ours: readonly ClusterMarks[],
): Recognition {
  const { uid, authority } = compareClusterMarks(etcd, ours);
  if (authority === 'different') {
    // With the same data, it is either a copy of the cluster, or has missed a change of the CA.
    return { is: uid === 'same' ? 'doubtful' : 'stranger', why: 'its etcd has another CA' };
  }
  if (uid === 'different') {
    // The old machine itself starts a new cluster if it has lost its data.
    return { is: etcd.hasSameName ? 'doubtful' : 'stranger', why: 'its kube-system namespace has another UID' };
  }
  if (uid === 'same' || etcd.hasSameName) return { is: 'former-member' };
  return { is: 'doubtful', why: "it has another name, and its cluster's UID could not be compared" };
}

/** A former member that an agent is watching. Neither its ID nor its address is in that agent's current member list. */
export const watchedMember = v.object({
  ...formerMember.entries,
  ...clusterMarks.entries,
  /** The operation that left the member out of the cluster. */
  operation: shortText,
  /** Set if the member is running. */
  answer: v.optional(v.object({ url: v.string(), hasQuorum: v.boolean() })),
});
export type WatchedMember = v.InferOutput<typeof watchedMember>;

/** Describes the former members that are running again, in one sentence without a full stop. */
export function describeRunningFormerMembers(runningMembers: readonly WatchedMember[]): string {
  const nodeNames = [...new Set(runningMembers.map(({ node }) => node))].sort().join(', ');
  return runningMembers.some(({ answer }) => answer?.hasQuorum === true)
    ? `a second cluster runs on ${nodeNames} with the old data, and writes there do not reach this cluster`
    : `the old etcd on ${nodeNames} runs again, although the cluster has gone on without it`;
}
