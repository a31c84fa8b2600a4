import { describeScope } from '../../../core/backups/scope.ts';
import { advise } from '../../../core/base/errors/failure.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { doubtIfDisputed } from '../../snapshot-source/disputed.ts';
import type { Terminal } from '../../report/terminal.ts';

/**
 * Reports a snapshot's limitations. The snapshot is saved anyway, because in a disaster any snapshot is worth having.
 */
export function warnIfSnapshotUnconfirmed(terminal: Terminal, manifest: SnapshotManifest): void {
  const { confirmed: confirmation, node, revision, holdsLess: dataShortfall } = manifest;
  doubtIfDisputed(terminal, manifest);
  if (dataShortfall !== undefined) {
    terminal.note(
      [
        `warning: it holds far less than ${dataShortfall.than}: ${dataShortfall.why}`,
        '  retention keeps the larger backup until a newer one has as much data, or you accept the loss',
      ].join('\n'),
    );
  }
  const bundleDefect = manifest.bundle?.whyNoKeys ?? manifest.bundle?.whyIncomplete;
  // An etcd without Kubernetes has no UID, and needs none of those files.
  if (bundleDefect !== undefined && manifest.cluster.uid !== undefined) {
    terminal.doubt(`the cluster could not be rebuilt from the recovery bundle of ${node}\n  why   ${bundleDefect}`);
  } else if (manifest.bundle?.scope?.canRebuild === false && manifest.cluster.uid !== undefined) {
    terminal.note(`The backup is ${describeScope(manifest.bundle.scope).join('\n  why   ')}`);
  }
  if (!('unconfirmed' in confirmation)) return;
  terminal.doubt(
    [
      `${node} could not confirm that it has every acknowledged write`,
      `  why   ${confirmation.unconfirmed}`,
      `  the snapshot has the data this member had applied, up to revision ${revision}`,
    ].join('\n'),
  );
}

/** Says if the snapshot omits another etcd on the node, or is from a member that may not belong to the cluster. */
export function warnAboutSnapshotSource(
  terminal: Terminal,
  { outside: whyOutsideCluster, node, without: omittedEtcds = [] }: SnapshotManifest,
): void {
  for (const name of omittedEtcds) {
    terminal.note(
      advise`The snapshot does not contain the data of ${name}, another etcd of ${node}\n  next  $ kubectl etcd snapshot save --node ${node} --etcd ${name}`,
    );
  }
  if (whyOutsideCluster === undefined) return;
  terminal.doubt(`${node} may not belong to the cluster\n  why   ${whyOutsideCluster}`);
}
