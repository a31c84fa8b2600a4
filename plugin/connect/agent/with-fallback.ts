import { once } from 'node:events';
import { duplexPair, type Duplex } from 'node:stream';
import { Failure } from '../../../core/failure.ts';

/** Long enough for a busy node to start `bridge`, and short enough to come before the session gives up. */
const silentAfterMs = 6_000;

/**
 * Returns a stream to the agent that switches to `instead` if `exec` fails or hangs before its first byte. Since
 * Kubernetes 1.30 the API server accepts an exec before it asks the kubelet, so a dead kubelet shows only on the open
 * stream.
 *
 * An agent always speaks first. Writes wait until then, so no request can reach it twice.
 */
export function withFallback(exec: Duplex, instead: (thrown: unknown, signal: AbortSignal) => Promise<Duplex>): Duplex {
  const [near, far] = duplexPair({ allowHalfOpen: false });
  const decided = new AbortController();
  const { signal } = decided;
  const join = (chosen: Duplex) => {
    if (signal.aborted) {
      chosen.destroy();
      return;
    }
    decided.abort();
    if (chosen !== exec) exec.destroy();
    chosen.on('error', (error) => near.destroy(error));
    near.once('close', () => chosen.destroy());
    far.pipe(chosen).pipe(far);
  };
  const silence = setTimeout(() => {
    // If this fails, the exec may still answer.
    instead(new Failure({ reason: 'link-lost', what: 'the exec is silent' }), signal).then(join, () => undefined);
  }, silentAfterMs);
  signal.addEventListener('abort', () => clearTimeout(silence));
  near.once('close', () => {
    decided.abort();
    exec.destroy();
  });
  once(exec, 'readable')
    .then(
      () => exec,
      (thrown: unknown) => instead(thrown, signal),
    )
    .then(join, (thrown: unknown) => signal.aborted || near.destroy(thrown as Error));
  return near;
}
