import { apiGroupPackageTable, protoMessageTable } from './messages.generated.ts';

export interface ProtoFieldDescriptor {
  readonly name: string;
  /** A scalar type, or the name of a message in `protoMessageTable`. */
  readonly type: string;
  readonly repeated: boolean;
  /** A map with string keys; `type` is the value type. */
  readonly map: boolean;
  readonly omitEmpty: boolean;
  readonly pointer: boolean;
  readonly inline: boolean;
}

export interface ProtoMessageDescriptor {
  /** If true, the message's JSON form is just the value of its only field. */
  readonly alias: boolean;
  readonly fields: ReadonlyMap<number, ProtoFieldDescriptor>;
}

let definitions: ReadonlyMap<string, string> | undefined;
const packageOfGroup = new Map(
  apiGroupPackageTable.split('\n').map((line): [string, string] => {
    const [group = '', name = ''] = line.split(' ');
    return [group, name.replace(/^k8s\.io\.api\./, '.')];
  }),
);
const descriptorCache = new Map<string, ProtoMessageDescriptor>();

/**
 * Looks up a message in the table. Messages are parsed lazily, because a command needs only a few of the roughly one
 * thousand.
 */
export function findMessageDescriptor(name: string): ProtoMessageDescriptor | undefined {
  const cached = descriptorCache.get(name);
  if (cached !== undefined) return cached;
  definitions ??= new Map(protoMessageTable.split('\n\n').map((text) => [text.split('\n', 1)[0] ?? '', text]));
  const isAlias = definitions.has(`=${name}`);
  const text = definitions.get(isAlias ? `=${name}` : name);
  if (text === undefined) return undefined;
  const descriptor = { alias: isAlias, fields: new Map(text.split('\n').slice(1).map(parseFieldDescriptor)) };
  descriptorCache.set(name, descriptor);
  return descriptor;
}

function parseFieldDescriptor(line: string): [number, ProtoFieldDescriptor] {
  const [number = '', name = '', type = '', flags = ''] = line.split(' ');
  return [
    Number(number),
    {
      name,
      type,
      repeated: flags.includes('r'),
      map: flags.includes('m'),
      omitEmpty: flags.includes('o'),
      pointer: flags.includes('p'),
      inline: flags.includes('i'),
    },
  ];
}

/** The message name of a built-in kind (`apps/v1`, `Deployment`); undefined if it isn't in the table. */
export function protoMessageNameForKind(apiVersion: string, kind: string): string | undefined {
  const [group = '', version] = apiVersion.includes('/') ? apiVersion.split('/', 2) : ['', apiVersion];
  const packageName = packageOfGroup.get(group);
  if (packageName === undefined || version === undefined) return undefined;
  const name = `${packageName}.${version}.${kind}`;
  return findMessageDescriptor(name) === undefined ? undefined : name;
}
