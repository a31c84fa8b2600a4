import { posix } from 'node:path';
import { omitUndefined } from '../../core/defined.ts';
import { advise, Failure, catchFailure, refusalFailure } from '../../core/failure.ts';
import { effectiveOptions, type EtcdOptions } from '../config-files/flags.ts';
import { pidsOfUnit } from '../host/proc.ts';
import { findSystemdUnitFile, findSystemdServicesByName } from '../runtime/service.ts';
import { unitStartsEtcd, readEtcdUnit, type SystemdUnitRef, type EtcdUnit } from './etcd-unit.ts';
import type { EtcdRuntimeDriver, DetectedEtcdConfig, ConfiguredEtcd } from './host.ts';
import { streamJournaldLogs } from './journal.ts';
import { readConfigFromInvocation } from './read-invocation.ts';
import {
  findEtcdProcessInPids,
  findEtcdProcess,
  readRunningProcessState,
  stateOfService,
  type RunningEtcd,
} from './running.ts';

/** etcd's usual unit name. */
export const unitName = 'etcd.service';
/**
 * Matches unit names that may be etcd's. Excludes our agent's unit, which would otherwise be parsed on every request.
 */
const maybeEtcd = /(?<!kubectl-)etcd/;
/**
 * Matches the options that we need to locate a running etcd. Changes to other options don't matter until etcd restarts.
 */
const finds = /^(?:name|config-file)$|-(?:dir|urls|file)$/;

/** Every unit that starts an etcd, whatever its name. Always includes `etcd.service` if it exists. */
export async function findSystemdEtcds({
  root,
  node,
}: Pick<SystemdUnitRef, 'root' | 'node'>): Promise<readonly (ConfiguredEtcd & { readonly isRunning: boolean })[]> {
  const found = await Promise.all(
    (await findSystemdServicesByName(root, maybeEtcd)).map(async (name) => {
      const file = await findSystemdUnitFile(root, name);
      const unit = file === undefined ? undefined : { root, node, file, name };
      const pids = await pidsOfUnit(name, root);
      if (unit === undefined || (name !== unitName && !(await unitStartsEtcd(unit, pids)))) return [];
      const isRunning = pids.length > 0;
      const isIdle = !isRunning && !/^\/(?:etc|run)\//.test(unit.file);
      const source = posix.join(posix.dirname(unit.file), name);
      return [{ name: posix.basename(name, '.service'), source, isIdle, isRunning, host: systemdEtcd(unit) }];
    }),
  );
  return found.flat();
}

/** etcd as a systemd service, with or without a container. SystemdControl stops and starts it. */
function systemdEtcd(unit: SystemdUnitRef): EtcdRuntimeDriver {
  const { name, root } = unit;
  return {
    // Describe a running etcd as it was started. Its files describe the next start, and may have been edited since.
    find: async () => {
      const [says, running] = await Promise.all([
        catchFailure(readEtcdUnit(unit)),
        pidsOfUnit(name, root).then((pids) => findEtcdProcessInPids(pids, root)),
      ]);
      if (running !== undefined) return describeRunning(unit, running, says);
      if (says instanceof Failure) throw says;
      return onHost(says);
    },
    state: async () => {
      const state = await stateOfService(name, root);
      const says = state.state === 'running' ? await readEtcdUnit(unit).catch(() => undefined) : undefined;
      if (says?.etcd.host !== 'container') return state;
      // The unit's own process only waits for the container.
      const pid = await findEtcdProcess(says.options, root);
      return pid === undefined ? state : await readRunningProcessState(pid, root);
    },
    logs: (wanted) => streamJournaldLogs({ ...unit, unit: name }, wanted),
  };
}

async function describeRunning(
  unit: SystemdUnitRef,
  running: RunningEtcd,
  says: EtcdUnit | Failure,
): Promise<DetectedEtcdConfig> {
  const { invocation, workingDirectory } = running;
  const { root, node, file, name } = unit;
  const edited = says instanceof Failure ? [] : changedFlags(effectiveOptions(invocation), says.options);
  if (!(says instanceof Failure) && edited.length === 0) return onHost(says);
  const source = posix.join(posix.dirname(file), name);
  const { etcd, ...found } = await readConfigFromInvocation({
    root,
    source,
    invocation,
    hostPath: (path) => posix.resolve(workingDirectory, path),
  });
  if (says instanceof Failure) {
    const { reason, what, why, advice: next } = says;
    const obstacle = refusalFailure({ reason, what, node, why, next });
    return { ...found, etcd: { host: 'systemd', source, ...etcd }, obstacles: [obstacle] };
  }
  const { initial, environmentFile, program } = says.etcd;
  const obstacle = refusalFailure({
    reason: 'etcd-edited-since-start',
    what: `${name} was edited after etcd started: its next start would use a different ${edited.join(', ')}`,
    node,
    next: advise`undo the edit; or apply it on the node: $ systemctl restart ${name}`,
  });
  return {
    ...found,
    etcd: { host: 'systemd', source, ...etcd, ...omitUndefined({ program, environmentFile, initial }) },
    warnings: [...found.warnings, obstacle.what],
    obstacles: [obstacle],
  };
}

function onHost({ etcd, tls, warnings, obstacles, inEffect, overridden }: EtcdUnit): DetectedEtcdConfig {
  return { etcd, tls, warnings, obstacles, inEffect, overridden };
}

/** The flags that differ between two sets of options, among those needed to locate etcd. */
function changedFlags(one: EtcdOptions, other: EtcdOptions): readonly string[] {
  const names = [...new Set([...one.keys(), ...other.keys()])].filter((name) => finds.test(name));
  return names.filter((name) => (one.get(name) ?? '') !== (other.get(name) ?? '')).map((name) => `--${name}`);
}
