/** Gets a new machine's certificates from the backups, if no member's machine has the key of etcd's CA any more. */
import type { X509Certificate } from 'node:crypto';
import { isIP } from 'node:net';
import { Readable } from 'node:stream';
import { isKeyOf, tryParseCertificate } from '../../../core/backups/bundle/authorities.ts';
import { readBundleIndex } from '../../../core/backups/bundle/contents.ts';
import type { BundleFiles } from '../../../core/backups/bundle/missing-items.ts';
import { catchFailure, Failure, formatFailureSummary, isOneOf } from '../../../core/base/errors/failure.ts';
import type { TarEntry } from '../../../core/base/files/archive/read-tar.ts';
import { once } from '../../../core/base/async/once.ts';
import { caIdentityOf } from '../../../core/cluster/certificates/identity.ts';
import { issueKeyPair } from '../../../core/cluster/certificates/issue-pair.ts';
import { memberProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import type { MemberTemplate } from '../../../core/cluster/operation/member-host.ts';
import { isSameCluster } from '../../../core/data/snapshot/manifest.ts';
import { BundleSearch } from '../../backups/search-bundles.ts';
import type { RepairSources } from '../../operation/propose.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { toResolvedStore } from '../../stores/store-connections.ts';

export interface SavedCertificates {
  /** The files for the machine, by path. */
  readonly files: BundleFiles;
  /** Says where they come from, as a sentence for the plan. */
  readonly origin: string;
}

export interface NeededCertificates {
  readonly node: string;
  readonly pairs: NonNullable<MemberTemplate['unavailablePairs']>;
  /** The `caIdentityOf` each CA that the members trust. */
  readonly authorities: readonly string[];
}

/** Searches all of the cluster's stores. */
export async function openClusterBundles(sources: RepairSources, identity?: readonly string[]): Promise<BundleSearch> {
  const { environment, signal, prompts, resources, access: flags = {} } = sources;
  const open = once(sources.open);
  const note: NonNullable<typeof prompts>['note'] = (message) => prompts?.note(message);
  const context = { environment, signal, terminal: { note, doubt: note, prompts } };
  const storeContext = { flags, context, open };
  const { cluster } = await open();
  const known = await catchFailure(loadKnownStores(storeContext));
  const search = await BundleSearch.open(known instanceof Failure ? [] : known.stores.map(toResolvedStore), {
    storeContext,
    identities: await loadDecryptionKeys(identity, context),
    isOfCluster: (manifest) => isSameCluster(manifest.cluster, cluster),
    resources,
  });
  // Agents that were never installed have no stores.
  if (known instanceof Failure && !isOneOf(known.reason, 'not-enrolled', 'no-agents')) {
    search.failures.push(`cannot find out which stores the cluster has: ${formatFailureSummary(known)}`);
  }
  return search;
}

/**
 * Prefers the machine's own old certificates. Otherwise issues new ones here, with the CA's key from a backup. That key
 * goes only to a machine that had it.
 */
export async function findSavedCertificates(
  needed: NeededCertificates,
  search: BundleSearch,
): Promise<SavedCertificates | undefined> {
  const { node, pairs, authorities } = needed;
  const own = await search.findMachine((files) => (readBundleIndex(files).node === node ? files : undefined));
  const ownFiles: BundleFiles = own?.found ?? new Map();
  const cas = [...ownFiles.values()]
    .flatMap((bytes) => tryParseCertificate(bytes) ?? [])
    .filter((certificate) => certificate.ca && authorities.includes(caIdentityOf(certificate)));
  const caKeys = [...ownFiles].filter(([, bytes]) => cas.some((ca) => isKeyOf(ca, bytes)));
  const keyText = caKeys.length === 0 ? '' : ` It also gets back the key of etcd's CA, which it had before.`;
  if (own !== undefined && pairs.every((pair) => isUsable(pair, ownFiles, cas))) {
    const pairFiles = [...ownFiles].filter(([path]) =>
      pairs.some((pair) => [pair.certFile, pair.keyFile].includes(path)),
    );
    const origin = `Its own certificates come from the backup ${own.backup}.${keyText}`;
    return { files: new Map([...pairFiles, ...caKeys]), origin };
  }
  // With separate CAs for clients and peers, we can't tell which one signs which pair.
  const [identity, ...otherIdentities] = new Set(authorities);
  const ca = identity === undefined || otherIdentities.length > 0 ? undefined : await search.findCaKey(identity);
  if (ca === undefined) return undefined;
  const hosts = pairs.flatMap((pair) => pair.hosts);
  const issuedFiles = pairs.flatMap(({ certFile, keyFile }) => {
    const { certificate, key } = issueKeyPair({ authority: ca.found, profile: memberProfile(node, hosts) });
    return [[certFile, Buffer.from(certificate)] as const, [keyFile, Buffer.from(key)] as const];
  });
  const origin = `Its certificates are issued here, with the key of etcd's CA from the backup ${ca.backup}.${keyText}`;
  return { files: new Map([...issuedFiles, ...caKeys]), origin };
}

function isUsable(
  { certFile, keyFile, hosts }: NeededCertificates['pairs'][number],
  files: BundleFiles,
  cas: readonly X509Certificate[],
): boolean {
  const leaf = tryParseCertificate(files.get(certFile));
  return (
    leaf !== undefined &&
    leaf.validToDate.getTime() > Date.now() &&
    cas.some((ca) => leaf.verify(ca.publicKey)) &&
    isKeyOf(leaf, files.get(keyFile) ?? Buffer.alloc(0)) &&
    hosts.every((host) => (isIP(host) === 0 ? leaf.checkHost(host) : leaf.checkIP(host)) !== undefined)
  );
}

/**
 * Puts the saved files into another node's archive of its etcd service. A file that replaces one of that node's keeps
 * its owner and mode. Any other is readable by root alone.
 */
export async function* withSavedFiles(archive: AsyncIterable<TarEntry>, files: BundleFiles): AsyncGenerator<TarEntry> {
  const remaining = new Map([...files].map(([path, bytes]) => [`root${path}`, bytes]));
  const contentOf = (bytes: Buffer) => ({ sizeBytes: bytes.length, bytes: Readable.from([bytes]) });
  for await (const entry of archive) {
    const bytes = remaining.get(entry.path);
    remaining.delete(entry.path);
    yield bytes === undefined ? entry : { ...entry, ...contentOf(bytes) };
  }
  for (const [path, bytes] of remaining) yield { path, kind: 'file', mode: 0o600, ...contentOf(bytes) };
}
