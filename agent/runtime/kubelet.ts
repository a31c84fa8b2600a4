import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { Failure, catchFailure, messageOf } from '../../core/base/errors/failure.ts';
import { parseCachedYaml } from '../../core/base/files/bounded-yaml.ts';
import { getStringAtPath } from '../../core/data/kubernetes/fields.ts';
import type { HostFilesystem, HostNode } from '../host/fs/root.ts';
import { listAllPids, pidsOfUnit, readProcStrings } from '../host/proc.ts';
import { findSystemdUnitFile, readSystemdService } from './service.ts';

/**
 * The kubelet unit's environment files, highest precedence first. The administrator's flags come last on the command
 * line, so they win.
 */
const flagFiles = ['/etc/default/kubelet', '/etc/sysconfig/kubelet', '/var/lib/kubelet/kubeadm-flags.env'];
/** kubeadm's per-node file (1.32 and later) overrides the shared one. */
const configurationFiles = ['/var/lib/kubelet/instance-config.yaml', '/var/lib/kubelet/config.yaml'];

/** The text of the kubelet unit's environment files, in the order in which their flags reach the command line. */
export async function readKubeletFlagFiles(root: HostFilesystem): Promise<string> {
  return (await Promise.all(flagFiles.toReversed().map((file) => root.readTextIfExists(file)))).join('\n');
}

/** The running kubelet's command line, however it was started. Undefined if none is running. */
export async function findKubeletCommandLine(root: HostFilesystem): Promise<readonly string[] | undefined> {
  return (await root.once(readUnitKubeletCommandLine)) ?? (await findKubeletInPids(await listAllPids(root), root));
}

/** The command line of the kubelet in kubelet.service. */
async function readUnitKubeletCommandLine(root: HostFilesystem): Promise<readonly string[] | undefined> {
  return await findKubeletInPids(await pidsOfUnit('kubelet.service', root), root);
}

async function findKubeletInPids(
  pids: readonly number[],
  root: HostFilesystem,
): Promise<readonly string[] | undefined> {
  for (const pid of pids) {
    const argv = await readProcStrings(pid, 'cmdline', root);
    if (posix.basename(argv[0] ?? '') === 'kubelet') return argv;
  }
  return undefined;
}

/**
 * Reads a kubelet setting from its flag, or else its configuration. Uses the running process if there is one, otherwise
 * kubeadm's files.
 * @throws {Failure} `kubelet-config-unreadable`.
 */
export async function readKubeletSetting(
  root: HostFilesystem,
  { flag, field }: { readonly flag: string; readonly field: string },
  commandLine?: readonly string[],
): Promise<string | undefined> {
  const sources = await readKubeletSources(root, commandLine);
  return (
    flagValueOf(sources, flag) ?? (await readFieldFromFiles(root, await listConfigurationFiles(root, sources), field))
  );
}

/** Reads a flag that has no field in the kubelet's configuration. If the kubelet isn't running, also reads its unit. */
export async function readKubeletFlag(host: HostNode, flag: string): Promise<string | undefined> {
  const commandLine = (await host.root.once(readUnitKubeletCommandLine)) ?? (await readConfiguredCommandLine(host));
  return flagValueOf(await readKubeletSources(host.root, commandLine), flag);
}

/** The command line with which systemd would start the kubelet. Undefined if the unit starts a wrapper, or is broken. */
async function readConfiguredCommandLine(host: HostNode): Promise<readonly string[] | undefined> {
  const unitFile = await findSystemdUnitFile(host.root, 'kubelet.service');
  const service = unitFile === undefined ? undefined : await catchFailure(readSystemdService(unitFile, host));
  if (service === undefined || service instanceof Failure) return undefined;
  return posix.basename(service.argv[0] ?? '') === 'kubelet' ? service.argv : undefined;
}

/** The kubelet's configuration files, highest precedence first. */
export async function kubeletConfigurationFiles(
  root: HostFilesystem,
  commandLine?: readonly string[],
): Promise<readonly string[]> {
  return await listConfigurationFiles(root, await readKubeletSources(root, commandLine));
}

/**
 * An error handler that treats a setting as unset if the kubelet's configuration is unreadable, so that the node can
 * still be inspected. Operations refuse to stop anything on such a node.
 */
export function ignoreUnreadableConfig(error: unknown): undefined {
  if (!(error instanceof Failure) || error.reason !== 'kubelet-config-unreadable') throw error;
}

interface KubeletSources {
  /** The command line, or the files that it will be built from, highest precedence first. */
  readonly texts: readonly string[];
  /** The configuration files to use if no flag names one. */
  readonly defaultFiles: readonly string[];
}

async function readKubeletSources(root: HostFilesystem, commandLine?: readonly string[]): Promise<KubeletSources> {
  const argv = commandLine ?? (await root.once(readUnitKubeletCommandLine));
  if (argv !== undefined) return { texts: [argv.join('\n')], defaultFiles: [] };
  const texts = await Promise.all(flagFiles.map((file) => root.readTextIfExists(file)));
  return { texts: texts.filter((text) => text !== undefined), defaultFiles: configurationFiles };
}

function flagValueOf({ texts }: KubeletSources, flag: string): string | undefined {
  return texts.map((text) => lastFlagValue(text, flag)).find((value) => value !== undefined);
}

async function listConfigurationFiles(root: HostFilesystem, sources: KubeletSources): Promise<readonly string[]> {
  const [folder, file] = [flagValueOf(sources, 'config-dir'), flagValueOf(sources, 'config')];
  const dropIns = folder === undefined ? [] : await listDropIns(root, folder);
  return [...dropIns.toReversed(), ...(file === undefined ? sources.defaultFiles : [file])];
}

/** Lists drop-ins recursively, in the order that the kubelet reads them. */
async function listDropIns(root: HostFilesystem, folder: string): Promise<readonly string[]> {
  const paths = await Promise.all(
    ((await root.namesIn(folder)) ?? []).map(async (name) => {
      const path = posix.join(folder, name);
      // `stat` fails on a dangling symlink, which we then treat as a file.
      const stats = await stat(await root.localPath(path)).catch(() => undefined);
      if (stats?.isDirectory() === true) return await listDropIns(root, path);
      return name.endsWith('.conf') ? [path] : [];
    }),
  );
  return paths.flat();
}

/** Returns a flag's value. If the flag is repeated, the last occurrence wins. */
function lastFlagValue(text: string, name: string): string | undefined {
  return [...text.matchAll(new RegExp(`--${name}[=\\s]+["']?([^"'\\s]+)`, 'g'))].at(-1)?.[1];
}

async function readFieldFromFiles(
  root: HostFilesystem,
  files: readonly string[],
  field: string,
): Promise<string | undefined> {
  for (const file of files) {
    const text = await root.readTextIfExists(file);
    const value = text === undefined ? undefined : parseConfigField(text, { file, field });
    if (value !== undefined) return value;
  }
  return undefined;
}

function parseConfigField(
  text: string,
  { file, field }: { readonly file: string; readonly field: string },
): string | undefined {
  try {
    return getStringAtPath(parseCachedYaml(text), ...field.split('.'));
  } catch (cause) {
    const why = messageOf(cause);
    throw new Failure({
      reason: 'kubelet-config-unreadable',
      what: `cannot read the kubelet's configuration ${file}`,
      why,
      cause,
    });
  }
}
