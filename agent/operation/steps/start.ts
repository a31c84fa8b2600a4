import type { StepOfKind } from '../../../core/operation/plan.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import { waitForApiServerReady } from '../../api-server/ask-api-server.ts';
import { withEtcdServers } from '../../api-server/etcd-servers.ts';
import { withLongerStartupProbe } from '../../config-files/edit-probe.ts';
import { createEtcdFlagEditor } from '../../control/etcd-configuration.ts';
import { isOwnMemberOut } from './settle.ts';
import type { StepDriver } from './step.ts';
import { waitForHttp } from './until-serves.ts';
import { assertEtcdAcceptsSettings, unlessItKeepsExiting, watchedApiServer } from './watch-exits.ts';

/**
 * Undo uses a short grace period: an API server without its etcd takes 30 s to shut down, and the new state is being
 * discarded anyway.
 */
const graceSeconds = 2;

/**
 * Starts the stopped workloads: etcd with the new cluster's flags, and the API server with the new members. Undo stops
 * them and reverts the manifests.
 */
export const startWorkloadsStep: StepDriver<'start'> = {
  apply: async (step, context) => {
    const { workloads, apiServer, servesAt } = step;
    await Promise.all(
      workloads.map((each) => context.control(each).start({ ...context, edit: configurationEditOf(each, step) })),
    );
    const mayStayOut = step.unlessMemberIsOut === true;
    if (!mayStayOut && workloads.some(({ component }) => component === 'etcd'))
      await assertEtcdAcceptsSettings(context);
    if (servesAt !== undefined) await waitForHttp(servesAt, context);
    if (apiServer === undefined || (mayStayOut && (await isOwnMemberOut(context)))) return;
    await unlessItKeepsExiting(watchedApiServer(workloads, context), context, (watching) =>
      waitForApiServerReady(apiServer, watching),
    );
  },

  undo: async ({ workloads }, context) => {
    await Promise.all(workloads.map((each) => context.control(each).undoStart(graceSeconds, context)));
  },
};

/** The edit to the workload's configuration: etcd's flags, or the API server's list of etcd servers. */
export function configurationEditOf(
  workload: Workload,
  { etcdFlags, etcdServers, copiesFirst }: Pick<StepOfKind<'start'>, 'etcdFlags' | 'etcdServers' | 'copiesFirst'>,
): ((text: string) => string) | undefined {
  if (workload.component === 'kube-apiserver')
    return etcdServers && ((text) => withEtcdServers(text, etcdServers, workload));
  const configuration = etcdFlags && createEtcdFlagEditor(workload);
  const edit = configuration && ((text: string) => configuration.withFlags(text, etcdFlags));
  if (copiesFirst !== true || workload.by !== 'static-pod') return edit;
  return (text) => withLongerStartupProbe(edit?.(text) ?? text, workload.file);
}
