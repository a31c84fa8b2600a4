/** When an installation was made: an older one that a restore has brought back does not take the place of newer agents. */
import type { Installed } from '../../connect/kubeconfig/cluster.ts';
import { installationObjects, templateIn, type InstallationChoices } from './objects.ts';

/** That of the one that is there, where nothing else was chosen: installing again replaces nothing. */
export function dateOf(choices: InstallationChoices, present: Pick<Installed, 'at' | 'template'> | undefined): string {
  const at = present?.at ?? '';
  const same = templateIn(installationObjects({ ...choices, installedAt: at })) === present?.template;
  return same ? at : laterThan(at);
}

/** Now, and later than `installedAt` even by a clock that is behind. */
export function laterThan(installedAt: string): string {
  const least = installedAt === '' ? 0 : Date.parse(installedAt) + 1;
  return new Date(Math.max(Date.now(), least)).toISOString();
}
