/**
 * In CI, a failed file of the lab runs once more with all its hooks, because the lab's nodes share a few cores. No other
 * test is retried, and neither is the run of the slow cases.
 */
import { jest } from '@jest/globals';
import { everything } from '../../local/tier.ts';

if (process.env['CI'] === 'true' && !everything) {
  jest.retryTimes(1, { entireDescribe: true, logErrorsBeforeRetry: true });
}
