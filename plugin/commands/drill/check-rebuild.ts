import { readBundleIndex } from '../../../core/backups/bundle/contents.ts';
import { usesKms } from '../../../core/backups/bundle/missing-items.ts';
import { exitCode, type ExitCode } from '../../../core/base/errors/failure.ts';
import { once } from '../../../core/base/async/once.ts';
import type { CommandInput, ClusterAccessFlags } from '../../connect/context.ts';
import { readBackup, findRebuildGaps } from '../../repairs/rebuild/read-backup.ts';
import type { SavedFileFlags } from '../../repairs/rebuild/without-bundle.ts';
import { printResult, parseOutputFormat } from '../../report/output.ts';
import { Progress } from '../../report/progress.ts';
import type { SnapshotSourceFlags } from '../../snapshot-source/local-snapshot.ts';

/** `drill --rebuild`: checks that a snapshot and the files saved with it are enough to set up new machines. Needs only the store. */
export async function runRebuildCheck(
  options: CommandInput<ClusterAccessFlags & SnapshotSourceFlags & SavedFileFlags & { readonly output?: string }> & {
    readonly snapshotRef: string;
  },
): Promise<ExitCode> {
  const { snapshotRef, flags, context } = options;
  const { terminal } = context;
  const format = parseOutputFormat(flags.output, ['json', 'yaml']);
  using progress = new Progress(terminal, 'connecting to the store');
  await using backup = await readBackup(snapshotRef, { flags, context, open: once(options.open), progress });
  const { snapshot, cluster, files, derived } = backup;
  const { blockers, missingItems } = findRebuildGaps(backup);
  progress.end();
  const snapshotName = snapshot.manifest?.stored?.name ?? snapshot.file;
  const controlPlaneNodes = cluster.nodes.filter(({ isControlPlane }) => isControlPlane).map((node) => node.name);
  const { kubernetesVersion, controlPlaneEndpoint } = cluster.kubeadm ?? {};
  const programs = readBundleIndex(files).units.map(({ program }) => program);
  const hasKms = usesKms(files);
  if (format === 'json' || format === 'yaml') {
    printResult(
      terminal,
      {
        snapshot: snapshotName,
        complete: missingItems.length === 0,
        missing: missingItems,
        files: files.size,
        kubernetesVersion,
        controlPlaneEndpoint,
        controlPlane: controlPlaneNodes,
      },
      format,
    );
  } else if (missingItems.length === 0) {
    terminal.print(
      [
        `${snapshotName} and ${derived?.keys === undefined ? 'its recovery bundle' : `the keys in ${derived.keys.source}`} have everything to rebuild the cluster`,
        ...(kubernetesVersion === undefined
          ? []
          : [
              `  Kubernetes ${kubernetesVersion}, control plane ${controlPlaneNodes.join(', ')}, API server ${controlPlaneEndpoint ?? 'of each node'}`,
            ]),
        ...(programs.length === 0 ? [] : [`  The new machines need ${programs.join(', ')}`]),
        ...(hasKms ? ['  The new machines need the KMS plugin too, unless it runs as a static pod'] : []),
        '',
      ].join('\n'),
    );
  } else {
    terminal.print(
      [
        blockers.length === 0
          ? `The cluster could be rebuilt from ${snapshotName}, but only with new keys:`
          : `The cluster could not be rebuilt from ${snapshotName}:`,
        ...missingItems.map((item) => `  ${item}`),
        '',
      ].join('\n'),
    );
  }
  return missingItems.length === 0 ? exitCode.done : exitCode.failed;
}
