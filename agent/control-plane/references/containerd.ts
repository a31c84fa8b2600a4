/**
 * Builds the references that containerd's configuration files are compared with. We compare the effective
 * configuration, as containerd prints it. Each difference is then translated to the config version of the file that
 * needs editing, because containerd ignores keys from other versions.
 */
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import type { NamedSettings } from '../../../core/base/protocol/configuration.ts';
import {
  type ContainerdCommand,
  containerdConfigFile,
  containerdDefaults,
  type ContainerdHost,
  criKeyOf,
  dumpContainerdConfig,
  listContainerdFiles,
} from '../../runtime/containerd.ts';
import { lastEditMs } from '../edits.ts';
import { type JournalLine, readJournal } from '../journal.ts';
import { readNamedSettings } from './named-settings.ts';

interface ContainerdFile {
  readonly path: string;
  readonly settings: NamedSettings;
  readonly changedMs: number;
}

export interface ContainerdConfig {
  /** The main file comes first. */
  readonly files: readonly ContainerdFile[];
  readonly defaults: NamedSettings;
  /** Undefined if containerd rejects its files. */
  readonly effective: NamedSettings | undefined;
  /** The file in which containerd has found a syntax error. */
  readonly invalidFile: string | undefined;
  /** The journal lines in which the CRI plugin logs its settings at each start, oldest first. */
  readonly starts: readonly JournalLine[];
  readonly dump: (file: string) => Promise<NamedSettings>;
}

const noSettings: NamedSettings = new Map();

export async function readContainerdConfig(
  command: ContainerdCommand,
  host: ContainerdHost,
): Promise<ContainerdConfig> {
  const { root } = host;
  const runnerWithTimeout = { run: (argv: readonly string[]) => host.run(['timeout', '4', ...argv]) };
  const [defaults, dump, starts] = await Promise.all([
    containerdDefaults(command, host).catch(() => noSettings),
    catchFailure(dumpContainerdConfig(command, host)),
    readJournal(['--boot=all', '--unit=containerd', '--grep=start(ing)? cri plugin'], runnerWithTimeout),
  ]);
  const paths = await listContainerdFiles(containerdConfigFile(command), root, defaults.get('imports'));
  const files = paths.map(async (path) => ({
    path,
    settings: readNamedSettings(await root.readText(path).catch(() => ''), 'toml') ?? noSettings,
    changedMs: (await lastEditMs(path, root)) ?? 0,
  }));
  const errorText = dump instanceof Failure ? (dump.why ?? '') : '';
  const [, fileFromV1, fileFromV2] = /(\S+): \(\d+, \d+\)|level=error .* file=(\S+) row=/.exec(errorText) ?? [];
  return {
    files: await Promise.all(files),
    defaults,
    effective: dump instanceof Failure ? undefined : dump,
    invalidFile: fileFromV1 ?? fileFromV2,
    starts: starts.sort((a, b) => a.atMs - b.atMs),
    dump: (file) => dumpContainerdConfig(command, host, file),
  };
}

/** Reconstructs the file's settings from what containerd logged before the file's last change. */
export function settingsAtEarlierStart(file: ContainerdFile, config: ContainerdConfig): NamedSettings | undefined {
  const { starts, defaults, effective = noSettings } = config;
  const earlierStart = starts.findLast(({ atMs }) => atMs < file.changedMs);
  const names = [...new Set([...defaults.keys(), ...effective.keys()])];
  return earlierStart && applyValues(loggedSettings(earlierStart.text, names), file, config);
}

/** The file's settings, with each effective key reset to containerd's default unless an earlier start logged it. */
export function settingsWithDefaults(file: ContainerdFile, config: ContainerdConfig): NamedSettings | undefined {
  const { defaults, effective, starts, files } = config;
  if (defaults.size === 0) return undefined;
  const earlierStart = starts.findLast(({ atMs }) => atMs < file.changedMs);
  const names = [...(effective ?? defaults).keys()];
  const loggedValues = loggedSettings(earlierStart?.text ?? '', names);
  const namesInFile = names.filter(
    (name) => !loggedValues.has(name) && file.settings.has(settingNameInFile(file, name, config)),
  );
  const editedSettings = applyValues(new Map(namesInFile.map((name) => [name, defaults.get(name)])), file, config);
  // Expect a `version = 2` line if it is missing. Without it, containerd 1.x ignores all tables in the version 2
  // format.
  const lacksVersion =
    file.path === files[0]?.path && !file.settings.has('version') && configVersionOf(file.settings) === 2;
  return lacksVersion && defaults.get('version') === '2' ? editedSettings.set('version', '2') : editedSettings;
}

/**
 * Translates a copy's settings to the file's config version. The versions can differ, for example after `containerd
 * config default`. A copy with the same version is returned unchanged.
 */
export async function convertToFileFormat(
  file: ContainerdFile,
  copy: { readonly text: string; readonly path: string },
  config: ContainerdConfig,
): Promise<NamedSettings | undefined> {
  const settings = readNamedSettings(copy.text, 'toml');
  if (settings === undefined) return undefined;
  const formats = new Set([settings, file.settings].flatMap((candidate) => configVersionOf(candidate) ?? []));
  if (formats.size < 2) return settings;
  if (file.path !== config.files[0]?.path) return undefined;
  const dump = await catchFailure(config.dump(copy.path));
  return dump instanceof Failure ? undefined : applyValues(dump, file, config);
}

/**
 * The file's settings after the edits that give containerd `targetValues`. Ignores differences that another file
 * causes.
 */
function applyValues(
  targetValues: ReadonlyMap<string, string | undefined>,
  file: ContainerdFile,
  config: ContainerdConfig,
): Map<string, string> {
  const { files, effective, defaults } = config;
  const editedSettings = new Map(file.settings);
  const isNewest = files.every(({ path, changedMs }) => path === file.path || changedMs <= file.changedMs);
  for (const [name, value] of targetValues) {
    const nameInFile = settingNameInFile(file, name, config);
    const currentValue =
      effective === undefined ? file.settings.get(nameInFile) : (effective.get(name) ?? defaults.get(name));
    if (currentValue === undefined || currentValue === value || name === 'version' || name === 'imports') continue;
    // Attribute the difference to the file that sets the current value. If no file does, use the most recently changed
    // file: either a key was removed, or an import replaced its whole table, as happens in containerd 1.x.
    const originFile = files.findLast(
      (candidate) => candidate.settings.get(settingNameInFile(candidate, name, config)) === currentValue,
    );
    if (originFile === undefined ? !isNewest : originFile.path !== file.path) continue;
    if (value === undefined) editedSettings.delete(nameInFile);
    else editedSettings.set(nameInFile, value);
  }
  return editedSettings;
}

/** Translates a setting's name from containerd's output to the file's format. */
function settingNameInFile({ settings }: ContainerdFile, name: string, { files: [main] }: ContainerdConfig): string {
  const key = criKeyOf(name);
  const format = Number(settings.get('version') ?? configVersionOf(settings) ?? main?.settings.get('version') ?? 1);
  if (key === undefined || settings.size === 0 || settings.has(name) || format > 2) return name;
  return `plugins.${format === 2 ? 'io.containerd.grpc.v1.' : ''}cri.${key}`;
}

/**
 * The config version that the CRI tables are written in, regardless of the `version` line. Later versions are reported
 * as 3, because they use the same tables.
 */
function configVersionOf(settings: NamedSettings): number | undefined {
  const hasTable = (table: string) => [...settings.keys()].some((name) => name.startsWith(`plugins.${table}.`));
  if (hasTable('io.containerd.cri.v1')) return 3;
  if (hasTable('io.containerd.grpc.v1.cri')) return 2;
  return hasTable('cri') ? 1 : undefined;
}

/** The logged values of these settings. containerd 2 logs JSON. containerd 1 logs Go's field names, which may be ambiguous. */
function loggedSettings(line: string, names: readonly string[]): NamedSettings {
  const json = /config="(\{.*\})"/.exec(line)?.[1]?.replace(/\\(.)/g, '$1');
  const comparedPart = json === undefined ? /(?:options\.)?[^.]*$/ : /.*/;
  const normalize = (name: string) => comparedPart.exec(name)?.[0].replaceAll('_', '').toLowerCase();
  const fields = json === undefined ? parseGoFields(line) : (readNamedSettings(json, 'yaml') ?? noSettings);
  const loggedValues = Map.groupBy(fields, ([name]) => normalize(name));
  const namesByKey = Map.groupBy(names, (name) => normalize(criKeyOf(name) ?? ''));
  return new Map(
    [...namesByKey].flatMap(([key, [name = '', ...duplicates]]) => {
      const [field, ...others] = loggedValues.get(key) ?? [];
      return field === undefined || duplicates.length + others.length > 0 ? [] : [[name, field[1]] as const];
    }),
  );
}

/**
 * Parses the fields of a logged Go struct, skipping pointers. A runtime's options get the prefix `options.`, because
 * there is another SystemdCgroup field outside them.
 */
function parseGoFields(line: string): [name: string, value: string][] {
  return [...line.matchAll(/(?<=[ {[])(\w+):(?!0x|<nil>)([^ ,{}[\]]*)(?=[ }\]])/g)].map((match) => {
    const [, name = '', value = ''] = match;
    const isOption = line.lastIndexOf('Options:map[', match.index) > line.lastIndexOf(']', match.index);
    return [isOption ? `options.${name}` : name, value];
  });
}
