/** Reads an etcd's configuration from its unit files, the only source while it isn't running. */
import { posix } from 'node:path';
import { advise, Failure, refusalFailure } from '../../core/failure.ts';
import type { EtcdSetup } from '../../core/protocol/messages.ts';
import { findEtcdInScript, parseEtcdInvocation, type EtcdInvocation } from '../config-files/command-line.ts';
import { containerPathToHost, type ContainerRunCommand } from '../config-files/container-run.ts';
import { environmentVariableOf } from '../config-files/edit-manifest.ts';
import { readEnvironmentFile, readContainerEnvironmentFile } from '../config-files/environment-file.ts';
import { effectiveOptions, findFlags, etcdOptionsFromEnvironment, type EtcdOptions } from '../config-files/flags.ts';
import { unknownShellValue } from '../config-files/shell-words.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { readSystemdService, type SystemdService } from '../runtime/service.ts';
import type { DetectedEtcdConfig } from './host.ts';
import { readConfigFromInvocation, type EtcdInvocationContext } from './read-invocation.ts';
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

// Works out how a service starts etcd: directly, through a script on the host, or in a container.

interface ServiceStartCommand {
  readonly invocation: EtcdInvocation;
  /** Set if the unit runs a script that we couldn't analyse. We then assume that it passes its arguments on to etcd. */
  readonly throughWrapper?: true;
}

/** Analyses ExecStart, then ExecStartPre: some units run `docker run -d` there, and only `docker logs` in ExecStart. */
async function parseServiceStartCommand(service: SystemdService, root: HostFilesystem): Promise<ServiceStartCommand> {
  const launches = await Promise.all(
    [service.argv, ...service.before].map((argv) => commandOf(argv, service.environment, root)),
  );
  const [own, ...before] = launches;
  if (own === undefined || own.invocation.kind !== 'other') return own ?? { invocation: { kind: 'other' } };
  return before.find(({ invocation }) => invocation.kind === 'container') ?? own;
}

async function commandOf(
  argv: readonly string[],
  environment: Readonly<Record<string, string>>,
  root: HostFilesystem,
): Promise<ServiceStartCommand> {
  const [program = '', ...parameters] = argv;
  const plain = parseEtcdInvocation(argv, environment);
  const script = program.startsWith('/') ? await scriptAt(program, root) : undefined;
  if (script === undefined) return { invocation: plain };
  const files = await sourcedFiles(script, root);
  const invocation = findEtcdInScript(script, { environment, parameters, files });
  const isUnclear = invocation.kind === 'script' || invocation.kind === 'other';
  return isUnclear && plain.kind === 'etcd' ? { invocation: plain, throughWrapper: true } : { invocation };
}

/** The program's text if it starts with `#!`. Undefined for other or missing programs. */
async function scriptAt(program: string, root: HostFilesystem): Promise<string | undefined> {
  const start = await root.firstBytes(program, 2).catch(() => undefined);
  if (start?.toString('latin1') !== '#!') return undefined;
  return await root.readText(program).catch(() => undefined);
}

/** Reads the files that a script sources. */
async function sourcedFiles(script: string, root: HostFilesystem): Promise<ReadonlyMap<string, string>> {
  const names = [...script.matchAll(/(?:^|[;&|\s])(?:\.|source)\s+["']?(\/[\w./-]+)/g)].map(([, name]) => name ?? '');
  const texts = await Promise.all(names.map((name) => root.readTextIfThere(name).catch(() => undefined)));
  return new Map(names.flatMap((name, at) => (texts[at] === undefined ? [] : [[name, texts[at]]])));
}

interface ContainerizedEtcd extends Pick<EtcdInvocationContext, 'invocation' | 'hostPath'> {
  /** The container's environment files and their variables. */
  readonly files: readonly { readonly path: string; readonly variables: Readonly<Record<string, string>> }[];
}

/** Describes the etcd inside a container that a service starts. */
async function describeContainerizedEtcd(
  run: ContainerRunCommand,
  environment: Readonly<Record<string, string>>,
  root: HostFilesystem,
): Promise<ContainerizedEtcd> {
  const files = await Promise.all(
    run.environmentFiles.map(async (path) => {
      // `<(env; …)` passes the script's whole environment.
      if (path.startsWith(`${unknownShellValue}<(env`)) return { path, variables: environment };
      return { path, variables: readContainerEnvironmentFile(await root.readText(path), environment) };
    }),
  );
  const own = Object.assign({}, ...files.map(({ variables }) => variables), run.environment) as Record<string, string>;
  const [program = '-'] = run.argv;
  const found = program.startsWith('-')
    ? ({ kind: 'etcd', words: run.argv, environment: own } as const)
    : parseEtcdInvocation(run.argv, own);
  return {
    invocation: found.kind === 'etcd' ? found : { kind: 'script', script: run.argv.join(' ') },
    hostPath: (path) => containerPathToHost(run.mounts, posix.resolve(run.workingDirectory, path)),
    files,
  };
}
