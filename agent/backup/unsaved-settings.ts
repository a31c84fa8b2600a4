/**
 * Notices that the agents' settings are newer than those in the last recovery bundle, which a rebuild would bring back.
 * Compares versions, so that neither a clock nor a node that has missed a change causes a backup. Pure.
 */
import type { ScheduleRecord } from '../../core/backups/schedule.ts';
import type { AgentRegistry } from '../../core/cluster/access/register.ts';
import type { NamedBackup } from '../../core/data/snapshot/manifest.ts';

/** @param backup the schedule's newest full backup. */
export function whySettingsAreUnsaved(
  { name, manifest }: NamedBackup,
  schedule: Pick<ScheduleRecord, 'withPki' | 'version'>,
  registry: AgentRegistry,
): string | undefined {
  if (schedule.withPki !== true || manifest.bundle === undefined) return undefined;
  const saved = manifest.bundle.settings;
  // Older backups record only the version of their own schedule.
  const hasChanged =
    saved === undefined
      ? schedule.version > (manifest.schedule?.versions?.schedule ?? Infinity)
      : Object.entries(settingVersionsOf(registry)).some(([setting, version]) => version > (saved[setting] ?? 0));
  return hasChanged ? `the agents' settings have changed since ${name}` : undefined;
}

export function settingVersionsOf({
  stores = [],
  schedules = [],
  autoRenewal,
  revocations,
}: AgentRegistry): Record<string, number> {
  return {
    ...Object.fromEntries(stores.map(({ name, version }) => [`store/${name}`, version])),
    ...Object.fromEntries(schedules.map(({ name, version }) => [`schedule/${name}`, version])),
    autoRenewal: autoRenewal?.version ?? 0,
    revocations: revocations.length,
  };
}
