import { once } from 'node:events';
import { chmod, mkdir, unlink } from 'node:fs/promises';
import type { Http2Server } from 'node:http2';
import { dirname } from 'node:path';
import { advise, Failure, systemErrorCode } from '../../core/failure.ts';
import { isSocketListening } from '../runtime/socket.ts';

/** Listens on a unix socket that only root can open. Replaces the socket of a dead agent. @throws {Failure} `socket-in-use`. */
export async function listenOnSocket(server: Http2Server, socketPath: string, node: string): Promise<void> {
  await mkdir(dirname(socketPath), { recursive: true, mode: 0o700 });
  if (await isSocketListening(socketPath)) {
    throw new Failure({
      reason: 'socket-in-use',
      what: `another agent answers on ${socketPath}`,
      node,
      next: advise`a node can only run one agent; look for others: $ kubectl get pods -A -o wide`,
    });
  }
  await unlink(socketPath).catch((error: unknown) => {
    if (systemErrorCode(error) !== 'ENOENT') throw error;
  });
  server.listen(socketPath);
  await once(server, 'listening');
  await chmod(socketPath, 0o600);
}
