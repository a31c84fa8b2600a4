import { accessApi } from '../../../core/api/routes/access.ts';
import { advise, exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import { rememberRevocations } from '../../connect/agent/sync-access-stores.ts';
import type { CommandInput } from '../../connect/context.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { warnOfUnreachableNodes } from '../../report/unreachable-nodes.ts';

/** Revokes access files on all nodes: one agent tells the others. Exits with 3 if a node wasn't reached. */
export async function runAccessRevoke(
  options: CommandInput<{ readonly output?: string }> & { readonly name: string },
): Promise<ExitCode> {
  const { name, flags, context, open } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = await open();
  progress.wait(`telling ${formatCount(connection.nodes.length, 'node')}`);
  const request = accessApi.revoke.request({ body: { name, by: defaultAccessFileOwner() } });
  const reply = await askAnyAgent(connection, request, signal);
  progress.end();
  const { revoked, told: updatedNodes, unreached, issuedByThem: issuedByRevokedHolders, stores } = reply;
  const revokedSigners = revoked.filter(({ certificate }) => certificate.role === undefined);
  await rememberRevocations(
    connection,
    revokedSigners.map(({ revocation }) => revocation),
  );
  if (format === 'json' || format === 'yaml') printResult(terminal, reply, format);
  else {
    for (const { certificate } of revoked) {
      const { name: owner, serial, issuedBy, issuedWith } = certificate;
      const isIssuerRevoked = revoked.some((other) => other.certificate.serial === issuedWith);
      const issuerNote = isIssuerRevoked ? `, requested by ${issuedBy},` : '';
      terminal.print(`revoked ${owner} (${serial.slice(0, 8)})${issuerNote} on ${updatedNodes.join(', ')}\n`);
    }
  }
  warnOfUnreachableNodes(terminal, unreached, 'is not updated yet, and still accepts it');
  if (unreached.length > 0) {
    terminal.note(
      advise`The other nodes update them when they return. To make sure, run again: $ kubectl etcd access revoke ${name}`,
    );
  }
  for (const { name: otherOwner, issuedAt } of issuedByRevokedHolders) {
    terminal.doubt(
      advise`${otherOwner} was issued at the request of a holder who is now revoked (${issuedAt.slice(0, 10)}). To revoke it too: $ kubectl etcd access revoke ${otherOwner}`,
    );
  }
  if (stores.length > 0) {
    terminal.note(
      advise`The credentials of these stores were in the file and are still valid: ${stores.join(', ')}. Replace them there, then run for each: $ kubectl etcd store add NAME URL --overwrite --credentials-file FILE`,
    );
  }
  return exitCode.done;
}
