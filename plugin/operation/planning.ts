/** Entry point for planners: the parts, assumptions and refusals that all plans share. */
export {
  withPreconditions,
  endpointsOf,
  membershipAssumptions,
  nodeUnchangedAssumptions,
  sameMemberAssumptions,
  votersServingAssumptions,
  deadNodeAssumptions,
  type PresumedDeadNode,
} from './assumptions.ts';
export { isOperationIdOfKind } from '../../core/operation/kinds.ts';
export { newOperationId } from './kinds.ts';
export { renderPhaseTable } from './phase-table.ts';
export {
  stopGracePeriodSeconds,
  isApiServer,
  hasEditableEtcdFlags,
  isControlPlane,
  isEtcd,
  createPhase,
  newClusterFlags,
  operationDirectories,
  mutatingPhaseOptions,
  withOperationStashPath,
  type PhaseSteps,
} from './plan-parts.ts';
export {
  combineRefusals,
  obstaclesToRefusals,
  forceNewClusterRefusals,
  rejectedSettingRefusals,
  unremovableForceFlagRefusals,
  openOperationRefusals,
  etcdAuthRefusal,
  cannotFenceRefusals,
  unknownVersionRefusal,
} from './refusals.ts';
