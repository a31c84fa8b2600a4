import { stat } from 'node:fs/promises';
import { dirname, relative, resolve } from 'node:path';
import { isSameAuthority, readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { accessRoleOf, type AccessRole } from '../../../core/cluster/access/roles.ts';
import { type Message, inLines } from '../../../core/base/errors/advice.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import {
  catchFailure,
  Failure,
  advise,
  exitCode,
  refusalFailure,
  type ExitCode,
} from '../../../core/base/errors/failure.ts';
import { isFileAt } from '../../../core/base/files/file-kind.ts';
import { accessDirectory, defaultAccessPath } from '../../connect/agent/access-directory.ts';
import type { NetworkAccessFile } from '../../connect/agent/access-file-format.ts';
import { readAccessFile } from '../../connect/agent/access-file.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { asSuccessorOf } from '../../connect/agent/local-access.ts';
import { connectToCluster } from '../../connect/connect.ts';
import type { CommandInput } from '../../connect/context.ts';
import { issueAccessFile, assertFileAbsent, termsOf, writeAccessFile } from '../../deliver/enroll/issue-access.ts';
import { parseLifeFlag } from '../../deliver/enroll/life-flag.ts';
import { formatCount } from '../../report/format-count.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import { warnOfUnreachableNodes } from '../../report/unreachable-nodes.ts';
import type { SaveFlags } from './flags.ts';

/** Tolerance for clock skew and request time. */
const expiryToleranceSeconds = 86_400;

type SaveInput = CommandInput<SaveFlags & { readonly ssh?: readonly string[] }> & { readonly file: string | undefined };

export async function runAccessSave(options: SaveInput): Promise<ExitCode> {
  const { file, flags, context } = options;
  const { terminal, signal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  const chosenLifeSeconds = parseLifeFlag(flags.life);
  using progress = new Progress(terminal, 'connecting to the cluster');
  const connection = (await connectToRenew(options)) ?? (await options.open());
  const { apiServer } = connection;
  const overwriteMode = flags.force === true ? 'always' : 'never';
  // Check first, so that we don't issue a certificate that can't be saved.
  const oldPath = file ?? defaultAccessPath(connection.cluster.name);
  await assertFileAbsent(oldPath, overwriteMode);
  const oldTerms = termsOf(await readFileToRenew(oldPath, flags));
  progress.wait('requesting a certificate');
  const { name: holder = oldTerms.holder, role = oldTerms.role } = flags;
  const lifeSeconds = chosenLifeSeconds ?? oldTerms.lifeSeconds;
  const { access, unreached } = await issueAccessFile({ connection, holder, lifeSeconds, role, apiServer, signal });
  const path = file ?? defaultAccessPath(access.cluster.name);
  await writeAccessFile(path, asSuccessorOf(await tryReadNetworkAccessFile(path), access), overwriteMode);
  progress.end();

  if (format === 'json' || format === 'yaml') {
    printResult(terminal, { file: path, ...publicAccessFields(access) }, format);
  } else terminal.print(`${file === undefined ? path : relative('', file) || file}: ${accessSummary(access)}\n`);
  terminal.note(formatUsageNote(access, path));
  if (Date.parse(access.expiresAt) < Date.now() + (lifeSeconds - expiryToleranceSeconds) * 1000) {
    terminal.note(
      'It expires no later than the access file that requested it. For a longer validity, request it through the API server, or as root on a control-plane node.',
    );
  }
  warnOfUnreachableNodes(terminal, unreached, 'does not list it yet, but accepts it');
  return exitCode.done;
}

/**
 * Connects through the API server or this node's agent, in order to renew the file that --access names. We can't
 * connect with that file, because an access file can't request a successor that outlives it. Undefined if a different
 * file is being saved, or if neither route leads to the file's cluster.
 */
async function connectToRenew({ file, flags, context }: SaveInput): Promise<ClusterConnection | undefined> {
  const { access: currentPath = '', ...otherFlags } = flags;
  const oldAccess =
    flags.force === true && (flags.ssh ?? []).length === 0 ? await tryReadNetworkAccessFile(currentPath) : undefined;
  if (oldAccess === undefined || resolve(file ?? defaultAccessPath(oldAccess.cluster.name)) !== resolve(currentPath)) {
    return undefined;
  }
  const connection = await catchFailure(connectToCluster(otherFlags, context));
  if (connection instanceof Failure || connection.route === 'access-file') return undefined;
  const { name, uid } = connection.cluster;
  if (uid !== undefined && uid === oldAccess.cluster.uid && name === oldAccess.cluster.name) return connection;
  const request = accessApi.state.request();
  const state = await catchFailure(askAnyAgent(connection, request, context.signal));
  const hasSameCa = !(state instanceof Failure) && isSameAuthority(state.authority?.certificate, oldAccess.authority);
  return hasSameCa ? connection : undefined;
}

/**
 * Reads the file that --overwrite replaces. Undefined if there is none, or only an empty one, as from mktemp.
 * @throws {Failure} `file-exists` if its role is unknown and no flag names one, since the default is the widest role.
 */
async function readFileToRenew(path: string, { role }: SaveFlags): Promise<NetworkAccessFile | undefined> {
  if (!(await isFileAt(path)) || (await stat(path)).size === 0) return undefined;
  const oldAccess = await catchFailure(readAccessFile(path));
  if (!(oldAccess instanceof Failure)) return 'authority' in oldAccess ? oldAccess : undefined;
  if (role !== undefined) return undefined;
  throw refusalFailure({
    reason: 'file-exists',
    what: `cannot tell which role ${path} has, so it was not renewed`,
    why: oldAccess.message,
    next: 'repeat the command with --role, and with the --name and --life that the new file should have',
  });
}

/** Reads a network access file. Returns undefined for anything else, such as a pipe, which can be read only once. */
async function tryReadNetworkAccessFile(path: string): Promise<NetworkAccessFile | undefined> {
  if (!(await isFileAt(path))) return undefined;
  const accessFile = await catchFailure(readAccessFile(path));
  return 'authority' in accessFile ? accessFile : undefined;
}

/** The displayable fields of an access file, without its key. */
export function publicAccessFields({ cluster, nodes, holder, issuedAt, expiresAt, certificate }: NetworkAccessFile) {
  return { cluster, holder, role: accessRoleOf(readCertificate(certificate).role), issuedAt, expiresAt, nodes };
}

export function accessSummary(access: NetworkAccessFile): string {
  const { cluster, holder, role, expiresAt, nodes } = publicAccessFields(access);
  const roleSuffix = role === 'admin' ? '' : ` (${role})`;
  return `${cluster.name}, ${formatCount(nodes.length, 'node')}, for ${holder}${roleSuffix}, until ${expiresAt.slice(0, 10)}`;
}

const roleWarnings: Readonly<Record<AccessRole, string>> = {
  'read-only': 'Anyone with this file can see the state of etcd and its logs, but cannot change anything.',
  backup: 'Anyone with this file can save snapshots, and with them read every Secret.',
  admin: 'Anyone with this file is root on the control plane.',
};

function formatUsageNote(access: NetworkAccessFile, path: string): Message {
  const { holder, role } = publicAccessFields(access);
  const usageHint =
    dirname(resolve(path)) === accessDirectory() && path.endsWith('.json')
      ? 'It is used automatically when the API server does not answer.'
      : advise`To use it: $ kubectl etcd status --access ${path}`;
  return inLines([
    advise`${roleWarnings[role]} ${usageHint}`,
    advise`If you lose it: $ kubectl etcd access revoke ${holder}`,
  ]);
}
