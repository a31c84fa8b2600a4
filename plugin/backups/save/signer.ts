import { generatePemKeyPair } from '../../../core/access/certificates.ts';
import { temporaryCertificateReply } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { readCertificate } from '../../../core/access/read-certificate.ts';
import { accessRoleOf } from '../../../core/access/roles.ts';
import { askAnyAgent } from '../../connect/agent/ask-agents.ts';
import { resolveAccessFile } from '../../connect/find-access.ts';
import type { StoreContext } from '../../stores/store-connections.ts';
import type { SigningCredentials } from './put-into-store.ts';

/**
 * The credentials for signing manifests: this cluster's access file, or else a short-lived certificate from an agent.
 * Undefined if neither is available, which leaves the manifest unsigned.
 */
export async function loadSigningCredentials({
  flags,
  context,
  open,
}: StoreContext): Promise<SigningCredentials | undefined> {
  const { environment, signal } = context;
  try {
    const { access } = await resolveAccessFile(flags.access, flags, environment);
    // Only admin signatures are trusted: the backup role must not be able to forge a snapshot of the cluster.
    if (accessRoleOf(readCertificate(access.certificate).role) === 'admin')
      return { certificate: access.certificate, key: access.key };
  } catch {
    // No matching access file.
  }
  return await passFrom(open, signal).catch(() => undefined);
}

/**
 * Requests a short-lived certificate from an agent. Anyone who can exec into an agent's pod may request one, since they
 * are already root there.
 */
async function passFrom(open: StoreContext['open'], signal: AbortSignal): Promise<SigningCredentials> {
  const { key, publicKey } = generatePemKeyPair();
  const send = { method: 'POST', json: { publicKey } } as const;
  const request = { target: accessApiPaths.pass, schema: temporaryCertificateReply, send };
  return { certificate: (await askAnyAgent(await open(), request, signal)).certificate, key };
}
