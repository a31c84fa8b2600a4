import * as v from 'valibot';
import type { Role } from './read-certificate.ts';

/** The user-facing roles of an access file. Each includes the rights of those before it. */
export const holderRole = v.picklist(['read-only', 'backup', 'admin']);
export type HolderRole = v.InferOutput<typeof holderRole>;

/** The role names in certificates. Agents that predate roles know only `plugin` and reject the others. */
export const roleInCertificate: Readonly<Record<HolderRole, Role>> = {
  'read-only': 'read-only',
  backup: 'backup',
  admin: 'plugin',
};

/** Maps the role in an access file's certificate to its user-facing name. */
export function holderRoleOf(role: Role | undefined): HolderRole {
  return role === 'read-only' || role === 'backup' ? role : 'admin';
}
