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
  hasEditableEtcdFlags,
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
  openOperationRefusals,
  etcdAuthRefusal,
  cannotFenceRefusals,
  unknownVersionRefusal,
} from '../safety/refusals.ts';
export { isApiServer, isControlPlane, isEtcd } from '../../core/operation/workload.ts';
