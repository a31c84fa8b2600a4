import type { Workload } from '../../core/cluster/operation/workload.ts';
import { assertNotDistributionManaged } from '../setups/distributions/installer-of.ts';
import { ProcessControl } from './process-control.ts';
import { StaticPodControl } from './static-pod-control.ts';
import { SystemdControl } from './systemd-control.ts';
import type { ControlDependencies, WorkloadControl } from './workload-control.ts';

/**
 * Returns the driver for a workload. It refuses to stop, start or edit a workload that a distribution manages:
 * `managed-elsewhere`.
 */
export function createWorkloadControl(workload: Workload, dependencies: ControlDependencies): WorkloadControl {
  const driver = createDriver(workload, dependencies);
  const runUnlessManaged = async (action: () => Promise<void>): Promise<void> => {
    await assertNotDistributionManaged(workload, dependencies);
    await action();
  };
  return {
    isRunning: () => driver.isRunning(),
    stop: (graceSeconds, options) => runUnlessManaged(() => driver.stop(graceSeconds, options)),
    start: (options) => runUnlessManaged(() => driver.start(options)),
    writeDraft: (text) => runUnlessManaged(() => driver.writeDraft(text)),
    deleteDraft: (text) => driver.deleteDraft(text),
    undoStart: (graceSeconds, options) => runUnlessManaged(() => driver.undoStart(graceSeconds, options)),
  };
}

function createDriver(workload: Workload, dependencies: ControlDependencies): WorkloadControl {
  switch (workload.by) {
    case 'static-pod':
      return new StaticPodControl(workload, dependencies);
    case 'systemd':
      return new SystemdControl(workload, dependencies);
    case 'process':
      if (dependencies.processDirectory === undefined) {
        throw new Error('no process directory is configured for a plain process');
      }
      return new ProcessControl(dependencies.processDirectory, dependencies.node, workload.configuration);
  }
}
