/** Flattens any configuration file to named settings, so that one comparison serves them all. Pure. */
import { parseBoundedYaml } from '../../../core/files/bounded-yaml.ts';
import { hidden, looksRandom, redactValue, suggestsSecret } from '../../../core/harmless-values.ts';
import { getStringAtPath, getValueAtPath } from '../../../core/kubernetes/fields.ts';
import type { NamedSettings } from '../../../core/protocol/configuration.ts';
import { readEnvironmentFile } from '../../config-files/environment-file.ts';
import { findFlags, isMap } from '../../config-files/flags.ts';
import { readToml } from '../../config-files/toml.ts';
import { criKeyOf } from '../../runtime/containerd.ts';
import { serviceSettings, splitWords } from '../../runtime/systemd-unit.ts';

export type FileFormat = 'pod' | 'yaml' | 'kubeconfig' | 'toml' | 'unit' | 'environment';
type Setting = readonly [name: string, value: string];

const readers: Readonly<Record<FileFormat, (text: string) => Setting[]>> = {
  pod: (text) => ofPod(parseMap(text)),
  yaml: (text) => ofTree(parseMap(text)),
  // The names of a kubeconfig's entries differ between nodes, so a single entry goes by its position.
  kubeconfig: (text) =>
    Object.entries(parseMap(text)).flatMap(([name, value]) =>
      ofTree(Array.isArray(value) && value.length === 1 ? value[0] : value, name),
    ),
  toml: readToml,
  unit: ofUnit,
  environment: (text) => Object.entries(readEnvironmentFile(text)).flatMap(ofVariable),
};

/** The values of a repeated setting are joined by commas. Undefined if the text can't be parsed. */
export function readNamedSettings(text: string, format: FileFormat): NamedSettings | undefined {
  try {
    const groups = Map.groupBy(readers[format](text), ([name]) => name);
    return new Map([...groups].map(([name, all]) => [name, all.map(([, value]) => value).join()]));
  } catch {
    return undefined;
  }
}

function parseMap(text: string): Readonly<Record<string, unknown>> {
  const parsed = parseBoundedYaml(text);
  if (!isMap(parsed)) throw new Error('not a map');
  return parsed;
}

/** List items go by their names, so that removing one doesn't shift the others. */
function ofTree(tree: unknown, path = ''): Setting[] {
  if (typeof tree === 'string' || typeof tree === 'number' || typeof tree === 'boolean') return [[path, String(tree)]];
  if (isMap(tree))
    return Object.entries(tree).flatMap(([key, value]) => ofTree(value, path === '' ? key : `${path}.${key}`));
  return listOf(tree).flatMap((item, at) =>
    isMap(item)
      ? ofTree({ ...item, name: undefined }, `${path}[${getStringAtPath(item, 'name') ?? at}]`)
      : ofTree(item, path),
  );
}

function listOf(value: unknown): readonly unknown[] {
  return Array.isArray(value) ? value : [];
}

/** Leaves out labels and annotations, which the kubelet ignores. */
function ofPod({ apiVersion, kind, metadata, spec }: Readonly<Record<string, unknown>>): Setting[] {
  const { containers, ...pod } = isMap(spec) ? spec : {};
  const [main, ...sidecars] = listOf(containers);
  const { command, args, env, name, ...container } = isMap(main) ? main : {};
  return [
    ...ofCommand('command', [...listOf(command), ...listOf(args)].map(String)),
    ...listOf(env).flatMap((each) =>
      ofTree(
        getValueAtPath(each, ['value']) ?? getValueAtPath(each, ['valueFrom']),
        `env ${getStringAtPath(each, 'name') ?? ''}`,
      ),
    ),
    ...ofTree(container),
    ...ofTree({ ...pod, containers: sidecars, 'container.name': name, apiVersion, kind }),
    ...['name', 'namespace'].flatMap((field) => ofTree(getValueAtPath(metadata, [field]), `metadata.${field}`)),
  ];
}

/** Each flag is a setting. All other words are the value of `name`. */
function ofCommand(name: string, words: readonly string[]): Setting[] {
  const settings: Setting[] = [];
  for (let at = 0; at < words.length;) {
    const [flag] = findFlags(words.slice(at, at + 2));
    settings.push(flag === undefined ? [name, words[at] ?? ''] : [`--${flag.name}`, flag.value]);
    at += flag?.words ?? 1;
  }
  return settings;
}

function ofVariable([name, value]: Setting): Setting[] {
  const holdsFlags = /(?:ARGS|FLAGS?|OPTS|OPTIONS)$/.test(name);
  return holdsFlags ? ofCommand(`env ${name}`, splitWords(value)) : [[`env ${name}`, value]];
}

function ofUnit(text: string): Setting[] {
  return serviceSettings(text).flatMap(([name, value]): Setting[] => {
    if (name === 'ExecStart') {
      const [program, ...rest] = splitWords(value);
      return program === undefined ? [] : [[name, program], ...ofCommand('arguments', rest)];
    }
    if (name !== 'Environment') return [[name, value]];
    return splitWords(value).flatMap((word) => {
      const [, variable, text = ''] = /^(\w+)=(.*)$/s.exec(word) ?? [];
      return variable === undefined ? [] : ofVariable([variable, text]);
    });
  });
}

const mostShownChars = 200;

/** A mistake in a file can turn a secret into a name. */
export function redactName(name: string): string {
  return /^(?:env )?[\w./:[\]-]{1,160}$/.test(name) && !looksRandom(name) ? name : hidden;
}

export function redactSettingValue(name: string, value: string): string {
  const parents = (criKeyOf(name) ?? name).replace(/^env /, '').split('.');
  const own = parents.pop() ?? '';
  // A program, and the links between a kubeconfig's entries, are names.
  const isName = /^(?:command|current-context|contexts\.context\.\w+)$/.test(name) && /^[\w:@./-]+$/.test(value);
  if (isName && !looksRandom(value)) return value;
  const isSecret = parents.some((each) => suggestsSecret(each) && each !== 'authorization');
  const shown = redactValue(value, isSecret ? 'secret' : own);
  return shown.length > mostShownChars ? hidden : shown;
}
