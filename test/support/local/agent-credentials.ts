import { generatePemKeyPair, issueCertificate } from '../../../core/cluster/access/certificates.ts';
import { agentServerName } from '../../../core/cluster/access/names.ts';

type Request = Parameters<typeof issueCertificate>[0];

/** What one side of a connection to an agent presents and trusts. */
export function issueCredentials(authority: Request['authority'], role: Request['role'], name = 'cp1') {
  const { key, publicKey } = generatePemKeyPair();
  const dnsName = role === 'agent' ? agentServerName(name) : undefined;
  const { certificate } = issueCertificate({ authority, publicKey, role, name, dnsName });
  return { authority: authority.certificate, certificate, key };
}
