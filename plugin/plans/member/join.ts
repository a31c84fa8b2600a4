/** Entry point for planning `member add`, `member rejoin` and `member replace`. */
export { inspectJoiningNode, type JoiningNode } from './inspect-joining-node.ts';
export { planJoin, type JoinSpec } from './plan-join.ts';
export type { RejoinPlanInput } from './plan-rejoin.ts';
export { findLeavingMember } from './plan-replace.ts';
export { assertFencedDataIsKept, findDivergedWrites, describeDivergedWrites } from './writes-without-others.ts';
