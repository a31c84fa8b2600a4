/** Lists the names that the checkout offers to scripts, one per line. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { parse, parseAllDocuments } from 'yaml';
import { reasons } from '../../core/base/errors/reasons.ts';
import { checkout } from './cluster.ts';

interface Option {
  readonly short?: string;
  readonly long?: string;
  readonly flags: string;
  readonly description: string;
  readonly required: boolean;
  readonly optional: boolean;
  readonly defaultValue?: unknown;
  readonly envVar?: string;
  readonly argChoices?: readonly string[];
}
interface Command {
  readonly commands: readonly Command[];
  readonly options: readonly Option[];
  readonly registeredArguments: readonly {
    readonly required: boolean;
    readonly variadic: boolean;
    readonly defaultValue?: unknown;
  }[];
  name(): string;
  outputHelp(): void;
}

/** The items that can be read from the source. Output fields need real runs: see runs.ts. */
export async function offeredBySource(): Promise<Set<string>> {
  const parts = await Promise.all(
    [commands, variables, objects, chartValues, metrics, words].map((part) => Promise.resolve(part())),
  );
  return new Set(parts.flat());
}

async function commands(): Promise<string[]> {
  const file = filesIn(join(checkout, 'plugin')).find((candidate) =>
    /export function kubectlEtcd\b/.test(readFileSync(candidate, 'utf8')),
  );
  if (file === undefined) return [];
  const { kubectlEtcd } = (await load(file)) as { kubectlEtcd: (surroundings: object) => Command };
  let help = '';
  const print = (text: string) => (help += text);
  const program = kubectlEtcd({
    terminal: { print, note: print },
    environment: {},
    signal: new AbortController().signal,
    run: () => Promise.resolve(),
  });
  const helpOf = (command: Command) => {
    help = '';
    command.outputHelp();
    return help;
  };
  const all = (command: Command, path: string): string[] => [
    ...itemsOf(command, path, helpOf(command)),
    ...command.commands.flatMap((command) => all(command, `${path} ${command.name()}`)),
  ];
  return all(program, 'kubectl etcd');
}

function itemsOf(command: Command, path: string, help: string): string[] {
  const exits = /\nExit codes:\n([\s\S]*)$/.exec(help)?.[1] ?? '';
  return [
    path,
    ...command.registeredArguments.map(
      ({ required, variadic, defaultValue }, index) =>
        `${path}: argument ${index + 1} ${required ? 'required' : 'optional'}${variadic ? ', repeatable' : ''}${defaultOf(defaultValue)}`,
    ),
    ...command.options.flatMap(
      ({ short, long, flags, description, required, optional, defaultValue, envVar, argChoices }) => {
        const optionalValue = optional ? ' [VALUE]' : '';
        const value = required ? ' VALUE' : optionalValue;
        const said = /; default: (\S+)$/.exec(description)?.[1] ?? defaultValue;
        const takes =
          argChoices ?? (long === '--output' ? (description.match(/\b(?:wide|json|yaml|name)\b/g) ?? []) : []);
        return [
          ...[short, long].flatMap((name) => (name === undefined ? [] : [`${path}: flag ${name}${value}`])),
          ...(defaultOf(said) === '' || value === '' ? [] : [`${path}: flag ${long ?? flags}${defaultOf(said)}`]),
          ...(envVar === undefined ? [] : [`${path}: flag ${long ?? flags}, from variable ${envVar}`]),
          ...takes.map((take) => `${path}: flag ${long ?? flags} takes ${take}`),
        ];
      },
    ),
    ...[...exits.matchAll(/^ {2}(\d+) {2}/gm)].map(([, code]) => `${path}: exit code ${code}`),
  ];
}

function defaultOf(value: unknown): string {
  if (value === undefined || value === false || (Array.isArray(value) && value.length === 0)) return '';
  return `, by default ${Array.isArray(value) ? value.join(',') : (value as string | number | boolean)}`;
}

/** Environment variables that the code reads or the docs name. */
function variables(): string[] {
  const read = ['core', 'agent', 'plugin']
    .flatMap((room) => filesIn(join(checkout, room)))
    .flatMap((file) =>
      [...readFileSync(file, 'utf8').matchAll(/\benv(?:ironment)?(?:\.|\[')([A-Z][A-Z0-9_]+)/g)].map(
        ([, name]) => name,
      ),
    );
  const named = filesIn(join(checkout, 'docs'), '.md').flatMap(
    (file) =>
      readFileSync(file, 'utf8').match(/\b(?:AWS|KUBECTL_ETCD|XDG)_[A-Z0-9_]+\b|\b(?:HTTPS|NO)_PROXY\b|\bTMPDIR\b/g) ??
      [],
  );
  return [...read, ...named].map((name) => `variable ${name}`);
}

/** The objects in manifests/, with their labels, alerts, host paths and variables. */
function objects(): string[] {
  const files = filesIn(join(checkout, 'manifests'), '.yaml').filter(
    (file) => !/kustomization|examples|manifests\/chart/.test(file),
  );
  return files.flatMap((file) =>
    parseAllDocuments(readFileSync(file, 'utf8')).flatMap((document) => {
      const object = document.toJS() as {
        kind: string;
        apiVersion: string;
        metadata: { name: string; namespace?: string; labels?: Record<string, string> };
      };
      const { namespace, name, labels = {} } = object.metadata;
      const path = `object ${object.apiVersion} ${object.kind} ${namespace === undefined ? '' : `${namespace}/`}${name}`;
      const text = JSON.stringify(object);
      const each = (pattern: RegExp, word: string) =>
        [...text.matchAll(pattern)].map(([, found]) => `${path}: ${word} ${found}`);
      return [
        path,
        ...Object.entries(labels).map(([label, value]) => `${path}: label ${label}=${value}`),
        ...each(/"alert":"(\w+)"/g, 'alert'),
        ...each(/"hostPath":\{"path":"([^"]+)"/g, 'host path'),
        ...each(/"name":"((?:KUBECTL_ETCD|NODE)_\w+)"/g, 'variable'),
        // Skip the image variable, because it changes with every version.
        ...each(/"name":"(KUBECTL_ETCD_(?!IMAGE)\w+","value":"[^"]+)"/g, 'value').map((line) =>
          line.replace('","value":"', '='),
        ),
      ];
    }),
  );
}

interface ValuesSchema {
  readonly $ref?: string;
  readonly type?: string | readonly string[];
  readonly enum?: readonly string[];
  readonly required?: readonly string[];
  readonly properties?: Readonly<Record<string, ValuesSchema>>;
  readonly additionalProperties?: ValuesSchema | boolean;
  readonly items?: ValuesSchema;
  readonly definitions?: Readonly<Record<string, ValuesSchema>>;
}

/** The chart's values, with their types, choices and defaults, and whether they may be left out. */
function chartValues(): string[] {
  const read = (name: string): unknown => parse(readFileSync(join(checkout, 'manifests/chart', name), 'utf8'));
  const whole = read('values.schema.json') as ValuesSchema;
  const accepted = (path: string, schema: ValuesSchema): string[] => {
    if (schema.$ref !== undefined) return accepted(path, whole.definitions?.[basename(schema.$ref)] ?? {});
    const { type = [], enum: choices = [], required = [], properties = {}, additionalProperties, items } = schema;
    return [
      ...[type, choices].flat().map((each) => `${path || '.'} takes ${each}`),
      ...Object.keys(properties).flatMap((name) => (required.includes(name) ? [] : `${path}.${name} is optional`)),
      ...Object.entries(properties).flatMap(([name, inner]) => accepted(`${path}.${name}`, inner)),
      ...(typeof additionalProperties === 'object' ? accepted(`${path}.*`, additionalProperties) : []),
      ...(items === undefined ? [] : accepted(`${path}[]`, items)),
    ];
  };
  const defaults = (path: string, value: unknown): string[] => {
    // It depends on who publishes the release.
    if (path === '.image.repository') return [];
    return typeof value === 'object' && value !== null && !Array.isArray(value)
      ? Object.entries(value).flatMap(([name, inner]) => defaults(`${path}.${name}`, inner))
      : [`${path}, by default ${JSON.stringify(value)}`];
  };
  return [...accepted('', whole), ...defaults('', read('values.yaml'))].map((line) => `chart value ${line}`);
}

/** Metric names, including metrics that no test run produces. Their labels are collected from the runs. */
function metrics(): string[] {
  return filesIn(join(checkout, 'agent')).flatMap((file) => {
    const text = readFileSync(file, 'utf8');
    const prefix = /const metricPrefix = '(\w+_)'/.exec(text)?.[1];
    return prefix === undefined
      ? []
      : [...text.matchAll(/\bset\(\s*'([a-z_]+)'/g)].map(([, name]) => `metric ${prefix}${name}`);
  });
}

/** Failure reasons and event names, which are documented as stable. */
function words(): string[] {
  const events = filesIn(join(checkout, 'docs'), 'metrics.md').flatMap(
    (file) => readFileSync(file, 'utf8').match(/(?<=`)Etcd[A-Z]\w+(?=`)/g) ?? [],
  );
  return [...reasons.map((reason) => `reason ${reason}`), ...events.map((name) => `event ${name}`)];
}

async function load(file: string): Promise<unknown> {
  return await import(pathToFileURL(file).href);
}

export function filesIn(folder: string, ending = '.ts'): string[] {
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith(ending) && !name.includes('generated'))
    .sort()
    .map((name) => join(folder, name));
}
