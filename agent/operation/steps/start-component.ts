import { assertMemberDataPresent } from './require-data.ts';
import { restartAddOns, startsWithoutBackOff } from './restart-add-ons.ts';
import type { StepDriverWithoutUndo, StepContext } from './step.ts';

/**
 * Makes systemd or the kubelet start a component now, instead of after a back-off. Doesn't check that it stays up,
 * because a failure would leave the operation open and block the next repair.
 */
export const startComponentStep: StepDriverWithoutUndo<'start-component'> = {
  apply: async ({ runsAs, startsEtcdOn, isRunning }, context) => {
    await assertMemberDataPresent(startsEtcdOn, context.root);
    if (runsAs.by === 'systemd') {
      await restartUnit(runsAs.unit, context);
      return undefined;
    }
    if (isRunning === true) return await restartAddOns([runsAs], context);
    context.progress(`starting ${runsAs.container}`);
    // A kubelet that has no API server may never notice (k8s#105543). Its containers survive a restart.
    if (!(await startsWithoutBackOff(runsAs, context))) await restartUnit('kubelet.service', context);
    return undefined;
  },
};

async function restartUnit(unit: string, { run, progress }: StepContext): Promise<void> {
  progress(`starting ${unit}`);
  await run(['systemctl', 'daemon-reload']).catch(() => undefined);
  // systemd won't start a unit that hit its start limit until the failure is reset.
  await run(['systemctl', 'reset-failed', unit]).catch(() => undefined);
  await run(['systemctl', '--no-block', 'restart', unit]);
}
