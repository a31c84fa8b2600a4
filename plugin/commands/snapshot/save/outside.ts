import { shell } from '../../../../core/shell.ts';
import type { SnapshotManifest } from '../../../../core/snapshot/manifest.ts';
import type { Terminal } from '../../../report/terminal.ts';

/** It was asked for by name, and must not be taken for a backup of the cluster; or it is not all that the cluster has. */
export function noteOutside(terminal: Terminal, { outside, node, without = [] }: SnapshotManifest): void {
  for (const name of without)
    terminal.note(
      `warning: it does not contain the data of ${name}, another etcd of ${node}\n  next  ${shell`kubectl etcd snapshot save --node ${node} --etcd ${name}`}`,
    );
  if (outside === undefined) return;
  terminal.note(`warning: ${node} may not belong to the cluster\n  why   ${outside}`);
}
