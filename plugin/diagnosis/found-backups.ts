/** The backups that the agents found on their nodes, as one list. Pure. */
import type { NodeDataCopy } from '../../core/cluster/view/member-groups.ts';
import { formatNodeFileUrl, type SurveyedBackup } from '../../core/base/protocol/found-backups.ts';
import { likelyTimeMs } from '../../core/backups/survey/choose.ts';
import { backupName } from '../../core/backups/survey/describe.ts';
import type { Cluster } from '../cluster/cluster.ts';

export interface NodeBackup extends SurveyedBackup {
  readonly node: string;
  /** The argument for `restore`. */
  readonly url: string;
}

/** Newest first. */
export function backupsOnNodes({ foundBackups }: Cluster): NodeBackup[] {
  return (foundBackups?.nodes ?? [])
    .flatMap(({ node, backups }) =>
      backups.map((backup) => ({ ...backup, node, url: formatNodeFileUrl(node, backupName(backup)) })),
    )
    .sort((a, b) => likelyTimeMs(b) - likelyTimeMs(a));
}

/** Whether the search for backups has shown that no other user could have planted this folder. */
export function isPrivateFolder(copy: NodeDataCopy, cluster: Cluster): boolean {
  return backupsOnNodes(cluster).some(
    ({ node, path, isOpenToOthers }) => node === copy.node && path === copy.folder && !isOpenToOthers,
  );
}
