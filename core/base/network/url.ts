/** Functions for etcd's client and peer URLs. Only `hostOf` throws on an invalid URL. */

export function isLoopback(url: string): boolean {
  return URL.canParse(url) && /^(?:localhost|127\.[\d.]+|\[::1\])$/.test(new URL(url).hostname);
}

/** The host name or address, without IPv6 brackets. */
export function hostOf(url: string): string {
  return new URL(url).hostname.replace(/^\[|\]$/g, '');
}

/**
 * Sorts loopback URLs last. etcd sorts URLs as text, so 127.0.0.1 would come first, and another node that used it would
 * reach its local member instead.
 */
export function sortLoopbackLast(urls: readonly string[]): string[] {
  return [...urls].sort((a, b) => Number(isLoopback(a)) - Number(isLoopback(b)));
}

/** Identifies a server regardless of how its URL is written. */
export function hostAndPort(url: string): string {
  return URL.canParse(url) ? new URL(url).host : url;
}

/** A server's `HOST:PORT`. Unlike `URL`, this keeps the port 443, which kubeadm doesn't default to. */
export function endpointOf(server: string): string {
  return server.replace(/^https:\/\/|\/$/g, '');
}
