import { isIP } from 'node:net';
import { isInSubnet } from './subnet.ts';

/**
 * Picks the proxy for a URL by kubectl's rules (golang.org/x/net/http/httpproxy). Node's own rules ignore CIDR ranges
 * in NO_PROXY.
 */
export function proxyForUrl(url: string, environment: NodeJS.ProcessEnv): string | undefined {
  const { protocol, hostname, port } = new URL(url);
  const scheme = protocol.slice(0, -1);
  const proxy = readVariable(`${scheme}_proxy`, environment);
  if (proxy === '') return undefined;
  const host = hostname.replace(/^\[|\]$/g, '');
  if (host === 'localhost' || isInSubnet('127.0.0.0/8', host) || isInSubnet('::1/128', host)) return undefined;
  const target = { host, port: port === '' ? { http: '80', https: '443' }[scheme] : port };
  const noProxyEntries = readVariable('no_proxy', environment).toLowerCase().split(',');
  if (noProxyEntries.some((entry) => matchesNoProxyEntry(entry.trim(), target))) return undefined;
  return proxy.includes('://') ? proxy : `http://${proxy}`;
}

function readVariable(name: string, environment: NodeJS.ProcessEnv): string {
  return [environment[name.toUpperCase()], environment[name]].find(Boolean) ?? '';
}

/**
 * Matches one NO_PROXY entry: `*`, a CIDR range, or an address or domain with an optional port. A domain matches itself
 * and its subdomains; with a leading dot, only its subdomains.
 */
function matchesNoProxyEntry(
  entry: string,
  { host, port }: { readonly host: string; readonly port: string | undefined },
): boolean {
  if (entry === '*') return true;
  if (entry.includes('/')) return isInSubnet(entry, host);
  // Don't mistake the colons of an IPv6 address for a port.
  const [, entryHost = entry, entryPort = port] = isIP(entry) === 0 ? (/^\[?(.+?)\]?:(\d+)$/.exec(entry) ?? []) : [];
  if (entryHost === '' || entryPort !== port) return false;
  if (isIP(entryHost) !== 0) return isInSubnet(`${entryHost}/${isIP(entryHost) === 4 ? 32 : 128}`, host);
  const domain = entryHost.replace(/^\*/, '');
  return host.endsWith(domain.startsWith('.') ? domain : `.${domain}`) || host === domain;
}
