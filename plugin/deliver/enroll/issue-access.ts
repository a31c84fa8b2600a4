import { access as accessible } from 'node:fs/promises';
import { generatePemKeyPair } from '../../../core/cluster/access/certificates.ts';
import type { UnreachableNode } from '../../../core/cluster/access/messages.ts';
import { readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import type { ApiServerRecord, NodeRecord } from '../../../core/cluster/access/register.ts';
import { accessRoleOf, certificateRoleNames, type AccessRole } from '../../../core/cluster/access/roles.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import type { BodyOf } from '../../../core/api/routes/endpoint.ts';
import { advise, Failure, messageOf, refusalFailure, systemErrorCode } from '../../../core/base/errors/failure.ts';
import { defaultAccessFileOwner } from '../../connect/agent/access-directory.ts';
import { accessFileVersion, type NetworkAccessFile } from '../../connect/agent/access-file-format.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import { replaceAccessFile } from '../../connect/agent/replace-access-file.ts';
import { defaultLifetime, minLifeSeconds, parseLifetime } from './life-flag.ts';

export interface IssuedAccessFile {
  readonly access: NetworkAccessFile;
  /** Unreachable agents, which will learn of the certificate once they are back. */
  readonly unreached: readonly UnreachableNode[];
}

export interface AccessTerms {
  readonly holder: string;
  readonly role: AccessRole;
  readonly lifeSeconds: number;
}

/** The terms on which a file is renewed, so that a renewal never widens its rights. Without a file, the defaults. */
export function termsOf(oldAccess: NetworkAccessFile | undefined): AccessTerms {
  if (oldAccess === undefined) {
    return { holder: defaultAccessFileOwner(), role: 'admin', lifeSeconds: parseLifetime(defaultLifetime) };
  }
  const { holder, certificate, issuedAt, expiresAt } = oldAccess;
  // Round to minutes, because a certificate's expiry is cut to whole seconds.
  const minutes = Math.round((Date.parse(expiresAt) - Date.parse(issuedAt)) / 60_000);
  const lifeSeconds = Math.max(minLifeSeconds, 60 * minutes);
  return { holder, role: accessRoleOf(readCertificate(certificate).role), lifeSeconds };
}

/**
 * Has an agent issue a certificate, and builds the access file. The private key is generated locally and stored only in
 * that file.
 * @throws {Failure} `not-enrolled`, `too-many-certificates`, or a connection failure.
 */
export async function issueAccessFile(options: {
  readonly connection: ClusterConnection;
  readonly holder: string;
  readonly lifeSeconds: number;
  /** Default: admin. */
  readonly role?: AccessRole;
  /** From the kubeconfig, if one was used. The access file is the fallback for this API server. */
  readonly apiServer: ApiServerRecord | undefined;
  readonly signal: AbortSignal;
}): Promise<IssuedAccessFile> {
  const { connection, holder, lifeSeconds, role = 'admin', apiServer, signal } = options;
  const { key, publicKey } = generatePemKeyPair();
  const body: BodyOf<typeof accessApi.issueCertificate> = {
    publicKey,
    name: holder,
    lifeSeconds,
    role,
    by: defaultAccessFileOwner(),
  };
  const reply = await askAnyAgent(connection, accessApi.issueCertificate.request({ body }), signal);
  if (readCertificate(reply.certificate).role !== certificateRoleNames[role]) {
    throw refusalFailure({
      reason: 'protocol-mismatch',
      what: `the agent issued a certificate with another role than ${role}, so it was not saved`,
      next: advise`revoke it, along with all other access files of its owner: $ kubectl etcd access revoke ${holder}`,
    });
  }
  const { cluster, record } = reply;
  const otherServers = cluster.apiServers.filter(({ url }) => url !== apiServer?.url);
  const access: NetworkAccessFile = {
    formatVersion: accessFileVersion,
    cluster: {
      name: cluster.name,
      uid: cluster.uid,
      apiServers: apiServer === undefined ? otherServers : [...otherServers, apiServer],
    },
    nodes: agentAddressesOf(reply.nodes, connection),
    ...omitUndefined({ containerEngine: connection.containerEngine }),
    holder,
    issuedAt: record.issuedAt,
    expiresAt: record.expiresAt,
    authority: reply.authority,
    certificate: reply.certificate,
    key,
    ...(reply.stores === undefined || reply.stores.length === 0 ? {} : { stores: reply.stores }),
    ...((reply.revocations ?? []).length === 0 ? {} : { revocations: reply.revocations }),
  };
  return { access, unreached: reply.unreached };
}

/** The addresses that the agents report, followed by any that only Kubernetes knows. */
export function agentAddressesOf(
  nodes: readonly NodeRecord[],
  connection: ClusterConnection,
): NetworkAccessFile['nodes'] {
  const kubernetesAddresses = new Map(connection.nodes.map(({ name, addresses }) => [name, addresses]));
  return nodes.map(({ name, addresses, port }) => ({
    name,
    addresses: [...new Set([...addresses, ...(kubernetesAddresses.get(name) ?? [])])],
    port,
  }));
}

/**
 * Writes the file atomically, with mode 0600.
 * @throws {Failure} `file-exists`, `file-unwritable`; exit code 5.
 */
export async function writeAccessFile(
  path: string,
  access: NetworkAccessFile,
  overwriteMode: 'never' | 'always',
): Promise<void> {
  try {
    await assertFileAbsent(path, overwriteMode);
    await replaceAccessFile(path, access);
  } catch (cause) {
    if (cause instanceof Failure) throw cause;
    throw refusalFailure({
      reason: 'file-unwritable',
      what: `cannot write ${path}`,
      why: messageOf(cause),
      next: advise`name another file: $ kubectl etcd access save FILE`,
      cause,
    });
  }
}

/** @throws {Failure} `file-exists`, exit code 5. */
export async function assertFileAbsent(path: string, overwriteMode: 'never' | 'always'): Promise<void> {
  if (overwriteMode === 'always' || !(await exists(path))) return;
  throw refusalFailure({
    reason: 'file-exists',
    what: `${path} exists`,
    next: 'name another file, or add --overwrite',
  });
}

async function exists(path: string): Promise<boolean> {
  return accessible(path).then(
    () => true,
    (error: unknown) => systemErrorCode(error) !== 'ENOENT',
  );
}
