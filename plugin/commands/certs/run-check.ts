import type { ExitCode } from '../../../core/failure.ts';
import { healthFacts, inspect, quickConnectMs } from '../../cluster/inspect.ts';
import { minimalRenewalScope, renewCommand } from '../../cluster/renew-command.ts';
import type { CommandInput } from '../../connect/context.ts';
import { buildCertificatesDocument, exitCodeOfCertificates } from '../../repairs/certs/certificate-rows.ts';
import { parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { renderCertificates } from './view.ts';

/** `certs check`: every certificate on every node; the exit code says whether one needs attention. */
export async function runCheck({
  flags,
  context: { terminal, signal },
  open,
}: CommandInput<{ readonly output?: string; readonly etcd?: string }>): Promise<ExitCode> {
  const format = parseOutputFormat(flags.output, ['wide', 'json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the nodes');
  const connection = await open();
  progress.wait(`checking ${connection.nodes.length} ${connection.nodes.length === 1 ? 'node' : 'nodes'}`);
  const inspection = await inspect(connection, healthFacts, { signal, connectWithinMs: quickConnectMs(connection) });
  progress.end();
  const document = buildCertificatesDocument(inspection);
  const { widthColumns, paint } = terminal;
  // We don't renew the certificates of an etcd that the API server doesn't use.
  const renewal = flags.etcd === undefined ? minimalRenewalScope(inspection) : undefined;
  terminal.printAdvice(
    renderCertificates(document, { format, next: renewal && renewCommand(renewal), widthColumns, paint }),
    format,
  );
  return exitCodeOfCertificates(document);
}
