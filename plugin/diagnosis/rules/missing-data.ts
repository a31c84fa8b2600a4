/** Rules for a cluster that may look healthy, but lacks data that exists elsewhere. */
import { posix } from 'node:path';
import type { Advice } from '../../../core/base/errors/advice.ts';
import { describeRevision, wasFoundedAfter } from '../../../core/cluster/view/compare-data.ts';
import {
  findUnreplicatedWrites,
  dataOfServingMembers,
  mayHaveUnmountedData,
} from '../../../core/cluster/view/hazards.ts';
import { memberGroupOfNode } from '../../../core/cluster/view/view.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import type { MemberDataRegression } from '../../../core/base/protocol/messages.ts';
import type { MemberDataCopy } from '../../../core/base/protocol/node-data.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import {
  type Cluster,
  type ReachableNode,
  snapshotSourceNodes,
  reachableNode,
  reachableNodes,
  factFailure,
} from '../../cluster/cluster.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { repairStep } from '../../repairs/repair.ts';
import { copiesFrom, remedyFrom } from '../copies.ts';
import { restartApiServerCommand, useDataDirAdvice } from '../edit-commands.ts';
import type { Rule, Findings, Severity } from '../finding.ts';
import { safetySnapshotAdvice, withoutSnapshotAdvice } from '../first-steps.ts';
import {
  keepCopyAdvice,
  findMovedMemberDirectories,
  isMarkedUnused,
  isUnusedRestore,
  markUnusedAdvice,
  rejoinByChoice,
} from '../keep-copy.ts';
import { findPreviousClusterEvidence, findDataOfNewCluster, justifyReplacingEmptyCluster } from '../older-cluster.ts';
import { checkUnknownPeersAdvice } from '../unknown-peers.ts';
import { findVolatileFolders } from '../volatile-data.ts';

/**
 * A data folder that was moved aside gets a warning if it was written within this period. Older folders are treated as
 * leftovers.
 */
const warningPeriodMs = 7 * 24 * 3_600_000;

export const mountMissingRule: Rule = (cluster) => {
  const nodes = reachableNodes(cluster).flatMap((node) =>
    node.data?.missingMount === undefined ? [] : { ...node, mountPoint: node.data.missingMount },
  );
  if (nodes.length === 0) return [];
  const nodeNames = nodes.map(({ name }) => name);
  const hasOldData = ({ data }: ReachableNode) => !mayHaveUnmountedData(data);
  return {
    severity: nodes.every(hasOldData) ? 'warning' : 'critical',
    rule: 'mount-missing',
    what: `the disk for etcd's data is not mounted on ${nodeNames.join(', ')}`,
    where: nodeNames,
    evidence: nodes.map(
      (node) =>
        `${node.name}: nothing is mounted at ${node.mountPoint}${hasOldData(node) ? ", and mounting it would hide etcd's current data" : ''}`,
    ),
    commands: [
      ...nodes.flatMap((node): Advice[] => {
        const {
          name: nodeName,
          mountPoint,
          details: { process, etcd },
        } = node;
        if (hasOldData(node)) {
          return [
            {
              on: nodeName,
              note: `if you still need that disk, mount it elsewhere and check whether its data is newer; if not, remove ${mountPoint} from /etc/fstab`,
            },
          ];
        }
        const mountStep = { on: nodeName, run: quotedCommand`mount ${mountPoint}` };
        if (process?.state !== 'running') return [mountStep];
        const condition = "if that disk has the cluster's real data";
        return [
          { when: condition, ...mountStep },
          {
            when: condition,
            on: nodeName,
            note: 'restart etcd, which still uses the folder hidden under the mount',
            run: etcd?.host === 'systemd' ? 'systemctl restart etcd' : 'pkill -9 -x etcd',
          },
        ];
      }),
      ...(cluster.quorum === 'kept' && findPreviousClusterEvidence(cluster).length === 0 && cluster.voters > 1
        ? nodes
        : []
      )
        .filter((node) => !hasOldData(node))
        .map(({ name: node, mountPoint }) => ({
          when: 'if the disk is lost',
          ...repairStep({
            kind: 'rejoin',
            node,
            because: justifiedBy('data-missing', `${node}: nothing is mounted at ${mountPoint}`),
          }),
        })),
    ],
  };
};

/**
 * Reports an etcd whose data directory setting was changed while its data stayed in the old folder. We don't advise a
 * restore, because undoing the edit brings back all the old data.
 */
export const dataElsewhereRule: Rule = (cluster) =>
  copiesFrom('former-folder', cluster).flatMap(({ copy, text }): Findings => {
    const { node: nodeName } = copy;
    const { data, details } = reachableNode(cluster, nodeName) ?? {};
    const etcd = details?.etcd;
    if (etcd === undefined) return [];
    const folder = posix.dirname(copy.folder);
    return {
      severity: 'critical',
      rule: 'data-elsewhere',
      what: `etcd on ${nodeName} is configured to use ${etcd.dataDir}, but its data is in ${folder}`,
      where: [nodeName],
      evidence: [
        text,
        `${etcd.dataDir} has ${data?.own === undefined ? 'no data' : `a new cluster, at ${describeRevision(data.own)}`}`,
      ],
      commands: [
        useDataDirAdvice(nodeName, etcd, { folder, when: `if ${folder} has the current data` }),
        {
          when: 'once etcd runs',
          on: nodeName,
          note: 'restart the API server, which may have cached an empty cluster',
          run: restartApiServerCommand,
        },
        ...outdatedFolderAdvice(folder, cluster),
      ],
    };
  });

/** Offers the best backup beside a folder, which may have the very state that a restore by hand was meant to undo. */
function outdatedFolderAdvice(folder: string, cluster: Cluster): Advice[] {
  const when = `or, if the data in ${folder} is outdated`;
  const [restore] = copiesFrom('older-cluster', cluster)
    .flatMap(({ recovery }) => recovery?.repairs ?? [])
    .filter(({ kind }) => kind === 'restore');
  return restore === undefined || findVolatileFolders(cluster).length > 0
    ? [{ when, note: 'move that folder off the node, and check again' }]
    : [{ when, ...repairStep(restore) }];
}

export const clusterStartedEmptyRule: Rule = (cluster) => {
  const [newCopy, oldClusterEvidence] = [findDataOfNewCluster(cluster), copiesFrom('older-cluster', cluster)];
  if (newCopy === undefined || oldClusterEvidence.length === 0) return [];
  const { respondingNodes, members } = cluster;
  const nodeNames = respondingNodes.map(({ name }) => name);
  const recoveries = oldClusterEvidence.flatMap(({ recovery }) => recovery ?? []);
  const [bestRecovery] = recoveries;
  const dataLossDescription = `what was written to the new cluster on ${nodeNames.join(', ')}, and any writes of the old one after ${bestRecovery?.isEstimate === true ? 'about ' : ''}revision ${bestRecovery?.revision ?? 0}`;
  const isMounted = cluster.nodes.every(({ data }) => data?.missingMount === undefined);
  const nonMembers = reachableNodes(cluster).filter(
    ({ name, data }) => data !== undefined && members.every(({ node }) => node !== name),
  );
  // Data that is restored into such a folder would be lost again.
  const volatileFolders = findVolatileFolders(cluster);
  const erasedFolder = volatileFolders.find(({ emptiedAt }) => emptiedAt !== undefined);
  return {
    severity: 'critical',
    rule: 'cluster-started-empty',
    cautions: oldClusterEvidence
      .filter(({ recovery }) => recovery !== undefined)
      .slice(0, 3)
      .map(({ text }) => text),
    what: `etcd on ${nodeNames.join(', ')} was started without its data, and serves a new cluster${erasedFolder === undefined ? '' : `: ${erasedFolder.text}`}`,
    where: nodeNames,
    evidence: [...oldClusterEvidence.map(({ text }) => text), ...justifyReplacingEmptyCluster(newCopy).seen],
    commands: !isMounted
      ? ['mount the disks first, as shown above']
      : [
          ...checkUnknownPeersAdvice(cluster),
          ...volatileFolders.map(({ moveStep }) => moveStep),
          ...recoveries
            .toSorted((a, b) => Number(b.isRestored ?? false) - Number(a.isRestored ?? false))
            .filter(
              ({ revision }, index, sorted) =>
                sorted.findIndex((candidate) => candidate.revision === revision) === index,
            )
            .slice(0, 3)
            .flatMap(({ revision, isEstimate, isRestored, repairs }, index) =>
              repairs.map((repair) => ({
                note: `${index === 0 ? 'to' : 'or to'} ${isRestored === true ? 'use the restored data' : "bring back the old cluster's data"} at ${isEstimate === true ? 'about ' : ''}revision ${revision}`,
                ...repairStep(repair),
              })),
            ),
          ...(bestRecovery === undefined
            ? [
                {
                  note: `restore your newest snapshot, from a file or a store's URL${cluster.identity.uid === undefined ? '; its plan asks for --different-cluster, because the empty cluster has a new identity' : ''}`,
                  ...repairStep({
                    kind: 'restore',
                    snapshot: 'SNAPSHOT',
                    dead: cluster.deadNodes,
                    because: justifyReplacingEmptyCluster(newCopy),
                  }),
                },
                ...withoutSnapshotAdvice(cluster),
              ]
            : []),
          {
            when: 'if the new cluster is what you want',
            note: `move the old data off the nodes${nonMembers.length === 0 ? '' : ', join the other nodes again'}, reinstall the agents and take a new backup`,
          },
        ],
    remedies: volatileFolders.length > 0 ? [] : remedyFrom('older-cluster', dataLossDescription, cluster),
  };
};

/**
 * Reports nodes with writes that the running cluster lacks, because a quorum was restored or reset to older data. That
 * may have been on purpose, so there is no automatic remedy.
 */
export const memberAheadOfClusterRule: Rule = (cluster) => {
  const { view } = cluster;
  const newerCopies = copiesFrom('member', cluster);
  const [newerCopy] = newerCopies;
  if (newerCopy === undefined) return [];
  const nodeNames = newerCopies.map(({ copy }) => copy.node);
  const justification = justifiedBy('data-differs', ...newerCopies.map(({ text }) => text));
  const isRestored =
    newerCopy.copy.log?.origin !== 'restored' && dataOfServingMembers(view)[0]?.log?.origin === 'restored';
  return {
    severity: 'critical',
    rule: 'member-ahead',
    what: `the running cluster ${isRestored ? 'was restored, and ' : ''}lacks writes that are on ${nodeNames.join(', ')}`,
    where: nodeNames,
    evidence: [
      ...justification.seen,
      'possible causes: only some nodes were restored, disks were reverted to an older state, or --force-new-cluster was used',
    ],
    commands: [
      ...safetySnapshotAdvice(snapshotSourceNodes(cluster).slice(0, 1)),
      ...keepCopyAdvice(newerCopy.copy, cluster, { because: justification }),
      ...nodeNames.map((node) => ({
        when: `if you want only the ${isRestored ? 'restored' : "running cluster's"} data`,
        ...repairStep({ ...rejoinByChoice(node, cluster, justification), allowDataLoss: true }),
      })),
    ],
  };
};

export const movedMemberDirectoryRule: Rule = (cluster) => {
  const { view, quorum } = cluster;
  if (quorum !== 'kept' || findPreviousClusterEvidence(cluster).length > 0) return [];
  const servedCopies = dataOfServingMembers(view);
  const abandonedCopies = copiesFrom('folder', cluster).map(({ copy }) => copy);
  const copies = findMovedMemberDirectories(cluster).filter(
    (copy) =>
      !abandonedCopies.some(({ node, folder }) => node === copy.node && folder === copy.folder) &&
      !isMarkedUnused(copy) &&
      !isUnusedRestore(copy) &&
      copy.newestRevision > 1 &&
      findUnreplicatedWrites(copy, servedCopies) !== undefined,
  );
  const [movedCopy] = copies;
  const [servedCopy] = servedCopies;
  if (movedCopy === undefined || servedCopy === undefined) return [];
  const wasCreatedLater = wasFoundedAfter(movedCopy, servedCopy);
  const isOtherCluster = wasCreatedLater || (movedCopy.uid ?? servedCopy.uid) !== (servedCopy.uid ?? movedCopy.uid);
  const summary = isOtherCluster
    ? `${movedCopy.folder} on ${movedCopy.node} has the data of another cluster${wasCreatedLater ? ', which was created after the running one' : ''}`
    : `${movedCopy.folder} on ${movedCopy.node} may have writes that the running cluster lacks`;
  // Whoever restores a snapshot into a new folder means to leave the old folder behind.
  const wasLeftForRestore = ({ isLeftInPlace, uid }: MemberDataCopy) =>
    isLeftInPlace === true && servedCopy.log?.origin === 'restored' && uid === servedCopy.uid;
  const isRecent = ({ writtenAt = '' }: MemberDataCopy) => cluster.nowMs - Date.parse(writtenAt) < warningPeriodMs;
  return {
    severity: copies.some((copy) => isRecent(copy) && !wasLeftForRestore(copy)) ? 'warning' : 'info',
    rule: 'data-set-aside',
    what: summary,
    where: [...new Set(copies.map(({ node }) => node))],
    evidence: [
      `the cluster is at revision ${servedCopy.revision ?? 0}`,
      ...copies.map(
        ({ node, folder, writtenAt = '', ...copy }) =>
          `${node}: ${folder} is at ${describeRevision(copy)}, last written ${writtenAt.slice(0, 19)}Z`,
      ),
    ],
    commands: [
      {
        note: 'make a snapshot of that folder',
        args: ['salvage', formatNodeFileUrl(movedCopy.node, movedCopy.folder), '--to', 'set-aside.db'],
      },
      { note: 'compare that snapshot with the running cluster', args: ['snapshot', 'diff', 'set-aside.db'] },
      ...markUnusedAdvice(copies, 'if you need none of that data'),
      ...(isOtherCluster
        ? keepCopyAdvice(movedCopy, cluster, {
            when: 'if you want that data instead',
            because: justifiedBy('data-differs', summary),
          })
        : []),
    ],
  };
};

/**
 * Reports a cluster that has kept its ID but is behind its newest backup, for example because all its disks were
 * reverted.
 */
export const clusterOlderThanBackupRule: Rule = (cluster) => {
  const [backup] = copiesFrom('backup', cluster);
  if (backup === undefined) return [];
  return {
    severity: 'warning',
    rule: 'behind-backup',
    what: 'the running cluster has older data than its newest backup',
    where: [],
    evidence: [backup.text],
    commands: (backup.recovery?.repairs ?? []).map((repair) => ({
      when: 'unless you restored older data on purpose',
      ...repairStep(repair),
    })),
  };
};

/**
 * Reports nodes whose data could not be inspected. The rules above can't check those nodes, so reporting "no problems"
 * would be a guess.
 */
export const dataNotInspectedRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap((node): Findings => {
    const { name, details } = node;
    const failure = factFailure(node, 'data');
    if (failure === undefined || details.etcd === undefined) return [];
    return {
      severity: 'warning',
      rule: 'data-unread',
      what: `the data on ${name} could not be checked`,
      where: [name],
      evidence: [failure.message],
      commands: [{ note: 'the node may be busy, so wait a moment', args: ['doctor'] }],
    };
  });

// The severity of the finding for a voter that restarted with less data than it had before. The cluster otherwise looks
// healthy.

const severityByLoss: Readonly<Record<MemberDataRegression['missing'], Severity>> = {
  nothing: 'info',
  something: 'critical',
  unknown: 'warning',
};
const consequenceByLoss: Readonly<Record<MemberDataRegression['missing'], string>> = {
  nothing: 'the other members had all the data, and it has caught up',
  something: 'the cluster has replaced them with other entries: acknowledged writes are lost',
  unknown: "acknowledged writes may be lost: the cluster's log does not go back that far",
};

export const memberDataRegressedRule: Rule = (cluster) =>
  cluster.nodes.flatMap(({ name, details, selfCheck }): Findings => {
    const [regression, disk] = [(details ?? selfCheck)?.setBack, details?.disk];
    // `clusterStartedEmptyRule` reports a whole cluster that has lost its data.
    if (regression === undefined || findPreviousClusterEvidence(cluster).length > 0) return [];
    const { had: previousState, foundAt } = regression;
    // A sole member has no peer to catch up from, so its writes are lost. Even if its log has grown back to the old
    // length, the entries are different.
    const isSoleMember = memberGroupOfNode(name, cluster.view)?.members.length === 1;
    const lossExtent = isSoleMember ? 'something' : regression.missing;
    const revisionText =
      previousState.revision === undefined ? '' : `, and revision ${previousState.revision} or later`;
    const justification = justifiedBy(
      'data-missing',
      `at ${previousState.at} it had the log up to entry ${previousState.index} of term ${previousState.term}${revisionText}; found at ${foundAt}`,
    );
    return {
      severity: severityByLoss[lossExtent],
      rule: 'member-set-back',
      what: `etcd on ${name} restarted with data missing, but is still a voting member`,
      where: [name],
      evidence: [
        ...justification.seen,
        consequenceByLoss[lossExtent],
        'a lost, emptied or reverted disk causes this: etcd starts on it with its old ID',
      ],
      commands:
        lossExtent === 'nothing'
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
              isSoleMember
                ? {
                    when: 'if the backup has what you need',
                    ...repairStep({ kind: 'restore', snapshot: 'SNAPSHOT', because: justification }),
                  }
                : repairStep({ kind: 'rejoin', node: name, because: justification }),
            ],
    };
  });
