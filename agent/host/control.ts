import type { Workload } from '../../core/operation/workload.ts';
import { assertNotManaged } from './distributions/installer-of.ts';
import type { HostNode } from './fs/root.ts';
import type { HostCommand } from './host-commands.ts';
import { ProcessControl } from './process-control.ts';
import { StaticPodControl } from './static-pod/static-pod-control.ts';
import { SystemdControl } from './systemd/systemd-control.ts';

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

/** Refuses to stop, start or edit what an installer manages: `managed-elsewhere`. */
export function controlOf(workload: Workload, parts: ControlParts): WorkloadControl {
  const driver = driverOf(workload, parts);
  const ours = async (act: () => Promise<void>): Promise<void> => {
    await assertNotManaged(workload, parts);
    await act();
  };
  return {
    isRunning: () => driver.isRunning(),
    stop: (graceSeconds, options) => ours(() => driver.stop(graceSeconds, options)),
    start: (options) => ours(() => driver.start(options)),
    writeDraft: (text) => ours(() => driver.writeDraft(text)),
    deleteDraft: (text) => driver.deleteDraft(text),
    undoStart: (graceSeconds, options) => ours(() => driver.undoStart(graceSeconds, options)),
  };
}

function driverOf(workload: Workload, parts: ControlParts): WorkloadControl {
  switch (workload.by) {
    case 'static-pod':
      return new StaticPodControl(workload, parts);
    case 'systemd':
      return new SystemdControl(workload, parts);
    case 'process':
      if (parts.processDirectory === undefined) throw new Error('a plain process, without a folder that describes it');
      return new ProcessControl(parts.processDirectory, parts.node);
  }
}
