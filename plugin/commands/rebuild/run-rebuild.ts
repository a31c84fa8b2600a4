/** `rebuild`: recreates a cluster's control plane on new machines from its backup. Running it again resumes it. */
import { hostname } from 'node:os';
import {
  advise,
  refusalFailure,
  wrongUsage,
  wrongUsageFailure,
  type ExitCode,
  type Failure,
} from '../../../core/base/errors/failure.ts';
import { checkRecipients } from '../../../core/backups/seal/age-header.ts';
import type { UnconnectedInput } from '../../connect/context.ts';
import { proposeRebuild } from '../../repairs/rebuild/rebuild.ts';
import { toFlags } from '../../repairs/repair.ts';
import { validateConfirmationFlags } from '../../report/ask.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { connectToMachines } from '../../deliver/machines/connect.ts';
import { isLocalDestination } from '../../deliver/machines/this-machine.ts';
import { runRepair } from '../../operation/run-repair.ts';
import { checkCluster } from '../../diagnosis/rebuilt-cluster.ts';
import type { RebuildFlags } from './flags.ts';
import { parseEndpointFlag, parseFromFlag } from './parse-flags.ts';

export async function runRebuild({ flags, context }: UnconnectedInput<RebuildFlags>): Promise<ExitCode> {
  validateConfirmationFlags(flags);
  const [inPlaceFlag] = toFlags(flags, 'dead', 'differentCluster', 'allowDataLoss');
  if (inPlaceFlag !== undefined) {
    throw wrongUsage(`${inPlaceFlag} needs --in-place`, 'add --in-place, or omit that flag');
  }
  const { from: snapshotSource, encryptTo } = flags;
  const destinations = flags.ssh?.length ? flags.ssh : [hostname()].filter(isLocalDestination);
  if (snapshotSource === undefined || destinations.length === 0) throw missingArgumentsFailure();
  if (encryptTo !== undefined) await checkRecipients(encryptTo);
  const { snapshotRef, store } = parseFromFlag(snapshotSource);
  const newEndpoint = flags.endpoint === undefined ? undefined : parseEndpointFlag(flags.endpoint);
  const open = () =>
    snapshotSource.startsWith('node://')
      ? connectToMachines(destinations, { flags, context, connectNormally: rejectWithoutCluster })
      : rejectWithoutCluster();
  const request = { snapshotRef, destinations, newEndpoint, flags: { ...flags, ...omitUndefined({ store }) }, context };
  return await runRepair(proposeRebuild, { ...request, checkCluster }, { flags, context, open });
}
function missingArgumentsFailure(): Failure {
  return wrongUsageFailure({
    reason: 'wrong-usage',
    what: 'rebuild needs a backup and machines',
    why: 'you can omit --ssh only as root on a new machine that has kubeadm and a kubelet',
    next: advise`$ kubectl etcd rebuild --snapshot s3://BUCKET/PREFIX --ssh root@cp1,root@cp2,root@cp3\nor, on the cluster's own machines: $ kubectl etcd rebuild --in-place`,
  });
}

/** Refuses to connect through the kubeconfig, whose cluster is either gone or not the one being rebuilt. */
function rejectWithoutCluster(): Promise<never> {
  return Promise.reject(
    refusalFailure({
      reason: 'no-cluster',
      what: 'cannot look up a store by name without a cluster',
      next: 'give the URL of the store: --snapshot s3://BUCKET/PREFIX',
    }),
  );
}
