/** Gathers the cluster's keys from the nodes, and turns to the backups only for those that the nodes have lost. */
import { once } from '../../../core/base/async/once.ts';
import { catchFailure, Failure, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import type { FileContents } from '../../../core/base/protocol/in-place.ts';
import { readBundleOfSnapshot } from '../../backups/find-bundle.ts';
import type { PlanningContext } from '../../operation/propose.ts';
import { loadDecryptionKeys } from '../../snapshot-source/identities.ts';
import type { HeldSnapshot } from '../../transfer/checked-snapshot.ts';
import { openClusterBundles } from '../member/saved-certificates.ts';
import { readSavedFiles, type SavedFiles } from '../rebuild/saved-files.ts';
import type { RestoreRequest } from '../restore/restore.ts';
import { chooseEncryptionFile } from './encryption.ts';
import { chooseSharedKeys, type SharedKeys } from './keys.ts';
import { encryptionFilesOf } from './manifests.ts';
import type { Remains } from './remains.ts';

export interface KeySearch {
  readonly request: RestoreRequest & { readonly pki?: string | undefined };
  readonly snapshot: HeldSnapshot;
  readonly allRemains: readonly Remains[];
  readonly suppliedFiles: FileContents;
  /** The folder of the nodes' PKI. */
  readonly pki: string;
}

export interface SurvivingKeys {
  /** See `chooseEncryptionFile`. */
  readonly encryptionFile: string | undefined;
  /** The snapshot's CA may be readable only with `encryptionFile`. */
  readonly findSharedKeys: (snapshotCaPem: string) => Promise<SharedKeys>;
}

export async function findSurvivingKeys(search: KeySearch, planningContext: PlanningContext): Promise<SurvivingKeys> {
  const { request, snapshot, allRemains, suppliedFiles, pki } = search;
  const { context, signal } = planningContext;
  const identities = await loadDecryptionKeys(request.identity, context);
  const given = request.pki === undefined ? [] : [await readSavedFiles(request.pki, { identities, signal })];
  const sources = [
    ...[...given, { files: suppliedFiles }].map(({ files }) => ({ source: '', files })),
    ...allRemains.map((remains) => ({ source: '', files: encryptionFilesOf(remains) })),
    ...allRemains.map(({ node, files }) => ({ source: `${node}:`, files, pki })),
    ...allRemains.map(({ node, lastWorking: files }) => ({ source: `the agent's copy of ${node}:`, files })),
    ...allRemains.map(({ node, keyCopies: files }) => ({ source: `${node}:`, files })),
  ];
  const bundles = once(() => readBundles(search, planningContext));
  const withBundles = async () => [...sources, ...(await bundles()).saved];
  const facts = { ...snapshot.facts, file: await snapshot.localFile() };
  const fileOnNodes = await catchFailure(chooseEncryptionFile(facts, sources, signal));
  return {
    encryptionFile:
      fileOnNodes instanceof Failure ? await chooseEncryptionFile(facts, await withBundles(), signal) : fileOnNodes,
    findSharedKeys: async (snapshotCaPem) => {
      const keys = chooseSharedKeys(sources, snapshotCaPem);
      if (keys.keepsCa && keys.keepsTokenKey) return keys;
      const allKeys = chooseSharedKeys(await withBundles(), snapshotCaPem);
      return { ...allKeys, caKeyMayExist: allKeys.caKeyMayExist || (!allKeys.keepsCa && (await bundles()).hasUnread) };
    },
  };
}

/** The snapshot's own recovery bundle, and the newest one with a CA's key in the cluster's stores. */
async function readBundles(
  { request, snapshot, pki }: KeySearch,
  planningContext: PlanningContext,
): Promise<{ readonly saved: readonly SavedFiles[]; readonly hasUnread: boolean }> {
  const { context, open, progress, access: flags = {} } = planningContext;
  progress.wait('looking for keys in the backups');
  const identities = await loadDecryptionKeys(request.identity, context);
  const options = { hasBundle: true, store: request.store, storeContext: { flags, context, open }, identities };
  const own = snapshot.facts.manifest?.bundle && (await catchFailure(readBundleOfSnapshot(request.snapshot, options)));
  const stores = await openClusterBundles(planningContext, request.identity);
  const newest = await stores.findNewest({
    mayHave: () => true,
    pick: (files) => (files.has(`${pki}/ca.key`) ? files : undefined),
  });
  const failures = [...(own instanceof Failure ? [formatFailureSummary(own)] : []), ...stores.failures];
  for (const why of failures) context.terminal.note(`warning: a backup may have the lost keys, but ${why}`);
  const saved = [
    ...(own === undefined || own instanceof Failure
      ? []
      : [{ source: "the snapshot's recovery bundle, ", files: own }]),
    ...(newest === undefined ? [] : [{ source: `the recovery bundle of ${newest.backup}, `, files: newest.found }]),
  ];
  return { saved, hasUnread: failures.length > 0 };
}
