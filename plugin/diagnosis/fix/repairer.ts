/** Plans and runs repairs for `doctor`, using the same functions as the standalone repair commands. */
import { PassThrough, Writable } from 'node:stream';
import type { ExitCode, Failure } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import type { Cluster } from '../../cluster/cluster.ts';
import { type ConnectMode, openCluster } from '../../command-line/open-cluster.ts';
import type { ClusterAccessFlags, CommandContext, CommandInput } from '../../connect/context.ts';
import { remedyAssumptions } from '../weigh-remedy.ts';
import type { Proposal, Propose, Refusal, RunContext, RepairSources } from '../../operation/propose.ts';
import type { Conditions } from '../../operation/run-repair.ts';
import type { Repair } from '../../repairs/repair.ts';
import type { ConfirmationFlags } from '../../report/ask.ts';
import { Progress } from '../../report/progress.ts';
import { Terminal } from '../../report/terminal.ts';
import { RecentRecovery } from './recent-recovery.ts';

/**
 * The result of planning a repair. `failure` is set if the planner refused, and `effects` if it got far enough to know
 * what the plan would do.
 */
export interface PlannerAnswer {
  readonly failure?: Failure | undefined;
  readonly effects?: Refusal['effects'];
}

export interface Repairer {
  /** Plans a repair to see whether it is possible. Changes nothing, and prints nothing. */
  readonly ask: (repair: Repair, cluster: Cluster) => Promise<PlannerAnswer>;
  /** Shows a current plan, and runs it once confirmed. @throws {Failure} if it is refused or fails. */
  readonly run: (repair: Repair, cluster: Cluster, options: Conditions & ConfirmationFlags) => Promise<ExitCode>;
}

export function createRepairer({
  flags,
  context,
  open,
}: CommandInput<ClusterAccessFlags & { readonly fix?: boolean; readonly ssh?: readonly string[] }>): Repairer {
  const isOverSsh = (flags.ssh ?? []).length > 0;
  const createOpener = (repair: Repair, commandContext: CommandContext) => {
    // For `replace`, --ssh names the machine to set up, and not how to reach the nodes.
    const machines = ('ssh' in repair && repair.kind !== 'replace' ? repair.ssh : undefined) ?? [];
    return isOverSsh
      ? open
      : () => openCluster({ connect: connectModeOf(repair), machines, flags, context: commandContext });
  };
  const recentRecovery = new RecentRecovery();
  const planRepair = async (repair: Repair, cluster: Cluster) => {
    // Use a silent, non-interactive terminal. The user has already seen the connection messages, and shouldn't be asked
    // to log in just so that we can check advice.
    const terminal = capturingTerminal(() => undefined);
    await using resources = new AsyncDisposableStack();
    using progress = new Progress(terminal, '');
    const { environment, signal } = context;
    const sources = {
      environment,
      signal,
      resources,
      progress,
      access: flags,
      consent: { isStrict: true },
      assumes: remedyAssumptions(repair, cluster),
    };
    // With `--fix`, read the nodes again, because we will act on the answer. A rebuild is rehearsed only when it runs.
    const cachedCluster = flags.fix === true && repair.kind !== 'rebuild' ? undefined : cluster;
    const proposal = await propose(repair, cluster, {
      ...sources,
      cachedCluster,
      open: once(createOpener(repair, { ...context, terminal })),
    });
    if (cachedCluster === undefined) recentRecovery.keep(repair, cluster, proposal);
    return proposal;
  };
  // Over SSH, plan one repair at a time, because sshd allows only ten sessions on a connection.
  const queue = isOverSsh ? new SerialQueue() : undefined;
  return {
    ask: (repair, cluster) => queue?.run(() => planRepair(repair, cluster)) ?? planRepair(repair, cluster),
    run: async (repair, cluster, options) => {
      const { runRepair } = await import('../../operation/run-repair.ts');
      const { defineRepair } = await import('../../operation/propose.ts');
      const draft = recentRecovery.take(repair, cluster);
      // A reused plan is reviewed again, under this run's consent, and gets a connection that can talk to the user.
      const proposeToRun: Propose<Repair> =
        draft === undefined
          ? (_, sources) => propose(repair, cluster, { ...sources, access: flags })
          : defineRepair(async (_, sources) => ({ ...draft, connection: await sources.open() }));
      // Don't pass on doctor's --allow-data-loss, which only affects the choice of remedy. Each remedy specifies for
      // itself what it may lose.
      return await runRepair(proposeToRun, repair, {
        ...options,
        flags: options,
        context,
        open: createOpener(repair, context),
        consent: { isStrict: true, isAutomatic: true },
      });
    },
  };
}

/**
 * Chooses how a repair connects. doctor's own connection may go through the API server, so a repair that may stop the
 * API server needs a direct one.
 */
function connectModeOf({ kind }: Repair): ConnectMode | undefined {
  if (kind === 'save' || kind === 'disarm') return undefined;
  return ['move-leader', 'publish', 'renew-workers', 'renew-kubeconfig'].includes(kind) ? 'prefer-direct' : 'operation';
}

/** Calls the repair's planner. Planners are imported lazily, because a healthy cluster needs none. */
async function propose(repair: Repair, { deadNodes }: Cluster, sources: RepairSources): Promise<Proposal | Refusal> {
  switch (repair.kind) {
    case 'start':
      return (await import('../../repairs/member/start.ts')).proposeStart({ ...repair, dead: deadNodes }, sources);
    case 'move-leader':
      return (await import('../../repairs/member/change-role.ts')).proposeMoveLeader(repair, sources);
    case 'rejoin':
      return (await import('../../repairs/member/join.ts')).proposeRejoin(repair, sources);
    case 'add':
      return (await import('../../repairs/member/join.ts')).proposeAdd(repair, sources);
    case 'replace':
      return (await import('../../repairs/member/join.ts')).proposeReplace(repair, sources);
    case 'remove':
      return (await import('../../repairs/member/remove.ts')).proposeRemove(repair, sources);
    case 'fence':
      return (await import('../../repairs/member/fence.ts')).proposeFence({}, sources);
    case 'recover':
      return (await import('../../repairs/recover/recover.ts')).proposeRecover(repair, sources);
    case 'restore':
      return (await import('../../repairs/restore/restore.ts')).proposeRestore(repair, sources);
    case 'salvage':
      return (await import('../../repairs/salvage/salvage.ts')).proposeSalvage(repair, sources);
    case 'rebuild':
      return (await import('../../repairs/in-place/in-place.ts')).proposeInPlace(repair, sources);
    case 'readdress':
      return (await import('../../repairs/readdress/readdress.ts')).proposeReaddress(repair, sources);
    case 'renew':
      return (await import('../../repairs/certs/renew.ts')).proposeRenew(repair, sources);
    case 'renew-workers':
      return (await import('../../repairs/certs/workers.ts')).proposeRenewWorkers(repair, sources);
    case 'publish':
      return (await import('../../repairs/certs/publish.ts')).proposePublish(repair, sources);
    case 'renew-kubeconfig':
      return (await import('../../repairs/certs/kubeconfig.ts')).proposeKubeconfig(
        { ...repair, overwrite: repair.file !== undefined },
        sources,
      );
    case 'config-repair':
      return (await import('../../repairs/config-repair/repair.ts')).proposeConfigRepair(
        { ...repair, onlyIfBlamed: true },
        sources,
      );
    case 'config-set':
      return (await import('../../repairs/config/set.ts')).proposeConfigSet(repair, sources);
    case 'defrag':
      return (await import('../../repairs/defrag/defrag.ts')).proposeDefrag({}, sources);
    case 'disarm':
      return (await import('../../repairs/alarms.ts')).proposeDisarm({}, sources);
    case 'resume':
      return (await import('../../operation/resume/run-resume.ts')).proposeResume(repair, sources);
    case 'rollback':
      return (await import('../../operation/resume/run-rollback.ts')).proposeRollback(repair, sources);
    case 'save': {
      const { saveBeforeFix } = await import('./save-before-fix.ts');
      const run = ({ context }: RunContext) => saveBeforeFix(repair, { context, open: sources.open });
      return { is: 'action', lines: '', effects: [], objections: [], warnings: [], run };
    }
  }
}

/** A non-interactive terminal that passes all output to `onOutput`. */
export function capturingTerminal(onOutput: (text: string) => void): Terminal {
  const sink = new Writable({
    write: (chunk: Buffer, _, done) => {
      onOutput(chunk.toString());
      done();
    },
  });
  return new Terminal({ stdin: new PassThrough(), stdout: sink, stderr: sink, env: {} });
}
