import { readFile, realpath } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { kubeconfigText } from '../../../core/cluster/certificates/kubeconfig.ts';
import {
  advise,
  exitCode,
  Failure,
  messageOf,
  refusalFailure,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import type { ClientCertificateReply } from '../../../core/base/protocol/certificates.ts';
import { setVariableCommand } from '../../../core/base/text/shell.ts';
import { writeDurably, createDurably } from '../../../core/base/files/durable.ts';
import { accessDirectory, hasSameCa } from '../../connect/agent/access-directory.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { apiServerFromUrl, apiServerOf } from '../../connect/kubeconfig/api-server.ts';
import { tryLoadKubeConfig } from '../../connect/kubeconfig/without-kubeconfig.ts';
import { assertFileAbsent } from '../../deliver/enroll/issue-access.ts';
import {
  type Propose,
  defineRepair,
  type RepairSources,
  type Draft,
  type RunContext,
} from '../../operation/propose.ts';
import { printResult } from '../../report/output.ts';
import { issueClientCertificate } from '../../workers/issue-client.ts';

export interface KubeconfigRequest {
  /** Where to save the kubeconfig. By default, it goes into the directory of the access files. */
  readonly file?: string | undefined;
  readonly overwrite?: boolean | undefined;
}

/** `certs kubeconfig`: saves a new admin kubeconfig on this machine. */
export const proposeKubeconfig: Propose<KubeconfigRequest> = defineRepair(draftKubeconfig);

async function draftKubeconfig(
  { file, overwrite }: KubeconfigRequest,
  { open, access = {} }: RepairSources,
): Promise<Draft> {
  const connection = await open();
  const path = resolve(file ?? join(accessDirectory(), `${connection.cluster.name}.kubeconfig`));
  await assertFileAbsent(path, overwrite === true ? 'always' : 'never');
  return {
    is: 'action',
    lines: `Save a new admin kubeconfig as ${path}\n`,
    run: (runContext) => issueKubeconfig(path, connection, { ...runContext, flags: access }),
  };
}

async function issueKubeconfig(
  path: string,
  connection: ClusterConnection,
  { flags, format, context }: RunContext,
): Promise<ExitCode> {
  const { terminal, signal } = context;
  const credentials = await issueClientCertificate(connection, undefined, signal);
  const { name: user, notAfter } = readCertificate(credentials.certificate);
  const server = chooseServerUrl(credentials, flags, context);
  const backupPath = await saveWithBackup(path, kubeconfigText(user, { ...credentials, server }));
  const expiresAt = notAfter.toISOString();
  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { file: path, user, server, expiresAt, oldFile: backupPath ?? null }, format);
  } else terminal.print(`${path}: ${user} at ${server}, valid until ${expiresAt.slice(0, 10)}\n`);
  if (backupPath !== undefined) terminal.note(`The old file is kept as ${backupPath}`);
  terminal.note(`To use it: ${setVariableCommand('KUBECONFIG', path)}`);
  return exitCode.done;
}

/**
 * Prefers the server address in the user's kubeconfig, since the address that the nodes use may be unreachable from
 * here.
 */
function chooseServerUrl(
  { server, authority }: ClientCertificateReply,
  flags: ConnectionFlags,
  context: CommandContext,
): string {
  const config = tryLoadKubeConfig(flags, context, { isClusterKnown: true });
  const configuredServer = config instanceof Failure ? undefined : apiServerOf(config);
  return configuredServer !== undefined && hasSameCa(configuredServer, apiServerFromUrl(server, authority))
    ? configuredServer.url
    : server;
}

/**
 * Writes the kubeconfig. Backs up an existing file first, because it may hold credentials for other clusters.
 * @returns the backup's path, if there is a backup.
 */
async function saveWithBackup(path: string, text: string): Promise<string | undefined> {
  const existingPath = await realpath(path).catch(() => undefined);
  const backupPath = existingPath && `${existingPath}.before-${new Date().toISOString().replace(/[-:]|\.\d+/g, '')}`;
  try {
    if (existingPath !== undefined && backupPath !== undefined) {
      await createDurably(backupPath, await readFile(existingPath));
    }
    const target = existingPath ?? path;
    await writeDurably(target, text, { partPath: `${target}.${process.pid}.part` });
    return backupPath;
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
