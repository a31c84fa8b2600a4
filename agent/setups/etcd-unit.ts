/** Reads an etcd's configuration from its unit files, the only source while it isn't running. */
import { posix } from 'node:path';
import { advise, Failure, refusalFailure } from '../../core/failure.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import { environmentVariableOf } from '../config-files/edit-manifest.ts';
import { readEnvironmentFile } from '../config-files/environment-file.ts';
import { effectiveOptions, findFlags, etcdOptionsFromEnvironment, type EtcdOptions } from '../config-files/flags.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readSystemdService, type SystemdService } from '../runtime/service.ts';
import type { DetectedEtcdConfig } from './host.ts';
import { describeContainerizedEtcd, parseServiceStartCommand, type ServiceStartCommand } from './launch.ts';
import { readConfigFromInvocation } from './read-invocation.ts';
import { findEtcdProcessInPids } from './running.ts';

export interface SystemdUnitRef extends HostNode {
  /** The unit file. For `etcd@cp1.service`, this is the template. */
  readonly file: string;
  readonly name: string;
}

export interface EtcdUnit extends DetectedEtcdConfig {
  readonly obstacles: readonly Failure[];
  /** The options that etcd will start with; see effectiveOptions. */
  readonly options: EtcdOptions;
}

/** The flags that a restore changes. */
const initialCluster = ['initial-cluster', 'initial-cluster-state'];

/**
 * @throws {Failure} `etcd-command-unreadable`; errors from readConfigFromInvocation; `host-file-missing` if a required
 * environment file is missing.
 */
export async function readEtcdUnit(unit: SystemdUnitRef): Promise<EtcdUnit> {
  const { root, file, name } = unit;
  const service = await readSystemdService(file, unit);
  if (service === undefined) throw unreadable(unit, 'it has no ExecStart');
  const launch = await parseServiceStartCommand(service, root);
  const { invocation, hostPath, files, more } = await startOf(launch, service, unit);
  const { etcd, ...others } = await readConfigFromInvocation({ root, source: file, invocation, hostPath });
  const told = invocation.kind === 'etcd' ? invocation : { words: [], environment: {} };
  const flags = literalFlags(told.words, service);
  const isByFlag = flags.some((flag) => initialCluster.includes(flag)) || etcd.configFile !== undefined;
  const named = files.findLast(({ variables }) =>
    initialCluster.some((flag) => Object.hasOwn(variables, environmentVariableOf(flag))),
  );
  const later = named === undefined ? [] : files.slice(files.indexOf(named) + 1);
  const overridden = new Map([
    ...later.flatMap(({ path, variables }) =>
      [...etcdOptionsFromEnvironment(variables).keys()].map(
        (flag) => [flag, `${path} sets ${environmentVariableOf(flag)}`] as const,
      ),
    ),
    ...flags.map((flag) => [flag, `${name} has --${flag} on its command line`] as const),
  ]);
  return {
    ...others,
    overridden: etcd.configFile === undefined ? overridden : undefined,
    etcd: {
      source: posix.join(posix.dirname(file), name),
      ...etcd,
      ...more,
      ...(named === undefined || isByFlag ? {} : { environmentFile: named.path }),
    },
    obstacles: [...(others.obstacles ?? []), ...(launch.throughWrapper === true ? [unclearUnit(service, unit)] : [])],
    options: effectiveOptions(told),
  };
}

/**
 * Matches a script that runs etcd with options, or in a container. A script that merely mentions etcd is a backup job
 * or a client.
 */
const callsEtcd = /(?:^|[\s/"'])etcd["']?\s+(?:-|["']?\$)|\b(?:docker|podman|nerdctl|ctr)\s[^]*\brun\b[^]*\betcd\b/m;

/** Whether the unit starts an etcd, directly or not. @param pids the unit's processes. */
export async function unitStartsEtcd(unit: SystemdUnitRef, pids: readonly number[]): Promise<boolean> {
  // A unit that can't be read, such as one with a missing environment file, can't start either.
  const service = await readSystemdService(unit.file, unit).catch(() => undefined);
  if (service === undefined) return false;
  const { invocation } = await parseServiceStartCommand(service, unit.root);
  const isEvident = invocation.kind === 'script' ? callsEtcd.test(invocation.script) : invocation.kind !== 'other';
  return isEvident || (await findEtcdProcessInPids(pids, unit.root)) !== undefined;
}

/** How etcd is invoked, either directly or inside a container. */
async function startOf(
  { invocation, throughWrapper }: ServiceStartCommand,
  service: SystemdService,
  unit: SystemdUnitRef,
) {
  const { workingDirectory, program } = service;
  if (invocation.kind === 'container') {
    const { run } = invocation;
    const inside = await describeContainerizedEtcd(run, invocation.environment, unit.root);
    return { ...inside, more: { host: 'container', image: run.image } satisfies Partial<EtcdSetup> };
  }
  if (invocation.kind === 'other')
    throw unreadable(unit, `its ExecStart runs ${program ?? 'nothing'}, not etcd itself`);
  const isEtcd = program?.startsWith('/') === true && throughWrapper === undefined;
  return {
    invocation,
    hostPath: (path: string) => posix.resolve(workingDirectory, path),
    files: service.files.flatMap(({ path, text, isEnvironment }) =>
      isEnvironment ? [{ path, variables: readEnvironmentFile(text) }] : [],
    ),
    more: { host: 'systemd', ...(isEtcd ? { program } : {}) } satisfies Partial<EtcdSetup>,
  };
}

/**
 * The names of the flags on the command line. Excludes a flag whose value is just the matching variable
 * (`--name=${ETCD_NAME}`), since editing the variable changes the flag.
 */
function literalFlags(words: readonly string[], { files }: SystemdService): readonly string[] {
  const says = (variable: string) =>
    files.some(({ text, isEnvironment }) => !isEnvironment && text.includes(`{${variable}}`));
  return findFlags(words)
    .map(({ name }) => name)
    .filter((name) => !says(environmentVariableOf(name)));
}

function unreadable({ file, node, name }: SystemdUnitRef, why: string): Failure {
  return new Failure({
    reason: 'etcd-command-unreadable',
    what: `cannot tell etcd's options from ${file}`,
    node,
    why,
    next: advise`on the node: $ systemctl cat ${name}`,
  });
}

function unclearUnit({ program = '' }: SystemdService, { node, name }: SystemdUnitRef): Failure {
  return refusalFailure({
    reason: 'etcd-command-unreadable',
    what: `cannot tell how ${name} runs etcd`,
    node,
    why: `${program} is a script, and what it does with the data is unknown`,
    next: `change ${name} to run etcd itself`,
  });
}
