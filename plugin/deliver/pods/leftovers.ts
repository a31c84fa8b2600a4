/** Everything that `uninstall` leaves on purpose, so that the user can keep or delete it. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { retainedDataApi } from '../../../core/api/routes/operations.ts';
import { storeApi } from '../../../core/api/routes/stores.ts';
import { advise, catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { accessDirectory, keyFileExtension, loadAccessFileOf } from '../../connect/agent/access-directory.ts';
import { askAnyAgent, askEachAgent } from '../../connect/agent/ask-agents.ts';
import { nodesWithAgent, type ClusterConnection } from '../../connect/agent/connection.ts';
import type { NamespaceContents } from './namespace.ts';

const stateDirectory = '/var/lib/kubectl-etcd';

export interface KeptNamespace extends Omit<NamespaceContents, 'own'> {
  readonly isOurs: boolean;
}

export interface Leftovers {
  readonly storeUrls: readonly string[];
  /** For each node, the paths of the old data that repairs have kept. */
  readonly oldData: ReadonlyMap<string, readonly string[]>;
  /** For each node, the names in its state directory. */
  readonly keptFiles: ReadonlyMap<string, readonly string[]>;
  readonly keptNamespace: KeptNamespace | undefined;
  readonly localFiles: readonly string[];
  readonly cacheFolder?: string | undefined;
}

/** Asks the agents while they are still there. An agent that doesn't answer is reported when its removal fails. */
export async function askWhatStays(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Pick<Leftovers, 'storeUrls' | 'oldData'>> {
  const [stores, replies] = await Promise.all([
    catchFailure(askAnyAgent(connection, storeApi.list.request(), signal)),
    askEachAgent({ ...connection, nodes: nodesWithAgent(connection) }, retainedDataApi.list.request(), signal),
  ]);
  return {
    storeUrls: stores instanceof Failure ? [] : stores.stores.map(({ url }) => url),
    oldData: new Map(
      [...replies].map(([node, reply]) => [node, reply instanceof Failure ? [] : reply.kept.map(({ path }) => path)]),
    ),
  };
}

/** The access file and the backups' key that `install` wrote on this machine. */
export async function findLocalFiles({ apiServer, localAccess, cluster }: ClusterConnection): Promise<string[]> {
  const accessFile = await loadAccessFileOf({ apiServer, localAccess });
  const keyFile = join(accessDirectory(), `${cluster.name}${keyFileExtension}`);
  return [...(accessFile === undefined ? [] : [accessFile.path]), ...(existsSync(keyFile) ? [keyFile] : [])];
}

/** Undefined if nothing is left. */
export function describeLeftovers(leftovers: Leftovers): Message | undefined {
  const { storeUrls, oldData, keptFiles, keptNamespace, localFiles, cacheFolder } = leftovers;
  const nodeLines = [...new Set([...oldData.keys(), ...keptFiles.keys()])].flatMap((node) => {
    const paths = [
      ...(keptFiles.get(node) ?? []).map((name) => `${stateDirectory}/${name}`),
      ...(oldData.get(node) ?? []).filter((path) => !path.startsWith(`${stateDirectory}/`)),
    ];
    return paths.length === 0 ? [] : `  on ${node}, old data from repairs or files of your own: ${paths.join(', ')}`;
  });
  const lines = [
    ...storeUrls.map((url) => `  the backups in ${url}`),
    ...nodeLines,
    ...localFiles.map((path) =>
      path.endsWith(keyFileExtension)
        ? `  on this machine, the key that you need to restore the backups: ${path}`
        : `  on this machine, the access file, with the stores' credentials: ${path}`,
    ),
    ...(cacheFolder === undefined
      ? []
      : [`  on this machine, the plugin's cache, which is safe to delete: ${cacheFolder}`]),
    ...(keptNamespace === undefined ? [] : describeNamespace(keptNamespace)),
  ];
  return lines.length === 0 ? undefined : inLines(['Left in place:', ...lines]);
}

function describeNamespace({ isOurs, foreign, unknown }: KeptNamespace): Message[] {
  const reasons = [
    ...(isOurs ? [] : ['install did not create it']),
    ...(foreign.length === 0 ? [] : ['it holds objects that install did not create']),
    ...(unknown.length === 0 ? [] : ['not everything in it could be listed']),
  ];
  return [
    `  the namespace kubectl-etcd, because ${reasons.join(', and ')}`,
    ...[...foreign, ...unknown].map((line) => `    ${line}`),
    advise`To delete the namespace and everything in it: $ kubectl delete namespace kubectl-etcd`,
  ];
}
