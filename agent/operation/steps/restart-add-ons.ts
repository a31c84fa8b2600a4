import { setTimeout as sleep } from 'node:timers/promises';
import { Failure, catchFailure } from '../../../core/base/errors/failure.ts';
import type { AddOnContainer } from '../../../core/cluster/operation/add-ons.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { parseManifest } from '../../config-files/static-manifest.ts';
import { findMissingImage } from '../../control/static-pod-control.ts';
import { startsWithoutBackOff } from '../../runtime/back-off.ts';
import { openRuntime } from '../../runtime/cri.ts';
import { findKubeletCommandLine } from '../../runtime/kubelet.ts';
import { kubeletContainerLabels } from '../../runtime/logs/pod-logs.ts';
import type { StepContext, StepDriver } from './step.ts';

/** Gives kube-vip time to release its virtual IP address before it is killed. */
const graceSeconds = 5;
/**
 * How long to wait before stopping a newly created container. The kubelet lists containers once a second. If a
 * container starts and exits between two listings, the kubelet waits a minute before replacing it.
 */
const kubeletNoticeDelayMs = 2_000;

type Context = Pick<StepContext, 'root' | 'node' | 'signal' | 'progress'>;
type Restarts = Pick<StepOfKind<FileReplacingKind>, 'restarts' | 'restartsWhenUndone'>;
type FileReplacingKind = 'exchange-certificates' | 'exchange-configuration' | 'exchange-files' | 'replace-addresses';

export function withAddOnRestart<Kind extends FileReplacingKind>({ apply, undo }: StepDriver<Kind>): StepDriver<Kind> {
  return {
    apply: async (step, context) => {
      await apply(step, context);
      return await restartAddOns((step as Restarts).restarts ?? [], context);
    },
    undo: async (step, context) => {
      await undo(step, context);
      const result = await restartAddOns((step as Restarts).restartsWhenUndone ?? [], context);
      if (result !== undefined) context.progress(result.warning);
    },
  };
}

/**
 * Restarts the add-on containers. Returns a warning instead of failing, because etcd may be stopped at this point, and
 * an add-on must not keep it from starting again.
 */
export async function restartAddOns(
  containers: readonly AddOnContainer[],
  context: Context,
): Promise<{ readonly warning: string } | undefined> {
  const warnings = await Promise.all(
    containers.map(async (container) => {
      const outcome = await catchFailure(restart(container, context));
      const why = outcome instanceof Failure ? outcome.what : outcome;
      return why === undefined
        ? []
        : `check that ${container.container} on ${context.node} restarts and reads its new files: ${why}`;
    }),
  );
  return warnings.flat().length === 0 ? undefined : { warning: warnings.flat().join('\n') };
}

/**
 * Restarts an add-on's container, but leaves it running if it would be unable to start again.
 * @returns why the container hasn't restarted, or undefined on success.
 */
async function restart(addOn: AddOnContainer, context: Context): Promise<string | undefined> {
  const { root, progress, signal } = context;
  const policy = parseManifest(await root.readFile(addOn.file), addOn.file)?.spec.restartPolicy ?? 'Always';
  if (policy !== 'Always') return 'it was left alone, because its restartPolicy is not Always';
  if ((await findKubeletCommandLine(root)) === undefined) {
    return 'it was left alone, because the kubelet is not running';
  }
  if ((await findMissingImage(addOn, root)) !== undefined) {
    return 'it was left alone, because its image is not on the node';
  }
  progress(`restarting ${addOn.container}`);
  using runtime = await openRuntime(root);
  const listContainers = () => runtime.containers(kubeletContainerLabels(addOn));
  if ((await listContainers()).some(({ createdAt }) => Date.now() - Number(createdAt) / 1e6 < kubeletNoticeDelayMs)) {
    await sleep(kubeletNoticeDelayMs, undefined, { signal });
  }
  for (const { id, state } of await listContainers()) {
    if (state === 'running') await runtime.stopContainer(id, graceSeconds);
  }
  return (await startsWithoutBackOff(addOn, context)) ? undefined : 'the kubelet has not started it yet';
}
