/**
 * Generates core/kubernetes/messages.generated.ts: the field numbers, names and types of Kubernetes' built-in objects.
 * Usage: node hack/kubernetes-messages.ts DIRECTORY VERSION
 * DIRECTORY is src/k8s.io from Debian's unpacked golang-k8s-api-dev and golang-k8s-apimachinery-dev. Numbers and types
 * come from the generated.proto files; JSON names and omitempty come from the Go struct tags. Messages and fields that
 * the release has removed stay in the table, because old snapshots still have them.
 */
import { globSync, readFileSync, writeFileSync } from 'node:fs';
import * as path from 'node:path';
import { groupText, messageText } from '../core/kubernetes/messages.generated.ts';

interface GoField {
  readonly json: string;
  readonly omitEmpty: boolean;
  readonly inline: boolean;
  readonly pointer: boolean;
}

const [, , directory, version] = process.argv;
if (directory === undefined || version === undefined) {
  process.stderr.write('usage: node hack/kubernetes-messages.ts DIRECTORY VERSION\n');
  process.exit(2);
}

const groups = new Map(groupText.split('\n').map((line) => line.split(' ') as [string, string]));
/** The lines of each message, keyed by its first line. */
const messages = new Map(
  messageText.split('\n\n').map((text) => {
    const [head = '', ...lines] = text.split('\n');
    return [head, lines];
  }),
);
for (const file of globSync('**/generated.proto', { cwd: directory }).sort()) {
  if (file.includes('testapigroup')) continue;
  const folder = path.dirname(path.join(directory, file));
  const go = goSources(folder);
  const text = readFileSync(path.join(directory, file), 'utf8');
  const packageName = /^package ([\w.]+);/m.exec(text)?.[1] ?? '';
  const group = /^const GroupName = "([^"]*)"/m.exec(go)?.[1];
  if (group !== undefined && packageName.startsWith('k8s.io.api.'))
    groups.set(group, packageName.replace(/\.v\w+$/, ''));
  const fields = goFields(go);
  const aliases = new Set([...go.matchAll(/^type (\w+) (?:\[\]|map\[)/gm)].map(([, name]) => name ?? ''));
  for (const [, name = '', body = ''] of text.matchAll(/^message (\w+) \{\n([\s\S]*?)^\}/gm)) {
    const head = `${aliases.has(name) ? '=' : ''}${shortName(`${packageName}.${name}`)}`;
    const lines = protoFields(packageName, name, body, fields);
    const isRemoved = (old: string) => !lines.some((line) => parseInt(line) === parseInt(old));
    messages.set(head, [...lines, ...(messages.get(head) ?? []).filter(isRemoved)]);
  }
}

const out = path.join(import.meta.dirname, '../core/kubernetes/messages.generated.ts');
const groupLines = [...groups].sort().map(([group, name]) => `${group} ${name}`);
writeFileSync(
  out,
  `/* eslint max-lines: 0 -- data, made by hack/kubernetes-messages.ts */
/** The release of Kubernetes whose messages these are. */
export const messagesVersion = '${version}';

/** API group and the package of its messages, without the version. */
export const groupText = \`${groupLines.join('\n')}\`;

/**
 * Messages, an empty line between them; the first line is the name (\`=\` before one that JSON spells as its only field), then a field a line: number, name in JSON, type, marks.
 * Types: \`.\` stands for k8s.io.api., \`~\` for k8s.io.apimachinery.pkg. Marks: r repeated, m map by string, o left out when empty, p pointer, i inline.
 */
export const messageText = \`${[...messages].map((message) => message.flat().join('\n')).join('\n\n')}\`;
`,
);
process.stderr.write(`${messages.size} messages of ${groups.size} groups\n`);

function goSources(folder: string): string {
  return globSync('*.go', { cwd: folder })
    .filter((file) => !/_test\.go$|^generated|zz_generated|swagger/.test(file))
    .map((file) => readFileSync(path.join(folder, file), 'utf8'))
    .join('\n');
}

/** Keyed by `Struct.number` and by `Struct.name`: some tags lack the number, or have a wrong one. */
function goFields(source: string): Map<string, GoField> {
  const found = new Map<string, GoField>();
  for (const [, struct = '', body = ''] of source.matchAll(/^type (\w+) struct \{\n([\s\S]*?)^\}/gm))
    for (const [, declared = '', tags = ''] of body.matchAll(/^\s*([^/\n`]+?)\s*`([^`\n]*)`/gm)) {
      const number = /protobuf:"[^,"]*,(\d+)/.exec(tags)?.[1];
      const json = /json:"([^"]*)"/.exec(tags)?.[1]?.split(',');
      if (json === undefined) continue;
      const field = {
        json: json[0] ?? '',
        omitEmpty: json.includes('omitempty'),
        // Go inlines an embedded struct that has no JSON name, with or without the word.
        inline: json[0] === '' && !/\s/.test(declared),
        pointer: (declared.split(/\s+/).at(-1) ?? '').startsWith('*'),
      };
      const name = /^\*?(?:\w+\.)?(\w+)/.exec(declared)?.[1] ?? '';
      for (const key of [number, name.toLowerCase()]) if (key !== undefined) found.set(`${struct}.${key}`, field);
    }
  return found;
}

function protoFields(packageName: string, message: string, body: string, go: ReadonlyMap<string, GoField>): string[] {
  const found: string[] = [];
  for (const [, label = '', type = '', name = '', number = ''] of body.matchAll(
    /^ {2}(optional |repeated |required )?(map<[^>]+>|[.\w]+) (\w+) = (\d+);/gm,
  )) {
    const tag = go.get(`${message}.${name.toLowerCase()}`) ?? go.get(`${message}.${number}`);
    const mapValue = /^map<string, ?([.\w]+)>$/.exec(type)?.[1];
    const marks = [
      label === 'repeated ' ? 'r' : '',
      mapValue === undefined ? '' : 'm',
      tag?.omitEmpty === true ? 'o' : '',
      tag?.pointer === true ? 'p' : '',
      tag?.inline === true ? 'i' : '',
    ].join('');
    const spelt = tag === undefined || tag.json === '' || tag.json === '-' ? name : tag.json;
    found.push([number, spelt, typeName(packageName, mapValue ?? type), marks].join(' ').trimEnd());
  }
  return found;
}

/** Returns scalar types unchanged, and message types with their package. */
function typeName(packageName: string, type: string): string {
  if (/^(string|bytes|bool|u?int(32|64)|double|float|s?fixed(32|64)|sint(32|64))$/.test(type)) return type;
  return shortName(type.includes('.') ? type.replace(/^\./, '') : `${packageName}.${type}`);
}

function shortName(name: string): string {
  return name.replace(/^k8s\.io\.apimachinery\.pkg\./, '~').replace(/^k8s\.io\.api\./, '.');
}
