import { once } from 'node:events';
import { duplexPair, type Duplex } from 'node:stream';

/**
 * Returns a stream to the agent that switches to `instead` if `exec` fails before its first byte. Since Kubernetes 1.30
 * the API server accepts an exec before it asks the kubelet, so a dead kubelet shows only on the open stream.
 *
 * An agent always speaks first. Writes wait until then, so no request can reach it twice.
 */
export function withFallback(exec: Duplex, instead: (thrown: unknown) => Promise<Duplex>): Duplex {
  const [near, far] = duplexPair({ allowHalfOpen: false });
  near.once('close', () => exec.destroy());
  const join = (chosen: Duplex) => {
    chosen.on('error', (error) => near.destroy(error));
    if (near.destroyed) chosen.destroy();
    near.once('close', () => chosen.destroy());
    far.pipe(chosen).pipe(far);
  };
  once(exec, 'readable')
    .then(() => exec, instead)
    .then(join, (thrown: unknown) => near.destroy(thrown as Error));
  return near;
}
