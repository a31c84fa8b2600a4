/** Checks the flags of `snapshot restore` by etcdutl's rules. */
import { lookup } from 'node:dns/promises';
import { resolve, sep } from 'node:path';
import { advise, wrongUsage } from '../../../../core/base/errors/failure.ts';
import { readInitialCluster } from '../../../../core/cluster/operation/identity.ts';
import type { DataDirRequest } from '../../../repairs/restore/to-directory.ts';
import type { DataDirFlags } from './flags.ts';

/** @throws {Failure} `wrong-usage`. */
export async function readDataDirFlags(
  flags: DataDirFlags,
  { snapshotRef, hasName }: { readonly snapshotRef: string; readonly hasName: boolean },
): Promise<Omit<DataDirRequest, 'bumpRevision'> & { readonly bumpRevision: number | undefined }> {
  const { name, initialCluster, initialClusterToken: token, walDir = '' } = flags;
  // Without either flag, the user may well mean the cluster, and would take a success for a restored cluster.
  const dataDir = flags.dataDir ?? (hasName ? `${name}.etcd` : '');
  if (dataDir === '') {
    throw wrongUsage(
      'snapshot restore needs --data-dir',
      advise`to write a data directory on this machine, add --data-dir DIR; to replace the cluster's data: $ kubectl etcd restore ${snapshotRef}`,
    );
  }
  const hasOwnWalDir = walDir !== '' && resolve(walDir) !== resolve(dataDir, 'member/wal');
  if (hasOwnWalDir && (resolve(walDir) + sep).startsWith(resolve(dataDir, 'member') + sep)) {
    throw wrongUsage(
      "--wal-dir cannot be inside the data directory's member folder",
      'choose another directory, or leave the flag out',
    );
  }
  return {
    name,
    initialCluster,
    token,
    dataDir,
    walDir: hasOwnWalDir ? walDir : undefined,
    bumpRevision: readBump(flags),
    peerUrls: await readPeerUrls(flags),
  };
}

/** @returns undefined if the user has made no choice. */
function readBump({ bumpRevision: givenBump, markCompacted = false }: DataDirFlags): number | undefined {
  if (givenBump === undefined && !markCompacted) return undefined;
  const bumpRevision = givenBump ?? '0';
  if (!/^\d{1,15}$/.test(bumpRevision)) {
    throw wrongUsage(`--bump-revision cannot be "${bumpRevision}"`, 'give a whole number, such as 1000000000');
  }
  if (Number(bumpRevision) > 0 === markCompacted) return Number(bumpRevision);
  throw wrongUsage(
    '--bump-revision and --mark-compacted only work together',
    'give both, as in: --bump-revision 1000000000 --mark-compacted',
  );
}

/** @returns the member's URLs as --initial-cluster spells them, because its ID is a hash of that spelling. */
async function readPeerUrls({ name, initialCluster, initialAdvertisePeerUrls }: DataDirFlags) {
  const badEntry = initialCluster.split(',').find((entry) => !/^[^=]+=/.test(entry));
  if (badEntry !== undefined) {
    throw wrongUsage(`"${badEntry}" in --initial-cluster has no name`, 'write each member as NAME=URL');
  }
  const urlsByName = readInitialCluster(initialCluster);
  const allUrls = [...urlsByName.values()].flat();
  const advertisedUrls = initialAdvertisePeerUrls.split(',').map((url) => url.trim());
  const badUrl = [...allUrls, ...advertisedUrls].find((url) => !peerUrlPattern.test(url));
  if (badUrl !== undefined) {
    throw wrongUsage(`"${badUrl}" is not a peer URL`, 'give a scheme, a host and a port: https://10.0.0.1:2380');
  }
  const repeatedUrl = allUrls.find((url, index) => allUrls.indexOf(url) !== index);
  if (repeatedUrl !== undefined) {
    throw wrongUsage(`--initial-cluster lists ${repeatedUrl} twice`, 'give each member a URL of its own');
  }
  const ownUrls = urlsByName.get(name);
  if (ownUrls === undefined) {
    throw wrongUsage(
      `--initial-cluster has no member named "${name}"`,
      `add ${name}=URL to --initial-cluster, or set --name to one of: ${[...urlsByName.keys()].join(', ')}`,
    );
  }
  if (await areSameAddresses(ownUrls, advertisedUrls)) return ownUrls;
  throw wrongUsage(
    `--initial-cluster has ${ownUrls.join()} for ${name}, but --initial-advertise-peer-urls is ${advertisedUrls.join()}`,
    'give the same URLs in both flags',
  );
}

const peerUrlPattern = /^((?:https?|unixs?):\/\/)(\[[^\]]+\]|[^\s/:]+)(:\d+)$/;

/** Like etcdutl, takes a host name and its address as equal. Names are looked up only if the spellings differ. */
async function areSameAddresses(urls: readonly string[], otherUrls: readonly string[]): Promise<boolean> {
  if (urls.toSorted().join() === otherUrls.toSorted().join()) return true;
  const withAddress = async (url: string) => {
    const [, scheme = '', host = '', port = ''] = peerUrlPattern.exec(url) ?? [];
    const found = await lookup(host, { order: 'ipv4first' }).catch(() => undefined);
    return `${scheme}${found?.address ?? host}${port}`;
  };
  const resolveAll = async (list: readonly string[]) => (await Promise.all(list.map(withAddress))).sort().join();
  return (await resolveAll(urls)) === (await resolveAll(otherUrls));
}
