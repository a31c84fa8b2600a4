/** A voter that restarted with less data than it had. The cluster otherwise looks healthy. */
import { memberGroupOfNode } from '../../../core/cluster-view/view.ts';
import type { MemberDataRegression } from '../../../core/protocol/messages.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { reachableNodes, snapshotSourceNodes } from '../../cluster/cluster.ts';
import { repairStep } from '../../repairs/repair.ts';
import type { Rule, Severity, Findings } from '../finding.ts';
import { safetySnapshotAdvice } from '../first-steps.ts';
import { findPreviousClusterEvidence } from '../older-cluster.ts';

const severities: Readonly<Record<MemberDataRegression['missing'], Severity>> = {
  nothing: 'info',
  something: 'critical',
  unknown: 'warning',
};
const consequences: Readonly<Record<MemberDataRegression['missing'], string>> = {
  nothing: 'the others had all of it, and it has caught up',
  something: 'the cluster has replaced them with other entries: acknowledged writes are lost',
  unknown: "acknowledged writes may be lost: the cluster's log does not go back that far",
};

export const memberDataRegressedRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap(({ name, details: { setBack, disk } }): Findings => {
    // `clusterStartedEmptyRule` reports a whole cluster that has lost its data.
    if (setBack === undefined || findPreviousClusterEvidence(cluster).length > 0) return [];
    const { had, foundAt } = setBack;
    // An only member has nobody to catch up from, so a log of the same length has other entries.
    const isAlone = memberGroupOfNode(name, cluster.view)?.members.length === 1;
    const missing = isAlone ? 'something' : setBack.missing;
    const revision = had.revision === undefined ? '' : `, and revision ${had.revision} or later`;
    return {
      severity: severities[missing],
      rule: 'member-set-back',
      what: `etcd on ${name} restarted with data missing, but is still a voting member`,
      where: [name],
      evidence: [
        `at ${had.at} it had the log up to entry ${had.index} of term ${had.term}${revision}; found at ${foundAt}`,
        consequences[missing],
        'a lost, emptied or reverted disk causes this: etcd starts on it with its old ID',
      ],
      commands:
        missing === 'nothing'
          ? [
              {
                on: name,
                note: 'find out what happened to the data',
                run: quotedCommand`df ${disk?.dataDir ?? '/var/lib/etcd'}; journalctl -k -p err`,
              },
            ]
          : [
              ...safetySnapshotAdvice(snapshotSourceNodes(cluster)),
              { note: 'compare the cluster with an earlier backup', args: ['snapshot', 'diff', 'SNAPSHOT'] },
              isAlone
                ? { when: 'if the backup has what you need', args: ['restore', 'SNAPSHOT'] }
                : repairStep({ kind: 'rejoin', node: name }),
            ],
    };
  });
