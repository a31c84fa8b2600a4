import { advise, refusalFailure } from '../../core/base/errors/failure.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import type { Dialog } from '../report/terminal.ts';

/** Reports a snapshot whose member had other data than another member. */
export function doubtIfDisputed(dialog: Dialog, { node, compared }: Pick<SnapshotManifest, 'node' | 'compared'>): void {
  if (compared?.result !== 'disputed') return;
  dialog.doubt(
    advise`the snapshot of ${node} may hold corrupt values\n  why   ${compared.why ?? ''}\n  next  $ kubectl etcd check --no-writes`,
  );
}

/** @throws {Failure} `which-latest`, exit code 5: only a person may choose to restore such a backup. */
export function assertNotDisputed(name: string, { node, compared }: SnapshotManifest): void {
  if (compared?.result !== 'disputed') return;
  throw refusalFailure({
    reason: 'which-latest',
    what: `the newest backup, ${name}, may hold corrupt values`,
    why: `it is from ${node}: ${compared.why ?? ''}`,
    next: advise`give its name or an earlier one's instead of latest: $ kubectl etcd snapshot list`,
  });
}
