import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { userCommand } from '../../../core/base/text/shell.ts';
import { areRelated } from '../../../core/data/snapshot/lineage.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { parseBackupFileName } from '../../../core/data/snapshot/store-names.ts';
import type { UnreadableChainFileFailure } from '../../../core/backups/unpack/unreadable-link.ts';
import type { StoreConnections } from '../store-connections.ts';
import type { CatalogEntry } from '../store-connection.ts';
import type { Catalog } from './catalog.ts';
import { latestSnapshotOf } from './latest.ts';
import { brokenBackupsBetween } from './skipped.ts';
import { readCatalog } from './stored-snapshot.ts';
import type { SignatureChecker } from './trust.ts';

/**
 * Adds a suggestion to the failure: the newest backup, no later than the wanted one, that doesn't need the damaged
 * file.
 */
export async function withFallbackBackupHint(
  failure: UnreadableChainFileFailure,
  options: {
    readonly stores: StoreConnections;
    readonly requestedManifest: SnapshotManifest;
    readonly trust: SignatureChecker;
    readonly signal: AbortSignal;
  },
): Promise<Failure> {
  const { stores, requestedManifest, trust, signal } = options;
  const { file, reason, what, node, why, exit } = failure;
  const isUnrelated = (entry: CatalogEntry) =>
    entry.kind === 'snapshot' && !areRelated(entry.manifest, requestedManifest);
  try {
    const { entries, failuresByNode } = await readCatalog(stores, signal);
    if (reason === 'seal-wrong-identity') return withNewerDamage(failure, entries, requestedManifest);
    const { name, manifest } = latestSnapshotOf(
      { entries: entries.filter(({ entry }) => entry.name !== file && !isUnrelated(entry)), failuresByNode },
      {
        cluster: requestedManifest.cluster,
        beforeMs: Date.parse(requestedManifest.time),
        trust,
        terminal: { note: () => undefined, doubt: () => undefined },
      },
    );
    const next = `use the newest backup that does not need this file: ${userCommand`${name}`}, from ${manifest?.time}`;
    return new Failure({ reason, what, node, why, next, exit, cause: failure });
  } catch (error) {
    signal.throwIfAborted();
    if (!(error instanceof Failure)) throw error;
    if (error.reason !== 'no-verified-snapshot') return failure;
    const next = advise`no earlier backup here can be restored without this file; to find a later one: $ kubectl etcd snapshot list STORE`;
    return new Failure({ reason, what, node, why, next, exit, cause: failure });
  }
}

/**
 * Adds a hint if a newer backup is damaged. That damage may be the only reason why we need this file, which is intact
 * but may be encrypted to an older key.
 */
function withNewerDamage(
  failure: UnreadableChainFileFailure,
  entries: Catalog['entries'],
  { cluster }: SnapshotManifest,
): Failure {
  const { file, reason, what, node, why, next, exit } = failure;
  const afterMs = parseBackupFileName(file)?.time.getTime() ?? Infinity;
  const damaged = brokenBackupsBetween(afterMs, Infinity, entries, cluster).find(
    ({ name }) => parseBackupFileName(name)?.kind === 'db',
  );
  if (damaged === undefined) return failure;
  return new Failure({
    reason,
    what,
    node,
    why: [why, `the newer backup ${damaged.name} cannot be used: ${damaged.why}`].filter(Boolean).join('\n'),
    next: ['if the key was changed in between, give the earlier one with --identity', next].filter(Boolean).join('\n'),
    exit,
    cause: failure,
  });
}
