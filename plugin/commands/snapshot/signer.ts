import { newKeys } from '../../../core/access/certificates.ts';
import { passReply } from '../../../core/access/messages.ts';
import { accessPath } from '../../../core/access/paths.ts';
import { readCertificate } from '../../../core/access/read-certificate.ts';
import { holderRoleOf } from '../../../core/access/roles.ts';
import { askAny } from '../../connect/agent/ask-agents.ts';
import { findAccess } from '../../connect/find-access.ts';
import type { StoreParts } from '../../snapshot-source/store/reach-store.ts';
import type { Signer } from './put-into-store.ts';

/**
 * With what this machine signs: the access file of this cluster; without one a certificate that an agent issues for the time of this command. Undefined where there is
 * neither: listings say then that nobody has signed it.
 */
export async function signerOf({ flags, context, open }: StoreParts): Promise<Signer | undefined> {
  const { environment, signal } = context;
  try {
    const { access } = await findAccess(flags.access, flags, environment);
    // Nobody believes a signature of a lesser role: whoever can save a backup must not be able to pass off one as the cluster's.
    if (holderRoleOf(readCertificate(access.certificate).role) === 'admin')
      return { certificate: access.certificate, key: access.key };
  } catch {
    // There is none, or none that fits.
  }
  return await passFrom(open, signal).catch(() => undefined);
}

/** Who may start a program in an agent's pod is root there, and gets one. */
async function passFrom(open: StoreParts['open'], signal: AbortSignal): Promise<Signer> {
  const { key, publicKey } = newKeys();
  const send = { method: 'POST', json: { publicKey } } as const;
  const request = { target: accessPath.pass, schema: passReply, send };
  return { certificate: (await askAny(await open(), request, signal)).certificate, key };
}
