import { inLines } from '../../../core/base/errors/advice.ts';
import { scheduleApi } from '../../../core/api/routes/backups.ts';
import {
  advise,
  catchFailure,
  exitCode,
  Failure,
  formatFailureSummary,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import { quotedCommand, withStartLimitReset } from '../../../core/base/text/shell.ts';
import { requestBackupWithProgress } from '../../backups/save/request-backup.ts';
import { saveFromUndamagedMember } from '../../backups/save/from-undamaged-member.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { getOrOpenSshLogin } from '../../connect/ssh/agent-over-ssh.ts';
import { guessSshAsRoot } from '../../connect/ssh/guess-destinations.ts';
import { adviceForMovedKubeconfig } from '../../operation/dead-kubeconfig.ts';
import { awaitWholeCluster, printEnding } from '../../operation/ending.ts';
import { Progress } from '../../report/progress.ts';
import { reconnectWorkers } from '../../workers/reconnect.ts';
import type { RebuildInputs } from './rebuild-inputs.ts';

interface FinishDependencies {
  readonly connection: ClusterConnection;
  readonly context: CommandContext;
}

/**
 * Reconnects the workers, takes a first backup, and prints the remaining manual steps.
 * @returns 3 if a worker lacks its new credentials.
 */
export async function finishRebuild(rebuild: RebuildInputs, dependencies: FinishDependencies): Promise<ExitCode> {
  const { terminal } = dependencies.context;
  const areWorkersConnected = await finishWorkers(rebuild, dependencies);
  const unjoinedWorkers = rebuild.workers.filter(({ joined }) => joined === undefined).map(({ name }) => name);
  if (unjoinedWorkers.length > 0) {
    terminal.note(
      advise`Still to do: ${unjoinedWorkers.join(', ')} must join again. On a control-plane node, print the command for that: $ kubeadm token create --print-join-command`,
    );
  }
  await takeFirstBackup(dependencies);
  if (!rebuild.backup.snapshot.hasAgents) {
    terminal.note(advise`Next, let Kubernetes manage the agents: $ kubectl etcd install`);
  }
  return areWorkersConnected && unjoinedWorkers.length === 0 ? exitCode.done : exitCode.degraded;
}

/** Ends like any other repair. @param works whether the rebuild's own checks have passed. */
export async function printRebuildEnding(
  { backup, machines, keys, oldNode, endpoint }: RebuildInputs,
  {
    connection,
    context,
    flags,
    works,
  }: FinishDependencies & { readonly flags: ConnectionFlags; readonly works: boolean },
): Promise<void> {
  const { done, wholeness, next } = await awaitWholeCluster({ done: 'Rebuilt', connection }, context);
  const gaps = works ? wholeness.gaps : [...wholeness.gaps, 'the problems above remain'];
  const currentHosts = machines.flatMap(({ name, address }) => [name, address]);
  const formerHosts = backup.cluster.nodes
    .flatMap(({ name, addresses, isControlPlane }) => (isControlPlane ? [name, ...addresses] : []))
    .filter((host) => !currentHosts.includes(host));
  // With a new CA, the user needs a new kubeconfig anyway, and the report says so.
  const kubeconfigAdvice =
    keys?.generated.includes('ca') === true
      ? undefined
      : await adviceForMovedKubeconfig({ from: oldNode.endpoint, to: endpoint, formerHosts }, { flags, context });
  const checkAgain = works ? undefined : advise`once they are solved: $ kubectl etcd doctor`;
  printEnding(context.terminal, {
    done,
    wholeness: { ...wholeness, gaps },
    next: kubeconfigAdvice ?? next ?? checkAgain,
  });
}

export function finishRehearsal({ name, machines }: RebuildInputs, { terminal }: CommandContext): ExitCode {
  terminal.note(
    inLines([
      `The rehearsal has succeeded: ${name} is up, without workers or backups.`,
      advise`To look at it, log in to ${machines[0]?.destination ?? ''}, and run as root: $ kubectl-etcd status`,
      "When you are done, erase its machines. They hold the original's keys and Secrets.",
    ]),
  );
  return exitCode.done;
}

/**
 * @returns false if a worker still lacks its new credentials, or if a worker listed in --ssh didn't get the API
 * servers' new address.
 */
export async function finishWorkers(
  rebuild: RebuildInputs,
  { connection, context }: FinishDependencies,
): Promise<boolean> {
  const { backup, machines, keys, oldNode, endpoint } = rebuild;
  // A rehearsal leaves the workers alone, because they belong to the original cluster.
  if (rebuild.rehearsal !== undefined) return true;
  const joinedWorkers = rebuild.workers.filter(({ joined }) => joined !== undefined);
  const workers = await Promise.all(
    joinedWorkers.map(async ({ destination }) => ({
      ...(await getOrOpenSshLogin(destination, context)),
      machine: destination,
    })),
  );
  const controlPlaneDestinations = machines.map(({ destination }) => destination);
  // Also reconnect the workers when resuming: the interrupted run may have generated a new CA, even if this run has
  // found the old CA.
  const isResumed = machines.some(({ operation }) => operation !== undefined);
  if (keys !== undefined && (keys.generated.includes('ca') || isResumed)) {
    return (
      (await reconnectWorkers({ ...connection, ssh: { nodes: controlPlaneDestinations, workers } }, context)) === 'done'
    );
  }
  if (endpoint === oldNode.endpoint) return true;
  const sedExpression = `s#https://${oldNode.endpoint.replace(/[[\]]/g, '\\$&')}#https://${endpoint}#`;
  const updateCommand = withStartLimitReset(
    'kubelet',
    quotedCommand`sed -i.before-rebuild ${sedExpression} /etc/kubernetes/kubelet.conf && grep -F ${`https://${endpoint}`} /etc/kubernetes/kubelet.conf && systemctl restart kubelet`,
  );
  const results = await Promise.all(
    workers.map(({ root }) => catchFailure(root.run(['/bin/sh', '-c', updateCommand]))),
  );
  const updatedNodes = results.flatMap((result, index) =>
    result instanceof Failure || result.code !== 0 ? [] : (joinedWorkers[index]?.joined?.node ?? []),
  );
  const { terminal } = context;
  for (const node of updatedNodes) terminal.note(`${node}: its kubelet has the new address, and was restarted`);
  const remainingWorkers = backup.cluster.nodes.filter(
    ({ name, isControlPlane }) => !isControlPlane && !updatedNodes.includes(name),
  );
  if (remainingWorkers.length > 0) {
    terminal.note(`The workers still look for the API servers at ${oldNode.endpoint}. Run this for each:`);
  }
  for (const { name, addresses } of remainingWorkers) {
    terminal.note(advise`  $ ssh ${guessSshAsRoot(addresses[0] ?? name, updateCommand)}`);
  }
  return updatedNodes.length === workers.length;
}

/** Runs one of the old cluster's backup schedules now. Later runs happen automatically. */
async function takeFirstBackup({ connection, context }: FinishDependencies): Promise<void> {
  const { terminal, signal } = context;
  using progress = new Progress(terminal, 'saving a first backup');
  let suggestedCommand = 'kubectl etcd schedule status';
  try {
    const schedulesRequest = scheduleApi.list.request();
    const { schedules } = await askAnyAgent(connection, schedulesRequest, signal);
    const schedule = schedules.find(({ paused }) => paused !== true);
    if (schedule === undefined) {
      progress.end();
      terminal.doubt(
        advise`no schedule makes backups; to set one up: $ kubectl etcd install --backup-to s3://BUCKET/PREFIX --every 2h`,
      );
      return;
    }
    suggestedCommand = quotedCommand`kubectl etcd schedule run ${schedule.name}`;
    const request = scheduleApi.run.request({ body: { schedule: schedule.name, by: defaultAccessFileOwner() } });
    const { name } = await saveFromUndamagedMember({ connection, context }, (node) =>
      requestBackupWithProgress({ connection, node, request, progress, signal }),
    );
    progress.end();
    terminal.note(
      advise`Saved ${name} to ${schedule.store}; scheduled backups continue: $ kubectl etcd schedule status`,
    );
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof Failure)) throw error;
    progress.end();
    const why = formatFailureSummary(error);
    terminal.doubt(`the cluster is up, but has no backup yet: ${why}\nOnce that works: ${suggestedCommand}`);
  }
}
