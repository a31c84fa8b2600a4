/**
 * References for containerd's files. What is compared is the configuration that containerd itself prints. Each difference
 * is then put in the terms of the file that has to be edited, because containerd ignores the keys of other formats.
 */
import { catchFailure, Failure } from '../../../core/failure.ts';
import type { NamedSettings } from '../../../core/protocol/configuration.ts';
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
  /** The CRI plugin logs its settings at every start. The oldest comes first. */
  readonly starts: readonly JournalLine[];
  readonly dump: (file: string) => Promise<NamedSettings>;
}

const none: NamedSettings = new Map();

export async function readContainerdConfig(
  command: ContainerdCommand,
  host: ContainerdHost,
): Promise<ContainerdConfig> {
  const { root } = host;
  const bounded = { run: (argv: readonly string[]) => host.run(['timeout', '4', ...argv]) };
  const [defaults, dumped, starts] = await Promise.all([
    containerdDefaults(command, host).catch(() => none),
    catchFailure(dumpContainerdConfig(command, host)),
    readJournal(['--boot=all', '--unit=containerd', '--grep=start(ing)? cri plugin'], bounded),
  ]);
  const paths = await listContainerdFiles(containerdConfigFile(command), root, defaults.get('imports'));
  const files = paths.map(async (path) => ({
    path,
    settings: readNamedSettings(await root.readText(path).catch(() => ''), 'toml') ?? none,
    changedMs: (await lastEditMs(path, root)) ?? 0,
  }));
  const objection = dumped instanceof Failure ? (dumped.why ?? '') : '';
  const [, inVersion1, inVersion2] = /(\S+): \(\d+, \d+\)|level=error .* file=(\S+) row=/.exec(objection) ?? [];
  return {
    files: await Promise.all(files),
    defaults,
    effective: dumped instanceof Failure ? undefined : dumped,
    invalidFile: inVersion1 ?? inVersion2,
    starts: starts.sort((one, other) => one.atMs - other.atMs),
    dump: (file) => dumpContainerdConfig(command, host, file),
  };
}

/** The file as it would have to be for the settings that containerd logged before the file's last change. */
export function asAtEarlierStart(file: ContainerdFile, config: ContainerdConfig): NamedSettings | undefined {
  const { starts, defaults, effective = none } = config;
  const start = starts.findLast(({ atMs }) => atMs < file.changedMs);
  const names = [...new Set([...defaults.keys(), ...effective.keys()])];
  return start && editedFor(loggedSettings(start.text, names), file, config);
}

/** The file with containerd's defaults for those of its keys that have an effect, unless a start has logged them. */
export function asByDefault(file: ContainerdFile, config: ContainerdConfig): NamedSettings | undefined {
  const { defaults, effective, starts, files } = config;
  if (defaults.size === 0) return undefined;
  const start = starts.findLast(({ atMs }) => atMs < file.changedMs);
  const names = [...(effective ?? defaults).keys()];
  const logged = loggedSettings(start?.text ?? '', names);
  const own = names.filter((name) => !logged.has(name) && file.settings.has(nameIn(file, name, config)));
  const edited = editedFor(new Map(own.map((name) => [name, defaults.get(name)])), file, config);
  // Without this line, containerd 1 ignores all tables of format 2.
  const lacksVersion = file.path === files[0]?.path && !file.settings.has('version') && formatOf(file.settings) === 2;
  return lacksVersion && defaults.get('version') === '2' ? edited.set('version', '2') : edited;
}

/** Translates a copy whose tables are of another format, as after `containerd config default`. Others stay as they are. */
export async function inFormatOf(
  file: ContainerdFile,
  copy: { readonly text: string; readonly path: string },
  config: ContainerdConfig,
): Promise<NamedSettings | undefined> {
  const settings = readNamedSettings(copy.text, 'toml') ?? none;
  const formats = new Set([settings, file.settings].flatMap((each) => formatOf(each) ?? []));
  if (formats.size < 2) return settings;
  if (file.path !== config.files[0]?.path) return undefined;
  const dumped = await catchFailure(config.dump(copy.path));
  return dumped instanceof Failure ? undefined : editedFor(dumped, file, config);
}

/** The file's settings after the edits that give containerd the `wanted` values. Leaves out what another file has caused. */
function editedFor(
  wanted: ReadonlyMap<string, string | undefined>,
  file: ContainerdFile,
  config: ContainerdConfig,
): Map<string, string> {
  const { files, effective, defaults } = config;
  const edited = new Map(file.settings);
  const isNewest = files.every(({ path, changedMs }) => path === file.path || changedMs <= file.changedMs);
  for (const [name, value] of wanted) {
    const own = nameIn(file, name, config);
    const now = effective === undefined ? file.settings.get(own) : (effective.get(name) ?? defaults.get(name));
    if (now === undefined || now === value || name === 'version' || name === 'imports') continue;
    // If no file has the value, then a key was removed, or an import has replaced its whole table, as in containerd 1.
    const origin = files.findLast((each) => each.settings.get(nameIn(each, name, config)) === now);
    if (origin === undefined ? !isNewest : origin.path !== file.path) continue;
    if (value === undefined) edited.delete(own);
    else edited.set(own, value);
  }
  return edited;
}

/** What a file calls one of the settings that containerd prints. */
function nameIn({ settings }: ContainerdFile, name: string, { files: [main] }: ContainerdConfig): string {
  const key = criKeyOf(name);
  const format = Number(settings.get('version') ?? formatOf(settings) ?? main?.settings.get('version') ?? 1);
  if (key === undefined || settings.size === 0 || settings.has(name) || format > 2) return name;
  return `plugins.${format === 2 ? 'io.containerd.grpc.v1.' : ''}cri.${key}`;
}

/** The format that the CRI tables are written in, whatever the `version` line says. Later formats have those of 3. */
function formatOf(settings: NamedSettings): number | undefined {
  const has = (table: string) => [...settings.keys()].some((name) => name.startsWith(`plugins.${table}.`));
  if (has('io.containerd.cri.v1')) return 3;
  if (has('io.containerd.grpc.v1.cri')) return 2;
  return has('cri') ? 1 : undefined;
}

/** The logged values of these settings. containerd 2 logs JSON. containerd 1 logs Go's field names, which may be ambiguous. */
function loggedSettings(line: string, names: readonly string[]): NamedSettings {
  const json = /config="(\{.*\})"/.exec(line)?.[1]?.replace(/\\(.)/g, '$1');
  const comparable = json === undefined ? /(?:options\.)?[^.]*$/ : /.*/;
  const plain = (name: string) => comparable.exec(name)?.[0].replaceAll('_', '').toLowerCase();
  const fields = json === undefined ? goFields(line) : (readNamedSettings(json, 'yaml') ?? none);
  const logged = Map.groupBy(fields, ([name]) => plain(name));
  const keys = Map.groupBy(names, (name) => plain(criKeyOf(name) ?? ''));
  return new Map(
    [...keys].flatMap(([key, [name = '', ...namesakes]]) => {
      const [field, ...others] = logged.get(key) ?? [];
      return field === undefined || namesakes.length + others.length > 0 ? [] : [[name, field[1]] as const];
    }),
  );
}

/** Leaves out pointers. A runtime's options get a prefix, because SystemdCgroup has a namesake outside them. */
function goFields(line: string): [name: string, value: string][] {
  return [...line.matchAll(/(?<=[ {[])(\w+):(?!0x|<nil>)([^ ,{}[\]]*)(?=[ }\]])/g)].map((match) => {
    const [, name = '', value = ''] = match;
    const isOption = line.lastIndexOf('Options:map[', match.index) > line.lastIndexOf(']', match.index);
    return [isOption ? `options.${name}` : name, value];
  });
}
