import { once } from 'node:events';
import type { AddressInfo, Server } from 'node:net';

/** Starts the server on a free port of 127.0.0.1, and returns that port. */
export async function listenLocally(server: Server): Promise<number> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}
