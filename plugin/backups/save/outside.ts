import { advise } from '../../../core/failure.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import type { Terminal } from '../../report/terminal.ts';

/** Warns if the snapshot omits another etcd on the node, or is from a member that may not belong to the cluster. */
export function warnAboutSnapshotSource(terminal: Terminal, { outside, node, without = [] }: SnapshotManifest): void {
  for (const name of without)
    terminal.note(
      advise`warning: it does not contain the data of ${name}, another etcd of ${node}\n  next  $ kubectl etcd snapshot save --node ${node} --etcd ${name}`,
    );
  if (outside === undefined) return;
  terminal.note(`warning: ${node} may not belong to the cluster\n  why   ${outside}`);
}
