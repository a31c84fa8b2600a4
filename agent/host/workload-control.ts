import type { HostNode } from './fs/root.ts';
import type { HostCommand } from './host-commands.ts';

export interface ControlOptions {
  readonly signal: AbortSignal;
  /** What is waited for, in a few words. */
  readonly progress: (text: string) => void;
}

/** Stops and starts one thing that runs on this node. Every method may be called again after a crash at any point. */
export interface WorkloadControl {
  readonly isRunning: () => Promise<boolean>;
  /** Makes sure that nothing starts it, stops it, and returns when it has ended. @throws {Failure} `not-stopped`; `manifest-came-back`. */
  readonly stop: (graceSeconds: number, options: ControlOptions) => Promise<void>;
  /**
   * Starts it, and returns when it runs. @param edit changes its configuration; the old one stays aside. @throws {Failure} `not-started`, with its
   * last error.
   */
  readonly start: (
    options: ControlOptions & { readonly edit?: ((text: string) => string) | undefined },
  ) => Promise<void>;
  /** Writes the configuration that `start` will use, unless there is one. Only for etcd. @throws {Failure} `host-not-supported`. */
  readonly writeDraft: (text: string) => Promise<void>;
  /** Takes away what `draft` has written, where `start` has not used it, and nobody has changed it. */
  readonly deleteDraft: (text: string) => Promise<void>;
  /** `stop` for what `start` has begun, so that another `start` brings back what was there before the first `stop`. */
  readonly undoStart: (graceSeconds: number, options: ControlOptions) => Promise<void>;
}

export interface ControlParts extends HostNode {
  readonly run: HostCommand;
  /** The local mode's folder. */
  readonly processDirectory: string | undefined;
}
