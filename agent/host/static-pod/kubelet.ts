import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { Failure, messageOf } from '../../../core/failure.ts';
import { parseRememberedYaml } from '../../../core/files/bounded-yaml.ts';
import type { HostRoot } from '../fs/root.ts';
import { allProcesses, processesOf, stringsOf } from '../proc.ts';

/** Files with variables of its unit; what distributions leave to people comes last on its command line, and so counts. */
const flagFiles = ['/etc/default/kubelet', '/etc/sysconfig/kubelet', '/var/lib/kubelet/kubeadm-flags.env'];
/** kubeadm's from 1.32 on beats the one that all nodes share. */
const configurationFiles = ['/var/lib/kubelet/instance-config.yaml', '/var/lib/kubelet/config.yaml'];

/** The words with which the kubelet was started, by its unit or by whoever else; undefined where none runs. */
export async function findKubelet(root: HostRoot): Promise<readonly string[] | undefined> {
  return (await runningKubelet(root)) ?? (await kubeletAmong(await allProcesses(root), root));
}

/** The one that its unit runs. */
async function runningKubelet(root: HostRoot): Promise<readonly string[] | undefined> {
  return await kubeletAmong(await processesOf('kubelet.service', root), root);
}

async function kubeletAmong(pids: readonly number[], root: HostRoot): Promise<readonly string[] | undefined> {
  for (const pid of pids) {
    const words = await stringsOf(pid, 'cmdline', root);
    if (posix.basename(words[0] ?? '') === 'kubelet') return words;
  }
  return undefined;
}

/**
 * A setting of the kubelet: its flag, else the field in its configuration. Reads the running process, else the files from which kubeadm starts it.
 * @throws {Failure} `kubelet-config-unreadable`.
 */
export async function kubeletSetting(
  root: HostRoot,
  { flag, field }: { readonly flag: string; readonly field: string },
  running?: readonly string[],
): Promise<string | undefined> {
  const started = await startedWith(root, running);
  return toldBy(started, flag) ?? (await firstField(root, await configurationOf(root, started), field));
}

/** The files that the kubelet takes its configuration from, the one that counts most first. */
export async function kubeletConfigurationFiles(root: HostRoot): Promise<readonly string[]> {
  return await configurationOf(root, await startedWith(root));
}

interface Started {
  /** Its command line, or else what will be on it: what counts most first. */
  readonly texts: readonly string[];
  /** Where none of them names a file. */
  readonly usualFiles: readonly string[];
}

async function startedWith(root: HostRoot, running?: readonly string[]): Promise<Started> {
  const words = running ?? (await runningKubelet(root));
  if (words !== undefined) return { texts: [words.join('\n')], usualFiles: [] };
  const texts = await Promise.all(flagFiles.map((file) => root.readTextIfThere(file)));
  return { texts: texts.filter((text) => text !== undefined), usualFiles: configurationFiles };
}

function toldBy({ texts }: Started, flag: string): string | undefined {
  return texts.map((text) => lastFlag(text, flag)).find((told) => told !== undefined);
}

async function configurationOf(root: HostRoot, started: Started): Promise<readonly string[]> {
  const [folder, file] = [toldBy(started, 'config-dir'), toldBy(started, 'config')];
  const dropIns = folder === undefined ? [] : await dropInsBelow(root, folder);
  return [...dropIns.toReversed(), ...(file === undefined ? started.usualFiles : [file])];
}

/** In the order in which the kubelet reads them: it walks into folders below too. */
async function dropInsBelow(root: HostRoot, folder: string): Promise<readonly string[]> {
  const found = await Promise.all(
    ((await root.namesIn(folder)) ?? []).map(async (name) => {
      const path = posix.join(folder, name);
      // A link that leads nowhere is no folder.
      const stats = await stat(await root.here(path)).catch(() => undefined);
      if (stats?.isDirectory() === true) return await dropInsBelow(root, path);
      return name.endsWith('.conf') ? [path] : [];
    }),
  );
  return found.flat();
}

/** Of several the last one counts. */
function lastFlag(text: string, name: string): string | undefined {
  return [...text.matchAll(new RegExp(`--${name}[=\\s]+["']?([^"'\\s]+)`, 'g'))].at(-1)?.[1];
}

async function firstField(root: HostRoot, files: readonly string[], field: string): Promise<string | undefined> {
  for (const file of files) {
    const text = await root.readTextIfThere(file);
    const value = text === undefined ? undefined : fieldOf(text, { file, field });
    if (value !== undefined) return value;
  }
  return undefined;
}

function fieldOf(text: string, { file, field }: { readonly file: string; readonly field: string }): string | undefined {
  try {
    const config: unknown = parseRememberedYaml(text);
    if (typeof config !== 'object' || config === null) return undefined;
    const value: unknown = Object.entries(config).find(([name]) => name === field)?.[1];
    return typeof value === 'string' && value !== '' ? value : undefined;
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
