/** Builds protobuf messages and services as data, because the bundle has no .proto files. */
import protobuf, { type IEnum, type IService, type IType } from 'protobufjs/light.js';

export const stringField = (id: number) => ({ type: 'string', id });
export const bytesField = (id: number) => ({ type: 'bytes', id });
export const boolField = (id: number) => ({ type: 'bool', id });
export const int64Field = (id: number) => ({ type: 'int64', id });
export const uint64Field = (id: number) => ({ type: 'uint64', id });
export const stringMapField = (id: number) => ({ keyType: 'string', type: 'string', id });
export const messageField = (type: string, id: number) => ({ type, id });
export const repeatedField = (type: string, id: number) => ({ rule: 'repeated' as const, type, id });

/**
 * Defines a service whose messages are named after its methods.
 * @param commands methods whose response is ignored, and decoded as the empty message `Done`.
 */
export function defineService(methods: readonly string[], commands: readonly string[] = []) {
  const method = (name: string, responseType: string) =>
    [name, { requestType: `${name}Request`, responseType, comment: '' }] as const;
  return {
    methods: Object.fromEntries([
      ...methods.map((name) => method(name, `${name}Response`)),
      ...commands.map((name) => method(name, 'Done')),
    ]),
  };
}

/** A method's path, and the codec for its messages. 64-bit integers and enums are decoded as strings. */
export interface GrpcMethod {
  readonly path: string;
  readonly encodeRequest: (request: object) => Uint8Array;
  readonly decodeReply: (bytes: Uint8Array) => unknown;
}

/** Finds a method of a service, such as `etcdserverpb.KV`. @throws {TypeError} if there is none. */
export type ProtoDefinitions = (service: string, method: string) => GrpcMethod;

type Definitions = Readonly<Record<string, IType | IEnum | IService>>;

const conversion = { longs: String, enums: String, defaults: true, arrays: true, objects: true };

/**
 * Prepares each method at its first call. protobufjs generates code for every message that it is given, and a command
 * uses only a few.
 * @param definitions the messages, enums and services of one package, whose name the caller puts before the service's.
 */
export function defineProtoPackage(definitions: Definitions): ProtoDefinitions {
  const methods = new Map<string, GrpcMethod>();
  return (service, name) => {
    const path = `/${service}/${name}`;
    const method =
      methods.get(path) ?? prepareMethod(definitions, path, service.slice(service.lastIndexOf('.') + 1), name);
    methods.set(path, method);
    return method;
  };
}

function prepareMethod(definitions: Definitions, path: string, serviceName: string, name: string): GrpcMethod {
  const service = definitions[serviceName];
  const method = service !== undefined && 'methods' in service ? service.methods[name] : undefined;
  if (method === undefined) throw new TypeError(`${path} is not among the definitions`);
  const { requestType, responseType } = method;
  const root = protobuf.Root.fromJSON({ nested: withFieldTypes(definitions, [requestType, responseType]) });
  const [request, reply] = [root.lookupType(requestType), root.lookupType(responseType)];
  return {
    path,
    encodeRequest: (value) => request.encode(request.fromObject(value)).finish(),
    decodeReply: (bytes) => reply.toObject(reply.decode(bytes), conversion),
  };
}

/** The named messages, and all messages and enums in their fields. */
function withFieldTypes(definitions: Definitions, messages: readonly string[]): Definitions {
  const names = new Set(messages);
  for (const name of names) {
    const definition = definitions[name];
    if (definition === undefined || !('fields' in definition)) continue;
    for (const { type } of Object.values(definition.fields)) names.add(type);
  }
  return Object.fromEntries(Object.entries(definitions).filter(([name]) => names.has(name)));
}
