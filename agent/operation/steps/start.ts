import { Deadline } from '../../../core/base/time/deadline.ts';
import { advise, Failure, messageOf } from '../../../core/base/errors/failure.ts';
import { requestText } from '../../../core/base/network/http.ts';
import { isOperationIdOfKind } from '../../../core/cluster/operation/kinds.ts';
import type { ApiServerEndpoint, StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { type Workload, isEtcd, isHeldPod } from '../../../core/cluster/operation/workload.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { createKubernetesClient } from '../../api-server/kubernetes-client.ts';
import { releaseExpiredLeaderLeases } from '../../api-server/leases.ts';
import { waitForApiServerReady } from '../../api-server/send-request.ts';
import { withEtcdServers } from '../../api-server/etcd-servers.ts';
import { withLongerStartupProbe } from '../../config-files/edit-probe.ts';
import { createEtcdFlagEditor } from '../../control/etcd-configuration.ts';
import { holdPodWithoutRuntime } from '../../control/hold-pod.ts';
import { findWorkloadStopBlockers } from '../../control/stop-blockers.ts';
import { startsWithoutBackOff } from '../../runtime/back-off.ts';
import { assertMemberDataPresent } from './move-data.ts';
import { restartAddOns } from './restart-add-ons.ts';
import { restartKubeletStep } from './restart-kubelet.ts';
import { isOwnMemberOut } from './settle.ts';
import type { StepDriver, StepDriverWithoutUndo, StepContext } from './step.ts';
import { assertEtcdAcceptsSettings, abortOnCrashLoop, watchedApiServer, watchedEtcd } from './watch-exits.ts';
import { startUnit } from '../../control/start-unit.ts';

/**
 * Undo uses a short grace period: an API server without its etcd takes 30 s to shut down, and the new state is being
 * discarded anyway.
 */
const undoGraceSeconds = 2;
/** Long enough to restart a kubelet that has overlooked a manifest. */
const kubeletStartTimeoutMs = 15_000;

/**
 * Starts the stopped workloads: etcd with the new cluster's flags, and the API server with the new members. Undo stops
 * them and reverts the manifests.
 */
export const startWorkloadsStep: StepDriver<'start'> = {
  apply: async (step, context) => {
    const { workloads, apiServer, servesAt } = step;
    await Promise.all(
      workloads.map((workload) =>
        context.control(workload).start({ ...context, edit: configurationEditOf(workload, step) }),
      ),
    );
    const mayMemberStayDown = step.unlessMemberIsOut === true;
    if (!mayMemberStayDown && workloads.some(({ component }) => component === 'etcd')) {
      await assertEtcdAcceptsSettings(context);
    }
    if (servesAt !== undefined) {
      // Only show an exit here. The step that needs this member fails on it.
      const etcd = { ...watchedEtcd(context), graceMs: Infinity };
      await abortOnCrashLoop(etcd, context, (watchContext) => waitForHttp(servesAt, watchContext));
    }
    if (apiServer === undefined || (mayMemberStayDown && (await isOwnMemberOut(context)))) return;
    await abortOnCrashLoop(watchedApiServer(workloads, context), context, (watchContext) =>
      waitForApiServerReady(apiServer, watchContext),
    );
    if (step.releasesLeases === true) await releaseLeases(apiServer, context);
  },

  undo: async ({ workloads }, context) => {
    await Promise.all(workloads.map((workload) => context.control(workload).undoStart(undoGraceSeconds, context)));
  },
};

/** Short, so that a webhook that is down can't delay the controllers' start. */
const releaseTimeoutMs = 2_000;

async function releaseLeases(apiServer: ApiServerEndpoint, { root, node, signal }: StepContext): Promise<void> {
  using deadline = new Deadline(releaseTimeoutMs, signal);
  const api = createKubernetesClient(
    apiServer,
    { root, signal: deadline.signal },
    (what) => new Failure({ reason: 'api-server-not-ready', what, node }),
  );
  await releaseExpiredLeaderLeases(api);
}

/** The edit to the workload's configuration: etcd's flags, or the API server's list of etcd servers. */
export function configurationEditOf(
  workload: Workload,
  { etcdFlags, etcdServers, copiesFirst }: Pick<StepOfKind<'start'>, 'etcdFlags' | 'etcdServers' | 'copiesFirst'>,
): ((text: string) => string) | undefined {
  if (workload.component === 'kube-apiserver') {
    return etcdServers && ((text) => withEtcdServers(text, etcdServers, workload));
  }
  const editor = etcdFlags && createEtcdFlagEditor(workload);
  const edit = editor && ((text: string) => editor.withFlags(text, etcdFlags));
  if (copiesFirst !== true || workload.by !== 'static-pod') return edit;
  return (text) => withLongerStartupProbe(edit?.(text) ?? text, workload.file);
}

/** Stops the workloads and keeps the kubelet from restarting them. Undo starts them again unchanged. */
export const stopWorkloadsStep: StepDriver<'stop'> = {
  apply: async ({ workloads, graceSeconds, startsAgain, withoutRuntime }, context) => {
    if (withoutRuntime === true && workloads.every((workload) => workload.by === 'static-pod')) {
      await holdPodWithoutRuntime(workloads, context);
      return;
    }
    // Check first that the containers can be stopped. Otherwise, moving the manifests away would leave the control
    // plane half stopped.
    const [blocker] = await findWorkloadStopBlockers(workloads, context, { isPermanent: !startsAgain });
    if (blocker !== undefined) throw blocker;
    // Refuse to stop an etcd whose open files have been moved or deleted. If that was already so during planning, the
    // user has been warned, and `startsAgain` is false.
    if (startsAgain && workloads.some(isEtcd)) await assertDataAttached(context);
    await Promise.all(workloads.map((workload) => context.control(workload).stop(graceSeconds, context)));
  },

  undo: async ({ workloads, startsAgain, servesAt }, context) => {
    const previouslyRunning = workloads.filter((workload) => !isHeldPod(workload));
    if (!startsAgain || previouslyRunning.length === 0) return;
    // Limit the wait when rolling back `member start`. The member was already down before, so its pod may never start,
    // and waiting would keep the operation open.
    const givesUpAfterMs = isOperationIdOfKind('member-start', context.operation) ? kubeletStartTimeoutMs : undefined;
    await Promise.all(
      previouslyRunning.map((workload) => context.control(workload).start({ ...context, givesUpAfterMs })),
    );
    if (servesAt !== undefined) await waitForHttp(servesAt, context);
  },
};

/** Throws if etcd's open files have been moved or deleted, which may have happened since the plan was made. */
async function assertDataAttached({ isEtcdDetached, node }: StepContext): Promise<void> {
  if ((await isEtcdDetached?.()) !== true) return;
  throw new Failure({
    reason: 'data-detached',
    node,
    what: 'etcd was not stopped, because its open files have been moved or deleted',
    why: 'it would lose its current data at its next start',
    next: advise`do not restart etcd or the node; see how to keep the data: $ kubectl etcd doctor`,
  });
}

/**
 * Makes systemd or the kubelet start a component now, instead of after a back-off. Doesn't check that it stays up,
 * because a failure would leave the operation open and block the next repair.
 */
export const startComponentStep: StepDriverWithoutUndo<'start-component'> = {
  apply: async ({ runsAs, startsEtcdOn, isRunning }, context) => {
    await assertMemberDataPresent(startsEtcdOn, context.root);
    if (runsAs.by === 'systemd') {
      await restartUnit(runsAs.unit, context);
      return undefined;
    }
    if (isRunning === true) return await restartAddOns([runsAs], context);
    context.progress(`starting ${runsAs.container}`);
    // Restart the kubelet if it doesn't start the container: without an API server, it may never notice the change
    // (k8s#105543). Running containers survive a kubelet restart.
    if (!(await startsWithoutBackOff(runsAs, context))) await restartUnit('kubelet.service', context);
    return undefined;
  },
};

async function restartUnit(unit: string, { run, progress }: StepContext): Promise<void> {
  progress(`starting ${unit}`);
  await run(['systemctl', 'daemon-reload']).catch(() => undefined);
  await startUnit(unit, ['restart', '--no-block'], run);
}

/** Restarts etcd with its final configuration: the full member list, which may only be set after joining, and the usual startup probe. */
export const applyFinalMemberListStep: StepDriver<'list-members'> = {
  apply: async ({ workloads, etcdFlags, restartsKubelet }, context) => {
    const startStep = { kind: 'start', workloads, etcdFlags } as const;
    // Start again from the original configuration, which stays set aside.
    await startWorkloadsStep.undo(startStep, context);
    if (restartsKubelet === true) await restartKubeletStep.apply({ kind: 'restart-kubelet' }, context);
    await startWorkloadsStep.apply(startStep, context);
  },

  undo: ({ workloads, etcdFlags }, context) =>
    startWorkloadsStep.undo({ kind: 'start', workloads, etcdFlags }, context),
};

/** How long to wait for etcd to serve. It may have to load a large database first. */
const serveTimeoutMs = 30_000;
const requestTimeoutMs = 1_000;
const pollIntervalMs = 50;

/**
 * Waits for an HTTP response, since an open port isn't enough. Returns silently on timeout: the member check reports
 * the problem.
 */
async function waitForHttp(url: string, { signal, progress }: StepContext): Promise<void> {
  progress('waiting for etcd to serve');
  await pollUntil({ timeoutMs: serveTimeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
    if (hasTimedOut()) return undefined;
    using deadline = new Deadline(requestTimeoutMs, signal);
    try {
      await requestText(url, { agent: false, signal: deadline.signal });
      return undefined;
    } catch (error) {
      progress(`waiting for etcd to serve: ${deadline.hasPassed ? `no answer at ${url}` : messageOf(error)}`);
      return keepPolling;
    }
  });
}
