/**
 * Ports for programs that can't choose their own.
 *
 * A test may keep a server stopped for seconds. The kernel would meanwhile give its port to any other listener or
 * outgoing connection, so these ports are below the kernel's own range. An abstract Unix socket reserves each one
 * against other test processes until this process exits.
 */
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { createServer, type ListenOptions, type Server } from 'node:net';

const range = { first: 12_000, end: 32_000 };

async function listening(options: ListenOptions): Promise<Server | undefined> {
  const server = createServer().listen(options).unref();
  try {
    await once(server, 'listening');
    return server;
  } catch (thrown) {
    if ((thrown as NodeJS.ErrnoException).code === 'EADDRINUSE') return undefined;
    throw thrown;
  }
}

export async function freePort(host = '127.0.0.1'): Promise<number> {
  for (;;) {
    const port = randomInt(range.first, range.end);
    if ((await listening({ path: `\0kubectl-etcd-test-port-${port}` })) === undefined) continue;
    await using probe = await listening({ host, port });
    if (probe !== undefined) return port;
  }
}

export function freePorts(count: number, host?: string): Promise<number[]> {
  return Promise.all(Array.from({ length: count }, () => freePort(host)));
}
