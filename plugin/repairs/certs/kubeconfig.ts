import { readFile, realpath } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { readCertificate } from '../../../core/access/read-certificate.ts';
import { kubeconfigText } from '../../../core/certificates/kubeconfig.ts';
import { advise, exitCode, Failure, messageOf, refusalFailure, type ExitCode } from '../../../core/failure.ts';
import type { ClientCertificateReply } from '../../../core/protocol/certificates.ts';
import { setVariableCommand } from '../../../core/shell.ts';
import { accessDirectory, hasSameCa } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { createSecretFile, replaceSecretFile } from '../../connect/agent/replace-access-file.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { apiServerFromUrl, apiServerOf } from '../../connect/kubeconfig/api-server.ts';
import { tryLoadKubeConfig } from '../../connect/kubeconfig/without-kubeconfig.ts';
import { assertFileAbsent } from '../../deliver/enroll/issue-access.ts';
import { type Propose, proposing, type Sources, type Draft, type RunContext } from '../../operation/propose.ts';
import { formatValue } from '../../report/output.ts';
import { issueClientCertificate } from '../../workers/issue-client.ts';

export interface KubeconfigRequest {
  /** Default: beside the access files. */
  readonly file?: string | undefined;
  readonly overwrite?: boolean | undefined;
}

/** `certs kubeconfig`: saves a new admin kubeconfig on this machine. */
export const proposeKubeconfig: Propose<KubeconfigRequest> = proposing(draftKubeconfig);

async function draftKubeconfig({ file, overwrite }: KubeconfigRequest, { open, access = {} }: Sources): Promise<Draft> {
  const connection = await open();
  const path = resolve(file ?? join(accessDirectory(), `${connection.cluster.name}.kubeconfig`));
  await assertFileAbsent(path, overwrite === true ? 'always' : 'never');
  return {
    is: 'action',
    lines: `Save a new admin kubeconfig as ${path}\n`,
    run: (run) => issue(path, connection, { ...run, flags: access }),
  };
}

async function issue(
  path: string,
  connection: ClusterConnection,
  { flags, format, context }: RunContext,
): Promise<ExitCode> {
  const { terminal, signal } = context;
  const issued = await issueClientCertificate(connection, undefined, signal);
  const { name: user, notAfter } = readCertificate(issued.certificate);
  const server = serverFor(issued, flags, context);
  const kept = await save(path, kubeconfigText(user, { ...issued, server }));
  const expiresAt = notAfter.toISOString();
  if (format === 'json' || format === 'yaml')
    terminal.print(formatValue({ file: path, user, server, expiresAt, oldFile: kept ?? null }, format));
  else terminal.print(`${path}: ${user} at ${server}, valid until ${expiresAt.slice(0, 10)}\n`);
  if (kept !== undefined) terminal.note(`The old file is kept as ${kept}`);
  terminal.note(`To use it: ${setVariableCommand('KUBECONFIG', path)}`);
  return exitCode.done;
}

/**
 * Prefers the server address in the user's kubeconfig, since the address that the nodes use may be unreachable from
 * here.
 */
function serverFor(
  { server, authority }: ClientCertificateReply,
  flags: ConnectionFlags,
  context: CommandContext,
): string {
  const config = tryLoadKubeConfig(flags, context, { isClusterKnown: true });
  const own = config instanceof Failure ? undefined : apiServerOf(config);
  return own !== undefined && hasSameCa(own, apiServerFromUrl(server, authority)) ? own.url : server;
}

/** @returns the path of a backup of the old file, which may hold credentials for other clusters. */
async function save(path: string, text: string): Promise<string | undefined> {
  const existing = await realpath(path).catch(() => undefined);
  const kept = existing && `${existing}.before-${new Date().toISOString().replace(/[-:]|\.\d+/g, '')}`;
  try {
    if (existing !== undefined && kept !== undefined) await createSecretFile(kept, await readFile(existing));
    await replaceSecretFile(existing ?? path, text);
    return kept;
  } catch (cause) {
    throw refusalFailure({
      reason: 'file-unwritable',
      what: `cannot write ${path}`,
      why: messageOf(cause),
      next: advise`name another file: $ kubectl etcd certs kubeconfig FILE`,
      cause,
    });
  }
}
