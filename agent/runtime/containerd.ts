/**
 * Reads containerd's configuration by running the containerd binary, so that containerd's own rules for format versions
 * and imports apply. The daemon doesn't have to be running.
 */
import { posix } from 'node:path';
import { catchFailure, Failure } from '../../core/base/errors/failure.ts';
import type { NamedSettings } from '../../core/base/protocol/configuration.ts';
import { parseFlagsToMap } from '../config-files/flags.ts';
import { readToml } from '../config-files/toml.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostFilesystem, HostNode } from '../host/fs/root.ts';
import type { HostCommandRunner } from '../host/host-commands.ts';
import { expandGlob, findSystemdUnitFile, readSystemdService } from './service.ts';

/** The command line in containerd's systemd unit. */
export interface ContainerdCommand {
  readonly program?: string | undefined;
  readonly flags: ReadonlyMap<string, string>;
}

export interface ContainerdHost {
  readonly root: HostFilesystem;
  readonly run: HostCommandRunner;
}

/** Without a readable unit, assumes that containerd has no flags. */
export async function findContainerdCommand(host: HostNode): Promise<ContainerdCommand> {
  const unit = await findSystemdUnitFile(host.root, 'containerd.service');
  const service = unit === undefined ? undefined : await catchFailure(readSystemdService(unit, host));
  const argv = service instanceof Failure ? [] : (service?.argv ?? []);
  return { program: argv[0], flags: parseFlagsToMap(argv.slice(argv.findIndex((word) => word.startsWith('-')))) };
}

export function containerdConfigFile({ flags }: ContainerdCommand): string {
  return flags.get('config') ?? flags.get('c') ?? '/etc/containerd/config.toml';
}

/**
 * The settings that containerd would start with, named as in its newest configuration format. They may contain registry
 * passwords.
 * @throws {Failure} `host-command-failed`, with containerd's error message about the file.
 */
export async function dumpContainerdConfig(
  command: ContainerdCommand,
  host: ContainerdHost,
  file = containerdConfigFile(command),
): Promise<NamedSettings> {
  // Use the defaults if the configuration file is missing. containerd 1.x starts without the file, but its `config
  // dump` fails.
  if (file === containerdConfigFile(command) && !(await pathExists(await host.root.localPath(file)))) {
    return await containerdDefaults(command, host);
  }
  return await runConfigCommand(command, ['--config', file, 'config', 'dump'], host);
}

/** @throws {Failure} `host-command-failed`. */
export function containerdDefaults(command: ContainerdCommand, host: ContainerdHost): Promise<NamedSettings> {
  return runConfigCommand(command, ['config', 'default'], host);
}

async function runConfigCommand({ program = '' }: ContainerdCommand, args: readonly string[], { run }: ContainerdHost) {
  // Use the unit's program only if it is containerd itself. A wrapper script might ignore our arguments and start the
  // daemon.
  const containerd = program.endsWith('/containerd') ? program : 'containerd';
  const settings = readToml(await run(['timeout', '5', containerd, ...args]));
  if (settings !== undefined) return settings;
  throw new Failure({
    reason: 'host-command-failed',
    what: "cannot read containerd's settings",
    why: `${containerd} ${args.join(' ')} did not print valid TOML`,
  });
}

const maxFiles = 32;

/**
 * Lists containerd's main configuration file, followed by the files that it imports. We resolve imports ourselves,
 * because containerd 2 doesn't list them, and no version lists them if a file is invalid.
 * @param defaultImports comma-separated import patterns to use if the main file has none.
 */
export async function listContainerdFiles(
  mainFile: string,
  root: HostFilesystem,
  defaultImports = '',
): Promise<string[]> {
  const files = new Set([mainFile]);
  for (const file of files) {
    const imports = readToml(await root.readText(file).catch(() => ''))?.get('imports');
    for (const pattern of (imports ?? (file === mainFile ? defaultImports : '')).split(',').filter(Boolean)) {
      const matches = await expandGlob(posix.resolve(posix.dirname(file), pattern), root).catch(() => []);
      for (const path of matches.slice(0, maxFiles - files.size)) files.add(path);
    }
  }
  return [...files];
}

const criTablePattern = /^plugins\.(?:cri|io\.containerd\.(?:grpc\.v1\.cri|cri\.v1\.(?:images|runtime)))\./;
/** The keys that format 3 has renamed, with their earlier names (containerd, docs/cri/config.md). */
const renamedKeys = [
  [/^pinned_images\.sandbox$/, 'sandbox_image'],
  [/^(?:snapshotter|disable_snapshot_annotations|discard_unpacked_layers)$/, 'containerd.$&'],
  [/\.sandboxer$/, '.sandbox_mode'],
] as const;

/**
 * Normalizes the name of a CRI setting from any configuration format to its key in format 2, such as `sandbox_image`.
 * Undefined for other settings.
 */
export function criKeyOf(name: string): string | undefined {
  if (!criTablePattern.test(name)) return undefined;
  return renamedKeys.reduce(
    (key, [newName, oldName]) => key.replace(newName, oldName),
    name.replace(criTablePattern, ''),
  );
}

export function criSetting(settings: NamedSettings, key: string): string | undefined {
  return [...settings].find(([name]) => criKeyOf(name) === key)?.[1];
}
