/** Installation timestamps. They stop an old DaemonSet, brought back by a restore, from replacing newer agents. */
import type { InstalledSettings } from '../../connect/kubeconfig/cluster.ts';
import { installationObjects, podTemplateLabelValue, type InstallationChoices } from './objects.ts';

/** Keeps the existing timestamp if the choices are unchanged, so that reinstalling replaces no pods. */
export function resolveInstallTimestamp(
  choices: InstallationChoices,
  present: Pick<InstalledSettings, 'at' | 'template'> | undefined,
): string {
  const at = present?.at ?? '';
  const same = podTemplateLabelValue(installationObjects({ ...choices, installedAt: at })) === present?.template;
  return same ? at : nextInstallTime(at);
}

/** The current time, but always after `installedAt`, even if this clock is behind. */
export function nextInstallTime(installedAt: string): string {
  const least = installedAt === '' ? 0 : Date.parse(installedAt) + 1;
  return new Date(Math.max(Date.now(), least)).toISOString();
}
