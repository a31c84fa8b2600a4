/** The phases of a rebuild: sets up the machines, restores the data, reconnects the workers, and checks the result. */
import { exitCode, Failure, type ExitCode } from '../../../core/base/errors/failure.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { defineRepair, type RunContext } from '../../operation/propose.ts';
import { resumeOpenOperation } from '../../operation/resume/resume-open.ts';
import { provisionMachines, pullMissingImages } from './bring-up.ts';
import { finishRebuild, finishRehearsal, finishWorkers, printRebuildEnding } from './finish.ts';
import { prepareRebuild, type RebuildRequest } from './prepare-rebuild.ts';
import type { RebuildInputs } from './rebuild-inputs.ts';
import { restoreData } from './restore-data.ts';
import { rebuildStakes } from './show-plan.ts';

interface CheckedRebuildRequest extends RebuildRequest {
  /** Whether the rebuilt cluster works. The caller passes it in, because the diagnosis depends on the repairs. */
  readonly checkCluster: (
    rebuild: RebuildInputs,
    connection: ClusterConnection,
    context: CommandContext,
  ) => Promise<boolean>;
}

export const proposeRebuild = defineRepair(async (request: CheckedRebuildRequest, sources) => {
  const { rebuild, ...proposal } = await prepareRebuild(request, sources);
  const run = async ({ context, format }: RunContext) => {
    await pullMissingImages(rebuild, context);
    return await executeRebuild(rebuild, { ...request, context, format }).catch((error: unknown) => {
      throw error instanceof Failure && error.exit === exitCode.refused ? toResumableFailure(error) : error;
    });
  };
  return { is: 'action', ...proposal, stakes: rebuildStakes(rebuild), run };
});

async function executeRebuild(
  rebuild: RebuildInputs,
  { context, format, flags, checkCluster }: RunContext & CheckedRebuildRequest,
): Promise<ExitCode> {
  const { terminal, signal } = context;
  const [operationId] = rebuild.machines.flatMap(({ operation }) => operation ?? []);
  const isInProgress = operationId !== undefined;
  let connection = await provisionMachines(rebuild, { port: flags.port, context, isUnderWay: isInProgress });
  try {
    const isResumed = isInProgress && (await resumeOpenOperation(connection, { id: operationId, flags, context }));
    // The earlier attempt was discarded, so provision the machines again: this attempt may use different keys.
    if (!isResumed && isInProgress && rebuild.keys !== undefined) {
      connection = await provisionMachines(rebuild, { port: flags.port, context, isUnderWay: false });
    }
    if (!isResumed) await restoreData(connection, rebuild, { context, format });
  } catch (error) {
    // The advised commands must reach these machines, and not the cluster in the kubeconfig.
    const sshFlag = ['--ssh', rebuild.machines.map(({ destination }) => destination).join()] as const;
    terminal.runningCommand &&= { ...terminal.runningCommand, connection: [sshFlag] };
    if (signal.aborted) terminal.note('The machines stay set up. To continue, run the same command again.');
    // If an object couldn't be updated, finish setting up the workers anyway. The update may have been rejected by a
    // webhook that needs those workers.
    if (error instanceof Failure && error.cause instanceof Failure && error.cause.reason === 'records-not-updated') {
      await finishWorkers(rebuild, { connection, context });
    }
    throw error;
  }
  if (rebuild.rehearsal !== undefined) {
    return (await checkCluster(rebuild, connection, context)) ? finishRehearsal(rebuild, context) : exitCode.degraded;
  }
  if (rebuild.settings === undefined) terminal.note(declarationNote);
  const rebuildExitCode = await finishRebuild(rebuild, { connection, context });
  const works = await checkCluster(rebuild, connection, context);
  await printRebuildEnding(rebuild, { connection, context, flags, works });
  return works ? rebuildExitCode : exitCode.degraded;
}

/**
 * Turns a refusal from the restore into a resumable failure. A refusal would claim that nothing was changed, but the
 * machines already have the cluster's keys.
 */
function toResumableFailure(cause: Failure): Failure {
  const { reason, node, what, why } = cause;
  const steps = cause.steps.filter(({ role }) => role !== 'untouched');
  const nextSteps = [...steps, 'the machines stay set up, so run the same command again to continue'];
  return new Failure({ reason, node, why, what, next: nextSteps, cause, exit: exitCode.resumable });
}

const declarationNote =
  'If you deploy the agents from Git, they ignore the restored values until you apply your current ones with another backups.revision.';
