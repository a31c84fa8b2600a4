/** Reconnects workers to a control plane that has replaced their old one. */
import { inLines } from '../../core/base/errors/advice.ts';
import { advise, Failure, catchFailure, formatFailureSummary } from '../../core/base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../core/base/time/poll.ts';
import type { PublicationReport } from '../../core/base/protocol/certificates.ts';
import type { ClusterConnection } from '../connect/agent/connection.ts';
import type { CommandContext } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import { cutOffWorkers, fetchPublicationReport, guessWorkerLogins } from './publication.ts';
import { renewWorkerCertificates } from './workers.ts';

const renewedWorkerTimeoutMs = 60_000;
/**
 * How long to wait for workers that we didn't renew. A kubelet that can still connect renews its lease every ten
 * seconds.
 */
const otherWorkerTimeoutMs = 12_000;

/**
 * Gives the workers in --ssh the new CA, address and credentials, and prints the commands for the others.
 * @returns `failed` if an object is still outdated or a named worker is still cut off, and `left-to-user` if only other
 * workers may be cut off.
 */
export async function reconnectWorkers(
  connection: ClusterConnection,
  context: CommandContext,
): Promise<'done' | 'left-to-user' | 'failed'> {
  const { terminal, signal } = context;
  const report = await catchFailure(renewAndWait(connection, context)).catch((error: unknown) => {
    if (!signal.aborted) throw error;
    return undefined;
  });
  if (report === undefined || report instanceof Failure) {
    const why = signal.aborted ? 'interrupted' : formatFailureSummary(report);
    terminal.doubt(advise`the workers were not checked (${why}); check them: $ kubectl etcd doctor`);
    signal.throwIfAborted();
    return (connection.ssh?.workers.length ?? 0) > 0 ? 'failed' : 'left-to-user';
  }
  const disconnectedWorkers = cutOffWorkers(report);
  const hasFailed =
    report.outdated.length > 0 ||
    report.outcomes.some(
      (outcome) => outcome instanceof Failure || disconnectedWorkers.some(({ name }) => name === outcome),
    );
  if (disconnectedWorkers.length === 0) return hasFailed ? 'failed' : 'done';
  const sshDestinations = guessWorkerLogins(disconnectedWorkers, connection.ssh?.nodes ?? []);
  terminal.note(
    inLines([
      `Still to do: ${disconnectedWorkers.map(({ name }) => name).join(', ')} cannot connect to the new control plane. Kubernetes evicts a silent node's pods after five minutes.`,
      advise`To reconnect the workers: $ kubectl etcd certs workers --ssh ${sshDestinations.join()}`,
      advise`For a worker without SSH, save a script and run it there as root: $ kubectl etcd certs workers --script NODE > reconnect.sh`,
    ]),
  );
  return hasFailed ? 'failed' : 'left-to-user';
}

async function renewAndWait(
  connection: ClusterConnection,
  { terminal, signal }: CommandContext,
): Promise<PublicationReport & { readonly outcomes: readonly (string | Failure)[] }> {
  const initialReport = await fetchPublicationReport(connection, signal);
  if (!initialReport.wasReplaced) return { ...initialReport, cutOff: [], outcomes: [] };
  using progress = new Progress(terminal, 'reconnecting the workers');
  const outcomes = [...(await renewWorkerCertificates(connection.ssh?.workers ?? [], connection, signal)).values()];
  const startMs = performance.now();
  const report = await pollUntil(
    { timeoutMs: renewedWorkerTimeoutMs, intervalMs: 1_000, signal },
    async (hasTimedOut) => {
      const currentReport = await fetchPublicationReport(connection, signal);
      const waitsForAllWorkers = performance.now() - startMs < otherWorkerTimeoutMs;
      const hasPendingWorker = cutOffWorkers(currentReport).some(
        ({ name }) => waitsForAllWorkers || outcomes.includes(name),
      );
      return hasPendingWorker && !hasTimedOut() ? keepPolling : currentReport;
    },
  );
  progress.end();
  for (const outcome of outcomes) {
    if (outcome instanceof Failure) terminal.doubt(outcome.message);
    else terminal.note(`${outcome}: its kubelet has new credentials, and was restarted`);
  }
  return { ...report, outcomes };
}
