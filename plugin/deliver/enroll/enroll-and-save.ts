import { hash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { isSameAuthority, readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { activeNodeRecords, type AgentRegistry } from '../../../core/cluster/access/register.ts';
import { accessRoleOf } from '../../../core/cluster/access/roles.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import type { Failure } from '../../../core/base/errors/failure.ts';
import { accessDirectory, loadAccessFiles, type LoadedAccessFile } from '../../connect/agent/access-directory.ts';
import type { NetworkAccessFile } from '../../connect/agent/access-file-format.ts';
import { mergeReportedNodes } from '../../connect/agent/sync-access-file.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { asSuccessorOf } from '../../connect/agent/local-access.ts';
import { enrollNodes, type EnrollOptions } from './enroll.ts';
import { issueAccessFile, agentAddressesOf, termsOf, writeAccessFile } from './issue-access.ts';

export interface EnrollmentResult {
  /** Nodes that are now reachable without the API server. */
  readonly enrolledNodes: readonly string[];
  readonly failures: ReadonlyMap<string, Failure>;
  readonly file: LoadedAccessFile;
  /** False if a usable access file already existed. */
  readonly wasWritten: boolean;
}

/**
 * The last step of `install`: enrolls the nodes and makes sure the user has a valid access file. A file past two thirds
 * of its lifetime is renewed on its old terms; a newer file is updated with the agents' current addresses. Another
 * cluster's file with the same name is left alone, and so is a file with a limited role.
 * @throws {Failure} `two-authorities`; failures of issueAccessFile and writeAccessFile.
 */
export async function enrollNodesAndSaveAccessFile(
  options: EnrollOptions & { readonly lifeSeconds?: number | undefined; readonly directory?: string },
): Promise<EnrollmentResult> {
  const { connection, apiServer, lifeSeconds, signal, directory = accessDirectory() } = options;
  const { authority, register: registry, failures } = await enrollNodes(options);
  const enrolledNodes = activeNodeRecords(registry).map(({ name }) => name);
  const { files } = await loadAccessFiles(directory);
  const revokedSerials = new Set(registry.revocations.map(({ serial }) => serial));
  const reusableFile = files.find(
    ({ access }) => isSameAuthority(access.authority, authority) && isReusable(access, revokedSerials),
  );
  if (reusableFile !== undefined) {
    const access = withCurrentAddresses(reusableFile.access, registry, connection);
    if (!isDeepStrictEqual(access, reusableFile.access)) await writeAccessFile(reusableFile.path, access, 'always');
    return { enrolledNodes, failures, file: { path: reusableFile.path, access }, wasWritten: false };
  }

  const path = chooseAccessFilePath({ authority, cluster: registry.cluster ?? connection.cluster }, files, directory);
  const oldAccess = files.find((file) => file.path === path)?.access;
  const issuedFile = await issueAccessFile({
    connection,
    ...termsOf(oldAccess),
    ...omitUndefined({ lifeSeconds }),
    apiServer,
    signal,
  });
  // Keep the old file's SSH logins even if the CA has changed, in which case `asSuccessorOf` drops them.
  const access = { ...asSuccessorOf(oldAccess, issuedFile.access), ...omitUndefined({ ssh: oldAccess?.ssh }) };
  await writeAccessFile(path, access, 'always');
  return { enrolledNodes, failures, file: { path, access }, wasWritten: true };
}

function isReusable(
  { certificate, issuedAt, expiresAt }: NetworkAccessFile,
  revokedSerials: ReadonlySet<string>,
): boolean {
  const { serial, role } = readCertificate(certificate);
  if (revokedSerials.has(serial) || accessRoleOf(role) !== 'admin') return false;
  const [issuedAtMs, expiresAtMs] = [Date.parse(issuedAt), Date.parse(expiresAt)];
  return Date.now() < issuedAtMs + (expiresAtMs - issuedAtMs) * (2 / 3);
}

/**
 * Updates the addresses in an access file. If ports, nodes or the API server's address have changed, a stale file would
 * fail just when it is needed.
 */
function withCurrentAddresses(
  access: NetworkAccessFile,
  registry: AgentRegistry,
  connection: ClusterConnection,
): NetworkAccessFile {
  const { name, uid, apiServers } = registry.cluster ?? access.cluster;
  const otherServers = access.cluster.apiServers.filter(({ url }) => !apiServers.some((server) => server.url === url));
  return {
    ...access,
    ...omitUndefined({ containerEngine: connection.containerEngine }),
    cluster: {
      ...access.cluster,
      name,
      ...(uid === undefined ? {} : { uid }),
      apiServers: [...otherServers, ...apiServers],
    },
    nodes: mergeReportedNodes(access.nodes, agentAddressesOf(activeNodeRecords(registry), connection)) ?? access.nodes,
  };
}

/**
 * Picks a path that is unused, or that holds this cluster's admin file. Never picks an unreadable file, because it may
 * be the user's only access to another cluster.
 */
export function chooseAccessFilePath(
  access: {
    readonly authority: string;
    readonly cluster: { readonly name: string; readonly uid?: string | undefined };
  },
  files: readonly LoadedAccessFile[],
  directory: string,
): string {
  const { name, uid } = access.cluster;
  const suffixedName = `${name}-${(uid ?? hash('sha256', access.authority)).slice(0, 8)}`;
  for (let attempt = 0; ; attempt += 1) {
    const path = join(directory, `${[name, suffixedName][attempt] ?? `${suffixedName}-${attempt}`}.json`);
    const existingAccess = files.find((file) => file.path === path)?.access;
    // Match by CA as well as by UID, because agents that were installed during an outage don't know the cluster's UID
    // yet.
    const isSameCluster =
      isSameAuthority(existingAccess?.authority, access.authority) ||
      (uid !== undefined && existingAccess?.cluster.uid === uid);
    if ((isSameCluster && termsOf(existingAccess).role === 'admin') || !existsSync(path)) return path;
  }
}
