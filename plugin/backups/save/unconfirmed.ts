import { inLines } from '../../../core/advice.ts';
import { advise } from '../../../core/failure.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import type { Terminal } from '../../report/terminal.ts';

/** Warns about a snapshot's limitations. It is saved regardless, because in a disaster any snapshot is worth having. */
export function warnIfSnapshotUnconfirmed(terminal: Terminal, manifest: SnapshotManifest): void {
  const { confirmed, node, revision, holdsLess, pagesChecked } = manifest;
  if (pagesChecked !== true)
    terminal.note(
      inLines([
        `warning: the agent on ${node} is too old to check the pages of the database`,
        advise`  next  check this snapshot: $ kubectl etcd snapshot verify SNAPSHOT; update the agents: $ kubectl etcd install`,
      ]),
    );
  if (holdsLess !== undefined)
    terminal.note(
      [
        `warning: it holds far less than ${holdsLess.than}: ${holdsLess.why}`,
        '  retention keeps the larger backup until a newer one has as much data',
      ].join('\n'),
    );
  if (!('unconfirmed' in confirmed)) return;
  terminal.note(
    [
      `warning: ${node} could not confirm that it has every acknowledged write`,
      `  why   ${confirmed.unconfirmed}`,
      `  the snapshot has the data this member had applied, up to revision ${revision}`,
    ].join('\n'),
  );
}
