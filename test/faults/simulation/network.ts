/** Simulates plain TCP and TLS connections between nodes. No traffic leaves this process. */
import { EventEmitter } from 'node:events';
import { current } from './programs.ts';
import { world } from './stage.ts';

/** gRPC status codes, as in core/cluster/grpc/session.ts. */
export const grpcStatus = { ok: 0, deadlineExceeded: 4, permissionDenied: 7, outOfRange: 11, unavailable: 14 } as const;

export class GrpcError extends Error {
  override readonly name = 'GrpcError';
  readonly code: number;

  constructor(code: number, words: string, cause?: unknown) {
    super(words, { cause });
    this.code = code;
  }
}

/** Like Node's error, whose code tells a closed port from a machine that is off. */
export function connectionRefused(address: string): Error {
  return Object.assign(new Error(`connect ECONNREFUSED ${address}`), { code: 'ECONNREFUSED' });
}

/**
 * A simulated connection. A machine that is off never responds. A running machine refuses the connection if nothing
 * listens, and otherwise sends data immediately.
 */
class Connection extends EventEmitter {
  constructor({ host, port }: Address) {
    super();
    const asking = current()?.node ?? '';
    const found = ['http', 'https'].map((protocol) => world().etcdAt(`${protocol}://${host}:${port}`, asking));
    if (found.every((each) => each === undefined)) return;
    const isThere = found.some((candidate) => typeof candidate === 'object');
    const events = isThere ? ['connect', 'secureConnect', 'data'] : ['error'];
    world().clock.after(1, () => events.forEach((event) => this.emit(event, connectionRefused(`${host}:${port}`))));
  }

  write(): void {
    // The content is ignored.
  }

  destroy(): void {
    // There is no real connection to close.
  }
}

interface Address {
  readonly host: string;
  readonly port: number;
}

export function connect(address: Address): Connection {
  return new Connection(address);
}
