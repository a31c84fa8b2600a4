/** Flattens any configuration file to named settings, so that one comparison serves them all. Pure. */
import { parseBoundedYaml } from '../../../core/base/files/bounded-yaml.ts';
import {
  hiddenPlaceholder,
  looksRandom,
  redactValue,
  suggestsSecret,
} from '../../../core/base/text/harmless-values.ts';
import { getStringAtPath, getValueAtPath } from '../../../core/data/kubernetes/fields.ts';
import type { NamedSettings } from '../../../core/base/protocol/configuration.ts';
import { readEnvironmentFile } from '../../config-files/environment-file.ts';
import { findFlags, isMap } from '../../config-files/flags.ts';
import { readToml } from '../../config-files/toml.ts';
import { criKeyOf } from '../../runtime/containerd.ts';
import { serviceSettings, splitWords } from '../../runtime/systemd-unit.ts';

export type FileFormat = 'pod' | 'yaml' | 'kubeconfig' | 'toml' | 'unit' | 'environment';
type Setting = readonly [name: string, value: string];

const readers: Readonly<Record<Exclude<FileFormat, 'toml'>, (text: string) => Setting[]>> = {
  pod: (text) => flattenPod(parseMap(text)),
  yaml: (text) => flattenTree(parseMap(text)),
  // If a list has a single entry, leave its name out of the settings' keys, because entry names differ between nodes.
  kubeconfig: (text) =>
    Object.entries(parseMap(text)).flatMap(([name, value]) =>
      flattenTree(Array.isArray(value) && value.length === 1 ? value[0] : value, name),
    ),
  unit: flattenUnit,
  environment: (text) => Object.entries(readEnvironmentFile(text)).flatMap(flattenVariable),
};

/** The values of a repeated setting are joined by commas. Undefined if the text can't be parsed. */
export function readNamedSettings(text: string, format: FileFormat): NamedSettings | undefined {
  if (format === 'toml') return readToml(text);
  try {
    const groups = Map.groupBy(readers[format](text), ([name]) => name);
    return new Map([...groups].map(([name, group]) => [name, group.map(([, value]) => value).join()]));
  } catch {
    return undefined;
  }
}

function parseMap(text: string): Readonly<Record<string, unknown>> {
  const parsed = parseBoundedYaml(text);
  if (!isMap(parsed)) throw new Error('not a map');
  return parsed;
}

/** List items are keyed by name, so that removing one doesn't shift the others. */
function flattenTree(tree: unknown, path = ''): Setting[] {
  if (typeof tree === 'string' || typeof tree === 'number' || typeof tree === 'boolean') return [[path, String(tree)]];
  if (isMap(tree)) {
    return Object.entries(tree).flatMap(([key, value]) => flattenTree(value, path === '' ? key : `${path}.${key}`));
  }
  return listOf(tree).flatMap((item, index) =>
    isMap(item)
      ? flattenTree({ ...item, name: undefined }, `${path}[${getStringAtPath(item, 'name') ?? index}]`)
      : flattenTree(item, path),
  );
}

function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

/** Leaves out labels and annotations, which the kubelet ignores. */
function flattenPod({ apiVersion, kind, metadata, spec }: Readonly<Record<string, unknown>>): Setting[] {
  const { containers, ...pod } = isMap(spec) ? spec : {};
  const [mainContainer, ...sidecars] = listOf(containers);
  const { command, args, env, name, ...container } = isMap(mainContainer) ? mainContainer : {};
  return [
    ...flattenCommand('command', [...listOf(command), ...listOf(args)].map(String)),
    ...listOf(env).flatMap((variable) =>
      flattenTree(
        getValueAtPath(variable, ['value']) ?? getValueAtPath(variable, ['valueFrom']),
        `env ${getStringAtPath(variable, 'name') ?? ''}`,
      ),
    ),
    ...flattenTree(container),
    ...flattenTree({ ...pod, containers: sidecars, 'container.name': name, apiVersion, kind }),
    ...['name', 'namespace'].flatMap((field) => flattenTree(getValueAtPath(metadata, [field]), `metadata.${field}`)),
  ];
}

/** Each flag is a setting. All other words are the value of `name`. */
function flattenCommand(name: string, argv: readonly string[]): Setting[] {
  const settings: Setting[] = [];
  for (let index = 0; index < argv.length;) {
    const [flag] = findFlags(argv.slice(index, index + 2));
    settings.push(flag === undefined ? [name, argv[index] ?? ''] : [`--${flag.name}`, flag.value]);
    index += flag?.argCount ?? 1;
  }
  return settings;
}

function flattenVariable([name, value]: Setting): Setting[] {
  const holdsFlags = /(?:ARGS|FLAGS?|OPTS|OPTIONS)$/.test(name);
  return holdsFlags ? flattenCommand(`env ${name}`, splitWords(value)) : [[`env ${name}`, value]];
}

function flattenUnit(text: string): Setting[] {
  return serviceSettings(text).flatMap(([name, value]): Setting[] => {
    if (name === 'ExecStart') {
      const [program, ...rest] = splitWords(value);
      return program === undefined ? [] : [[name, program], ...flattenCommand('arguments', rest)];
    }
    if (name !== 'Environment') return [[name, value]];
    return splitWords(value).flatMap((word) => {
      const [, variable, text = ''] = /^(\w+)=(.*)$/s.exec(word) ?? [];
      return variable === undefined ? [] : flattenVariable([variable, text]);
    });
  });
}

const maxShownChars = 200;

/** Hides a setting's name if it may be a secret. A syntax error in a file can make a secret value parse as a name. */
export function redactName(name: string): string {
  return /^(?:env )?[\w./:[\]-]{1,160}$/.test(name) && !looksRandom(name) ? name : hiddenPlaceholder;
}

export function redactSettingValue(name: string, value: string): string {
  const parents = (criKeyOf(name) ?? name).replace(/^env /, '').split('.');
  const leafName = parents.pop() ?? '';
  // Don't redact a program's name, or the names by which a kubeconfig's entries refer to each other.
  const isName = /^(?:command|current-context|contexts\.context\.\w+)$/.test(name) && /^[\w:@./-]+$/.test(value);
  if (isName && !looksRandom(value)) return value;
  const isSecret = parents.some((parent) => suggestsSecret(parent) && parent !== 'authorization');
  const redactedValue = redactValue(value, isSecret ? 'secret' : leafName);
  return redactedValue.length > maxShownChars ? hiddenPlaceholder : redactedValue;
}
