import { shared } from './lab-up.ts';
import { run } from './prepare.ts';

/** Leaves a lab that was there before the run. */
export default function labDown(): void {
  if (shared.hasStartedLab === true) run('hack/lab', 'down');
}
