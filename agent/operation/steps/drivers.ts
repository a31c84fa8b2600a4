import type { Step, StepKind } from '../../../core/cluster/operation/plan.ts';
import { waitForEtcdSettingsStep, writeDraftConfigStep } from './await-settings.ts';
import { buildDataDirStep } from './build.ts';
import { apiServerWriteTestStep, checkClusterStep } from './check.ts';
import { compactStep } from './compact.ts';
import { defragmentStep } from './defragment.ts';
import { disarmAlarmsStep } from './disarm.ts';
import { swapInStagedCertificatesStep, swapInStagedFilesStep } from './exchange-certificates.ts';
import { exchangeConfigurationStep } from './exchange-configuration.ts';
import { swapDataDirStep, dryRunDataSwapStep } from './exchange.ts';
import { fenceNodesStep, unfenceNodeStep } from './fence.ts';
import { copyCaFromPeerStep } from './fetch-authority.ts';
import { forceNewClusterStep } from './force-new-cluster.ts';
import { issueCertificatesStep, issueKubeconfigsStep, stageCaCertificatesStep } from './issue-certificates.ts';
import { kubeadmJoinStep } from './kubeadm-join.ts';
import { waitForMemberCatchUpStep, memberAddStep, memberPromoteStep, memberUpdateStep } from './member-add.ts';
import { memberRemoveStep } from './member-remove.ts';
import { fixOwnershipStep } from './fix-ownership.ts';
import { publishControlPlaneStep } from './publish-control-plane.ts';
import { revertFilesStep } from './put-back-files.ts';
import { receiveSnapshotStep } from './receive.ts';
import { saveFlagsToKubeadmConfigStep } from './record-settings.ts';
import { replaceAddressesStep } from './replace-addresses.ts';
import { withAddOnRestart } from './restart-add-ons.ts';
import { restartKubeletStep } from './restart-kubelet.ts';
import { safetySnapshotStep } from './safeguard.ts';
import { saveOldDataStep } from './save-old-data.ts';
import { moveOldMemberDataStep } from './set-aside.ts';
import { needsOwnMember, waitForMembersStep } from './settle.ts';
import { applyFinalMemberListStep, startComponentStep, startWorkloadsStep, stopWorkloadsStep } from './start.ts';
import type { ConnectedStepContext, StepDriverWithoutUndo, StepDriver } from './step.ts';
import {
  updateConfigMapAddressesStep,
  publishRenewedCaStep,
  recordClusterUidStep,
  updateClusterObjectsStep,
} from './update-records.ts';
import { failIfEtcdCrashes } from './watch-exits.ts';
import { etcdWriteTestStep } from './write.ts';

const drivers: { readonly [Kind in StepKind]: StepDriver<Kind> | StepDriverWithoutUndo<Kind> } = {
  receive: receiveSnapshotStep,
  safeguard: safetySnapshotStep,
  'save-old-data': saveOldDataStep,
  build: buildDataDirStep,
  'force-new-cluster': forceNewClusterStep,
  rehearse: dryRunDataSwapStep,
  stop: stopWorkloadsStep,
  exchange: swapDataDirStep,
  'exchange-configuration': withAddOnRestart(exchangeConfigurationStep),
  fence: fenceNodesStep,
  'lift-fence': unfenceNodeStep,
  'set-aside': moveOldMemberDataStep,
  'own-data': fixOwnershipStep,
  'member-remove': memberRemoveStep,
  'member-add': memberAddStep,
  'member-update': failIfEtcdCrashes(memberUpdateStep),
  'replace-addresses': withAddOnRestart(replaceAddressesStep),
  'move-records': updateConfigMapAddressesStep,
  'catch-up': waitForMemberCatchUpStep,
  'member-promote': memberPromoteStep,
  start: startWorkloadsStep,
  'list-members': applyFinalMemberListStep,
  check: failIfEtcdCrashes(checkClusterStep),
  compact: compactStep,
  defragment: defragmentStep,
  disarm: disarmAlarmsStep,
  write: etcdWriteTestStep,
  canary: apiServerWriteTestStep,
  'record-cluster': recordClusterUidStep,
  'restart-kubelet': restartKubeletStep,
  'issue-certificates': issueCertificatesStep,
  'exchange-certificates': withAddOnRestart(swapInStagedCertificatesStep),
  'issue-kubeconfigs': issueKubeconfigsStep,
  'stage-authorities': stageCaCertificatesStep,
  'exchange-files': withAddOnRestart(swapInStagedFilesStep),
  'publish-authority': publishRenewedCaStep,
  'fetch-authority': copyCaFromPeerStep,
  'kubeadm-join': kubeadmJoinStep,
  'draft-configuration': writeDraftConfigStep,
  'put-back-files': revertFilesStep,
  'start-component': startComponentStep,
  settle: failIfEtcdCrashes<'settle'>(waitForMembersStep, needsOwnMember),
  'await-settings': waitForEtcdSettingsStep,
  'record-settings': saveFlagsToKubeadmConfigStep,
  'publish-control-plane': publishControlPlaneStep,
  'update-records': updateClusterObjectsStep,
};

/** A step with its driver. */
export interface ExecutableStep {
  readonly apply: (context: ConnectedStepContext) => Promise<unknown>;
  readonly undo: (context: ConnectedStepContext) => Promise<void>;
}

export function toExecutableStep(step: Step): ExecutableStep {
  // The table maps each kind to its own driver, but the compiler can't track that through a union.
  type Run = (step: Step, context: ConnectedStepContext) => Promise<void>;
  const driver = drivers[step.kind] as { readonly apply: Run; readonly undo?: Run };
  return { apply: (context) => driver.apply(step, context), undo: async (context) => driver.undo?.(step, context) };
}
