import { readState } from '../../../lab/state.ts';
import setUpIntegration from './integration.ts';
import { run } from './prepare.ts';

/** Jest's way to pass something from the set-up to the teardown is a global. */
export const shared = globalThis as { hasStartedLab?: boolean };

/** Starts the usual lab, unless there is one. A file that needs another shape replaces it. */
export default async function labUp(): Promise<void> {
  await setUpIntegration();
  shared.hasStartedLab = (await readState()) === undefined;
  if (!shared.hasStartedLab) return;
  try {
    run('hack/lab', 'up');
  } catch (error) {
    // Jest runs no teardown after a failed set-up.
    run('hack/lab', 'down');
    throw error;
  }
}
