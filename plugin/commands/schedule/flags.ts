import type { RuleFlags } from '../store/rule-flags.ts';

export interface SetFlags extends RuleFlags {
  /** Needed for a new one; else as before, like all that is not mentioned. */
  readonly cron?: string;
  /** A simpler way to give `cron`. */
  readonly every?: string;
  readonly store?: string;
  /** False where --no-increments was given. */
  readonly increments?: string | false;
  readonly timeZone?: string;
  /** False where --no-drill was given. */
  readonly drill?: string | false;
  /** False where --no-defrag was given. */
  readonly defrag?: string | false;
  readonly jitter?: string;
  readonly timeout?: string;
  readonly encryptTo?: readonly string[];
  /** False where --no-encryption was given. */
  readonly encryption?: boolean;
  readonly keepAll?: boolean;
  readonly compress?: string;
  readonly withPki?: boolean;
  readonly suspend?: boolean;
  /** False where --no-notify was given. */
  readonly notify?: readonly string[] | false;
}
