/**
 * A fake container runtime on @grpc/grpc-js, for replies that no available runtime gives. It rejects unknown methods
 * like grpc-go, which containerd and CRI-O use.
 */
import { mkdir, rm } from 'node:fs/promises';
import { dirname } from 'node:path';
import { Server, ServerCredentials, type ServiceDefinition, type UntypedServiceImplementation } from '@grpc/grpc-js';
import { fromJSON } from '@grpc/proto-loader';
import { criDefinitions, criServiceName, criVersions, type CriVersion } from '../../../agent/runtime/cri-messages.ts';

const packages = Object.fromEntries(criVersions.map((version) => [version, { nested: criDefinitions }]));
const definitions = fromJSON(
  { nested: { runtime: { nested: packages } } },
  { longs: String, enums: String, defaults: true, arrays: true, objects: true },
);

export type Replies = Readonly<Record<string, object | ((request: unknown) => object)>>;

export interface FakeRuntime extends AsyncDisposable {
  /** The methods that were called, with their package: `runtime.v1.RuntimeService/Version`. */
  readonly calls: readonly string[];
}

/**
 * Listens on `socketPath` and supports only `version`, or no CRI if that is undefined. Methods missing from `replies`
 * return an empty message.
 */
export async function fakeRuntime(
  socketPath: string,
  version: CriVersion | undefined,
  replies: Replies = {},
): Promise<FakeRuntime> {
  const calls: string[] = [];
  const server = new Server();
  const services =
    version && (['RuntimeService', 'ImageService'] as const).map((name) => criServiceName(name, version));
  for (const name of services ?? []) {
    const service = definitions[name] as ServiceDefinition;
    const methods = Object.entries(service).map(
      ([method, { path }]): [string, UntypedServiceImplementation[string]] => [
        method,
        ({ request }: { readonly request: unknown }, answer: (error: null, reply: object) => void) => {
          calls.push(path.slice(1));
          const reply = replies[method] ?? {};
          answer(null, typeof reply === 'function' ? (reply as (request: unknown) => object)(request) : reply);
        },
      ],
    );
    server.addService(service, Object.fromEntries(methods));
  }
  await mkdir(dirname(socketPath), { recursive: true });
  await new Promise<void>((resolve, reject) => {
    server.bindAsync(`unix:${socketPath}`, ServerCredentials.createInsecure(), (error) =>
      error === null ? resolve() : reject(error),
    );
  });
  return {
    calls,
    async [Symbol.asyncDispose]() {
      server.forceShutdown();
      await rm(socketPath, { force: true });
    },
  };
}
