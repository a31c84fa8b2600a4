/**
 * Searches a cluster's recovery bundles for something that the newest one lacks. A backup that is taken after a machine
 * has died has neither that machine's files nor a key that only this machine had.
 */
import { readdir } from 'node:fs/promises';
import { dirname, resolve } from 'node:path';
import { Readable } from 'node:stream';
import { isKeyOf, tryParseCertificate } from '../../core/backups/bundle/authorities.ts';
import { readBundleIndex } from '../../core/backups/bundle/contents.ts';
import { listEtcdMachineBundles } from '../../core/backups/bundle/etcd-machines.ts';
import type { BundleFiles } from '../../core/backups/bundle/missing-items.ts';
import type { DecryptionKeys } from '../../core/backups/seal/unseal.ts';
import { catchFailure, Failure, formatFailureSummary } from '../../core/base/errors/failure.ts';
import type { CertificateAndKey } from '../../core/cluster/access/certificates.ts';
import { caIdentityOf } from '../../core/cluster/certificates/identity.ts';
import { sortByHistory } from '../../core/data/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { bundleSuffix } from '../../core/data/snapshot/store-names.ts';
import { readCatalog } from '../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker } from '../stores/catalog/trust.ts';
import { parseStoreLocation, type SnapshotLocation, type StoreLocation } from '../stores/location.ts';
import type { StoreConnection } from '../stores/store-connection.ts';
import { connectToStore, type ResolvedStore, type StoreContext } from '../stores/store-connections.ts';
import { readBundleFiles, readVerifiedBundle } from './find-bundle.ts';

type BundleRecord = NonNullable<SnapshotManifest['bundle']>;

interface Candidate {
  readonly name: string;
  readonly store: Pick<StoreConnection, 'read'>;
  readonly bundle: BundleRecord;
}

export interface BundleQuery<Found> {
  /** Judges by the manifest, so that only few bundles are opened. */
  readonly mayHave: (bundle: BundleRecord) => boolean;
  /** Looks at one machine's files: those of the node that took the backup, or of a machine of its external etcd. */
  readonly pick: (files: BundleFiles) => Found | undefined;
}

export interface FoundInBundle<Found> {
  readonly found: Found;
  /** The name of the backup. */
  readonly backup: string;
}

/** Limits a search through bundles whose manifests don't say what they hold. */
const maxBundlesOpened = 50;

export class BundleSearch {
  /** The stores and bundles that couldn't be read, as sentences. What wasn't found may be there. */
  readonly failures: string[] = [];
  readonly #candidates: readonly Candidate[];
  readonly #identities: DecryptionKeys;
  readonly #signal: AbortSignal;

  /** @param candidates trusted bundles, newest first. */
  constructor(candidates: readonly Candidate[], identities: DecryptionKeys, signal: AbortSignal) {
    this.#candidates = candidates;
    this.#identities = identities;
    this.#signal = signal;
  }

  /**
   * Lists the bundles in these stores that this installation has signed.
   * @param options.resources keeps the stores open.
   */
  static async open(
    stores: readonly ResolvedStore[],
    options: {
      readonly storeContext: StoreContext;
      readonly identities: DecryptionKeys;
      readonly isOfCluster: (manifest: SnapshotManifest) => boolean;
      readonly resources: AsyncDisposableStack;
    },
  ): Promise<BundleSearch> {
    const { storeContext, identities, isOfCluster, resources } = options;
    const { signal } = storeContext.context;
    const trust = await createSignatureChecker(storeContext);
    const list = async (store: ResolvedStore) =>
      await readCatalog(resources.use(await connectToStore(store, storeContext)), signal);
    const catalogs = await Promise.all(stores.map((store) => catchFailure(list(store))));
    signal.throwIfAborted();
    const backups = catalogs
      .flatMap((catalog) => (catalog instanceof Failure ? [] : catalog.entries))
      .flatMap(({ store, entry }) => {
        const bundle = entry.kind === 'snapshot' ? entry.manifest.bundle : undefined;
        return entry.kind === 'snapshot' && bundle !== undefined ? { ...entry, store, bundle } : [];
      })
      .filter(({ manifest }) => isOfCluster(manifest) && ['good', 'unchecked'].includes(trust.check(manifest).verdict));
    const candidates = sortByHistory(backups).map(({ entry }) => entry);
    const search = new BundleSearch(candidates, identities, signal);
    for (const [index, catalog] of catalogs.entries()) {
      const failures = catalog instanceof Failure ? [catalog] : catalog.failuresByNode.values();
      for (const failure of failures) search.#recordFailure(`store ${stores[index]?.title}`, failure);
    }
    return search;
  }

  /** Finds something in the newest bundle that has it. A bundle that can't be read doesn't end the search. */
  async findNewest<Found>({ mayHave, pick }: BundleQuery<Found>): Promise<FoundInBundle<Found> | undefined> {
    let openedCount = 0;
    for (const candidate of this.#candidates) {
      if (!mayHave(candidate.bundle)) continue;
      if ((openedCount += 1) > maxBundlesOpened) {
        this.failures.push(`only the newest ${maxBundlesOpened} recovery bundles were searched`);
        break;
      }
      const machines = await catchFailure(this.#readMachines(candidate));
      this.#signal.throwIfAborted();
      if (machines instanceof Failure) this.#recordFailure(`the recovery bundle of ${candidate.name}`, machines);
      const found = machines instanceof Failure ? undefined : machines.map(pick).find((each) => each !== undefined);
      if (found !== undefined) return { found, backup: candidate.name };
    }
    return undefined;
  }

  /** Finds a CA's key by its content, because several CAs call theirs ca.key. @param identity see `caIdentityOf`. */
  findCaKey(identity: string): Promise<FoundInBundle<CertificateAndKey> | undefined> {
    return this.findNewest({
      mayHave: ({ caKeys }) => caKeys === undefined || caKeys[identity] === true,
      pick: (files) => {
        const certificates = [...files.values()].flatMap((bytes) => tryParseCertificate(bytes) ?? []);
        const ca = certificates.find((certificate) => certificate.ca && caIdentityOf(certificate) === identity);
        const key = ca && [...files.values()].find((bytes) => isKeyOf(ca, bytes));
        return key && { certificate: String(ca), key: key.toString('utf8') };
      },
    });
  }

  /** Finds the files of an external etcd's machine, in the newest bundle whose files for it pass `pick`. */
  findMachine<Found>(pick: BundleQuery<Found>['pick']): Promise<FoundInBundle<Found> | undefined> {
    // A machine's older files are no better than its newer ones, so open a bundle only for machines not yet seen.
    const seenNodes = new Set<string>();
    return this.findNewest({
      mayHave: ({ scope }) => scope?.etcdMachines?.some((node) => !seenNodes.has(node)) === true,
      pick: (files) => {
        seenNodes.add(readBundleIndex(files).node ?? '');
        return pick(files);
      },
    });
  }

  async #readMachines({ store, bundle }: Candidate): Promise<BundleFiles[]> {
    const bytes = await readVerifiedBundle(store.read(bundle.name, this.#signal), bundle);
    const files = await readBundleFiles(bytes, this.#identities);
    const read = (machine: Buffer) => readBundleFiles(Readable.from([machine]), this.#identities);
    return [files, ...(await Promise.all(listEtcdMachineBundles(files).map(read)))];
  }

  #recordFailure(subject: string, failure: Failure): void {
    const why = formatFailureSummary(failure);
    if (!this.failures.some((line) => line.endsWith(why))) this.failures.push(`cannot read ${subject}: ${why}`);
  }
}

/** The store that contains the bundle, if any. A local folder counts as a store if it has other bundles too. */
export async function findBundleStore(bundle: SnapshotLocation | undefined): Promise<StoreLocation | undefined> {
  if (bundle?.kind === 'stored') return bundle.storeLocation;
  if (bundle?.kind !== 'file') return undefined;
  const folder = resolve(dirname(bundle.file));
  const names = await readdir(folder).catch(() => []);
  return names.filter((name) => name.endsWith(bundleSuffix)).length > 1 ? parseStoreLocation(folder) : undefined;
}
