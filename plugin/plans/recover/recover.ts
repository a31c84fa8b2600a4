/** Entry point for planning `recover`. */
export { imageEvictionWarnings } from '../image-risk.ts';
export { dropsWrites, needsRestoreMethod, parseMethod } from './method.ts';
export { assertNoPartialReaddress } from './moved-members.ts';
export { estimateRestorePlan, excludeUnreadyNodes } from './needs.ts';
export { newerSnapshotRefusals, safetySnapshots, type KnownSnapshot } from './newer-snapshot.ts';
export { noQuorumAssumptions, planRecover } from './plan-recover.ts';
export {
  adjustForRestoreMethod,
  quorumExistsRefusals,
  checkRecoverable,
  type RecoveryRequest,
  type RecoveryInput,
  type RecoveryInspection,
} from './refusals.ts';
