import { getCACertificates } from 'node:tls';

/** In PEM. Node has a list of its own, and would not look at those that this machine was taught. */
export function knownAuthorities(): string {
  return [...new Set([...getCACertificates('default'), ...getCACertificates('system')])].join('\n');
}
