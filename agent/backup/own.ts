import type { Register } from '../../core/access/register.ts';
import type { Own } from '../../core/backup/retention/own.ts';
import type { Installation } from '../access/installation.ts';

/** By what this agent tells its installation's snapshots from others. */
export function ownOf(
  installation: { readonly register: () => Pick<Register, 'revocations'> } & Pick<Installation, 'credentials'>,
  cluster: Own['cluster'],
): Own {
  return {
    cluster,
    authority: installation.credentials()?.authority,
    revoked: new Set(installation.register().revocations.map(({ serial }) => serial)),
  };
}
