import { Failure } from '../../core/failure.ts';
import { keepPolling, pollUntil } from '../../core/poll.ts';
import { quotedCommand } from '../../core/shell.ts';
import { isSocketListening } from '../runtime/socket.ts';
import { unitName } from './places.ts';
import { stopTimeoutSeconds } from './unit.ts';

const startWithinSeconds = 30;

/** The keeper and `reside` may restart the agent at the same time, so allow time for it to stop first. */
const answerWithinSeconds = stopTimeoutSeconds + startWithinSeconds;

/**
 * Waits until an agent that was just started accepts connections.
 * @throws {Failure} `resident-silent`.
 */
export async function waitForAgent(socketPath: string): Promise<void> {
  await pollUntil({ timeoutMs: answerWithinSeconds * 1000, intervalMs: 50 }, async (hasTimedOut) => {
    if (await isSocketListening(socketPath)) return undefined;
    if (hasTimedOut())
      throw new Failure({
        reason: 'resident-silent',
        what: `the agent did not answer within ${answerWithinSeconds} s after it started`,
        next: `on the node: ${quotedCommand`journalctl -u ${unitName}`}`,
      });
    return keepPolling;
  });
}
