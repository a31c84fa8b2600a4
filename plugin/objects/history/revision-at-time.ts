import { advise, catchFailure, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { ResolvedMoment } from '../../stores/catalog/catalog.ts';
import { describeMoment } from '../../stores/catalog/moment.ts';
import { findStoredSnapshot, tryGetClusterHistory } from '../../stores/catalog/stored-snapshot.ts';
import { createSignatureChecker } from '../../stores/catalog/trust.ts';
import { loadKnownStores } from '../../stores/known-stores.ts';
import { parseStoreLocation } from '../../stores/location.ts';
import { connectToStore, findStore, toResolvedStore, type StoreContext } from '../../stores/store-connections.ts';

/**
 * The revision that `latest@TIME` has, in the given store or else in whichever comes closest. Reads only manifests.
 * @throws {Failure} `no-verified-snapshot`; the first store's failure, if no store has a state from that time or before.
 */
export async function findRevisionAtTime(
  time: string,
  storeRef: string | undefined,
  storeContext: StoreContext,
): Promise<number> {
  const { terminal, signal } = storeContext.context;
  const stores =
    storeRef === undefined
      ? (await loadKnownStores(storeContext)).stores.map(toResolvedStore)
      : [await findStore(parseStoreLocation(storeRef), storeContext)];
  const options = {
    cluster: () => tryGetClusterHistory(storeContext),
    trust: await createSignatureChecker(storeContext),
    terminal: { note: () => undefined, doubt: terminal.doubt.bind(terminal) },
    signal,
  };
  const findIn = async (store: (typeof stores)[number]) => {
    await using connections = await connectToStore(store, storeContext);
    return (await findStoredSnapshot(connections, `latest@${time}`, options)).moment;
  };
  const moments: ResolvedMoment[] = [];
  const failures: Failure[] = [];
  for (const store of stores) {
    const moment = await catchFailure(findIn(store));
    signal.throwIfAborted();
    if (moment instanceof Failure) failures.push(moment);
    else if (moment !== undefined) moments.push(moment);
  }
  const [closest] = moments.toSorted((a, b) => Date.parse(b.time ?? '') - Date.parse(a.time ?? ''));
  if (closest === undefined) throw failures[0] ?? noStoreFailure(time);
  terminal.note(describeMoment(closest));
  return closest.revision;
}

function noStoreFailure(time: string): Failure {
  return refusalFailure({
    reason: 'no-verified-snapshot',
    what: `cannot tell which revision etcd had at ${time}`,
    why: 'only backups record that, and this cluster has no store',
    next: advise`use --revision instead; to find the revision: $ kubectl etcd history --help`,
  });
}
