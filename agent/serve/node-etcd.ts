import { posix } from 'node:path';
import { Failure } from '../../core/failure.ts';
import { once } from '../../core/once.ts';
import type { TlsFiles } from '../config-files/options.ts';
import type { AgentConfiguration } from '../configuration.ts';
import { chooseCredentials } from '../etcd/credentials.ts';
import type { TlsCredentials } from '../grpc/session.ts';
import { DatabaseDamageMarker } from '../host/damage-mark.ts';
import { HostFilesystem } from '../host/fs/root.ts';
import { openScratchFile } from '../host/fs/scratch-file.ts';
import { detectEtcd, listEtcdsAndInstallers } from '../setups/detect.ts';
import type { EtcdRuntimeDriver } from '../setups/host.ts';
import { openEtcdInstanceCache } from '../setups/other-etcds.ts';
import { createMissingManifestDriver } from '../setups/static-pod.ts';
import { findRemoteMemberEndpoint } from './remote-member.ts';
import type { LocalEtcdAccessor } from './routes.ts';

type Told = Pick<AgentConfiguration, 'node' | 'hostRoot' | 'processDirectory'> &
  Partial<Pick<AgentConfiguration, 'stateDirectory' | 'etcd'>>;

/** This node's etcd for the routes: detects how it is run, and picks the matching credentials. */
export function createLocalEtcdAccessor(told: Told, isCached = false): LocalEtcdAccessor {
  const { node, hostRoot, processDirectory, stateDirectory, etcd: wanted } = told;
  const root = isCached ? new HostFilesystem(hostRoot).cached() : new HostFilesystem(hostRoot);
  const otherEtcds = stateDirectory === undefined ? undefined : openEtcdInstanceCache(stateDirectory);
  const cache = <Value>(read: () => Promise<Value>) => (isCached ? once(read) : read);
  const host = cache(() => detectEtcd({ root, node, processDirectory, wanted, otherEtcds }));
  const databaseIn = (dataDir: string) => root.here(posix.join(dataDir, 'member/snap/db'));
  const findDatabase = async () => databaseIn((await (await host()).find()).etcd.dataDir);
  const damage = stateDirectory === undefined ? undefined : new DatabaseDamageMarker(stateDirectory, findDatabase);
  const openScratch = async (sizeBytes: number) =>
    stateDirectory === undefined ? undefined : await openScratchFile(stateDirectory, sizeBytes);
  return {
    damage,
    remote: async () => ({ ...(await findRemoteMemberEndpoint({ root, node })), openScratch }),
    find: async () => (await host()).find(),
    survey: cache(() => listEtcdsAndInstallers({ root, node, processDirectory })),
    cached: () => createLocalEtcdAccessor(told, true),
    process: async () => (await host()).state(),
    endpoint: cache(async () => {
      const { etcd, tls } = await (await host()).find();
      const url = etcd.clientUrl;
      return {
        url,
        isShared: isCached,
        credentials: tls === undefined ? {} : await credentialsFor(url, tls, root),
        findDatabase: () => databaseIn(etcd.dataDir),
        openScratch,
        onChecked: async (why) => await damage?.record(why),
        ...(etcd.others === undefined || wanted !== undefined ? {} : { without: etcd.others.map(etcdFlagOf) }),
      };
    }),
    logs: async function* (query, signal) {
      const log = (await host().catch((thrown: unknown) => hostOfLogs(thrown, root, node))).logs({ ...query, signal });
      for await (const chunk of log as AsyncIterable<Buffer | string>) yield Buffer.from(chunk);
    },
    // Pass no state directory, so that a one-off request can't change the saved list of etcds that don't belong to the
    // cluster.
    named: (etcd) => createLocalEtcdAccessor({ node, hostRoot, processDirectory, etcd }),
  };
}

/** The value for `--etcd`: the file name of the unit or manifest. */
function etcdFlagOf({ source }: { readonly source: string }): string {
  return posix.basename(source);
}

/**
 * If the local member uses plain HTTP, credentials are only needed for other members, so missing ones aren't an error.
 */
async function credentialsFor(clientUrl: string, tls: TlsFiles, root: HostFilesystem): Promise<TlsCredentials> {
  const chosen = chooseCredentials({ root, tls, clientUrl });
  if (clientUrl.startsWith('https:')) return await chosen;
  return await chosen.catch((thrown: unknown) => {
    if (thrown instanceof Failure) return {};
    throw thrown;
  });
}

/** Container logs outlive a manifest that was moved away, and that is when they are needed most. */
function hostOfLogs(thrown: unknown, root: HostFilesystem, node: string): EtcdRuntimeDriver {
  if (thrown instanceof Failure && thrown.reason === 'etcd-not-found')
    return createMissingManifestDriver({ root, node });
  throw thrown;
}
