/** Rules for a node that works now, but would fail or lose data after a restart. */
import { posix } from 'node:path';
import type { Advice } from '../../../core/base/errors/advice.ts';
import { describeRevision } from '../../../core/cluster/view/compare-data.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import { describeDetachedData, type NodeData } from '../../../core/base/protocol/node-data.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { reachableNodes, snapshotSourceNodes, type Cluster, type ReachableNode } from '../../cluster/cluster.ts';
import { componentDisplayName } from '../../cluster/control-plane.ts';
import { justifiedBy } from '../../repairs/justification.ts';
import { repairStep } from '../../repairs/repair.ts';
import { formatFileTimestamp } from '../../report/units.ts';
import { replacePathCommand } from '../edit-commands.ts';
import type { Finding, Findings, Rule } from '../finding.ts';
import { safetySnapshotAdvice } from '../first-steps.ts';
import { isUnusedRestore, saveAndRestore } from '../keep-copy.ts';
import { findVolatileFolders } from '../volatile-data.ts';

type DetachedData = NonNullable<NodeData['detached']>;

/**
 * Reports a running etcd whose files are no longer in its configured data directory. There is no automatic remedy,
 * because someone moved the files on purpose, and may not have finished.
 */
export const dataDetachedRule: Rule = (cluster) =>
  reachableNodes(cluster).flatMap((node): Findings => {
    const { name, data, details } = node;
    if (data?.detached === undefined || details.etcd === undefined) return [];
    const { detached: detachedData } = data;
    const { dataDir } = details.etcd;
    const summary = `etcd on ${name} ${describeDetachedData(detachedData, dataDir)}`;
    return {
      severity: 'critical',
      rule: 'data-detached',
      what: summary,
      where: [name],
      evidence: [
        `${describeChange(detachedData)} while etcd kept running, so do not restart etcd or the node`,
        `etcd is at revision ${details.member?.status.revision ?? data.own?.revision ?? 0}, and ${dataDir} has ${describeDataAtNextStart(detachedData)}`,
      ],
      commands:
        reattachAdvice({ node, detached: detachedData, what: summary, cluster }) ??
        replaceAdvice({ node, detached: detachedData, what: summary, cluster }),
    };
  });

function describeChange({ folder, earlierDataDir }: DetachedData): string {
  if (earlierDataDir !== undefined) return 'the manifest was edited';
  return folder === undefined ? 'the files were deleted or replaced' : 'the folder was moved';
}

function describeDataAtNextStart({ next: dataAtNextStart }: DetachedData): string {
  if (dataAtNextStart === undefined) return 'no data';
  return `${isUnusedRestore(dataAtNextStart) ? 'a restored snapshot' : 'other data'} at ${describeRevision(dataAtNextStart)}`;
}

interface DetachedDataContext {
  readonly node: ReachableNode;
  readonly detached: DetachedData;
  readonly what: string;
  readonly cluster: Cluster;
}

/**
 * Advises undoing the manifest edit or the move of the data folder. This causes no downtime or data loss, so it is the
 * first step whichever data the user wants. Undefined if the change can't be undone.
 */
function reattachAdvice(situation: DetachedDataContext): Advice[] | undefined {
  const { node, detached, cluster } = situation;
  const { moveBack, earlierDataDir, next: dataAtNextStart } = detached;
  const { source = '', dataDir = '', managedBy, configFile } = node.details.etcd ?? {};
  const nodeName = node.name;
  const isKubeletUp =
    node.controlPlane?.components.some(({ role, state }) => role === 'kubelet' && state === 'working') === true;
  if (earlierDataDir !== undefined && (managedBy ?? configFile) === undefined) {
    return [
      ...(isKubeletUp ? [{ note: 'the kubelet is about to apply the edit, so wait a minute', args: ['doctor'] }] : []),
      {
        on: nodeName,
        note: 'point the manifest back at the data in use',
        run: replacePathCommand(source, dataDir, earlierDataDir),
      },
      ...restoreOtherDataAdvice(dataAtNextStart?.folder, situation),
    ];
  }
  if (moveBack === undefined) return undefined;
  const { from, to, isOccupied } = moveBack;
  const backupPath = `${to}.${formatFileTimestamp(new Date(cluster.nowMs))}`;
  // `test -d` makes it safe to paste the command twice.
  const moveCommands = [
    ...(isOccupied ? [quotedCommand`test -d ${from} && mv -T ${to} ${backupPath}`] : []),
    quotedCommand`mv -T ${from} ${to}`,
  ];
  return [
    { on: nodeName, note: 'move the current data back (no restart is needed)', run: moveCommands.join(' && ') },
    ...restoreOtherDataAdvice(from === detached.folder ? backupPath : posix.join(backupPath, 'member'), situation),
  ];
}

function restoreOtherDataAdvice(
  folder: string | undefined,
  { node, detached: { next: dataAtNextStart }, what, cluster }: DetachedDataContext,
): Advice[] {
  if (folder === undefined || dataAtNextStart?.revision === undefined) return [];
  const snapshot = formatNodeFileUrl(node.name, folder);
  return [
    {
      when: `if you want the ${isUnusedRestore(dataAtNextStart) ? 'restored' : 'other'} data instead`,
      ...repairStep({ kind: 'restore', snapshot, dead: cluster.deadNodes, because: justifiedBy('data-differs', what) }),
    },
  ];
}

/**
 * Advice for when etcd's files can't be moved back. The data then has to come from the other members, or from this etcd
 * while it still runs.
 */
function replaceAdvice(situation: DetachedDataContext): Advice[] {
  const { node, detached, what, cluster } = situation;
  const justification = justifiedBy('data-missing', what);
  const intactNodes = cluster.respondingNodes.filter(({ data }) => data?.detached === undefined);
  const repairs =
    cluster.quorum === 'kept' && intactNodes.length >= cluster.quorumSize
      ? [{ kind: 'rejoin', node: node.name, because: justification } as const]
      : saveAndRestore(node.name, cluster, { dead: cluster.deadNodes, because: justification });
  const restoreSteps = restoreOtherDataAdvice(detached.next?.folder, situation);
  const condition = restoreSteps.length === 0 ? {} : { when: 'if you want the old data, which etcd still serves' };
  return [...repairs.map((repair) => ({ ...condition, ...repairStep(repair) })), ...restoreSteps];
}

export const dataVolatileRule: Rule = (cluster) => {
  const folders = findVolatileFolders(cluster);
  if (folders.length === 0) return [];
  const nodeNames = folders.map(({ node }) => node);
  return {
    severity: 'critical',
    rule: 'data-volatile',
    what: `a reboot of ${nodeNames.join(', ')} erases etcd's data there: ${[...new Set(folders.map(({ text }) => text))].join(', ')}`,
    where: nodeNames,
    evidence: [],
    commands: [
      ...safetySnapshotAdvice(snapshotSourceNodes(cluster).slice(0, 1)),
      ...folders.map(({ moveStep }, index) =>
        index === 0 ? moveStep : { ...moveStep, when: 'once that member is healthy again' },
      ),
    ],
  };
};

/**
 * Reports a running kubelet or etcd that isn't enabled at boot. Ignores the container runtime, which other units
 * usually pull in, and minikube, which starts its kubelet itself.
 */
export const disabledAtBootRule: Rule = (cluster) =>
  reachableNodes(cluster)
    .filter(({ details }) => details.etcd?.dataDir.startsWith('/var/lib/minikube/') !== true)
    .flatMap(({ name: nodeName, controlPlane }) =>
      (controlPlane?.components ?? [])
        .filter(
          ({ role, state, isDisabled }) =>
            ['kubelet', 'etcd'].includes(role) && state === 'working' && isDisabled === true,
        )
        .map((component): Finding => ({
          severity: 'warning',
          rule: 'disabled-at-boot',
          what: `${componentDisplayName(component)} on ${nodeName} is running, but is not enabled to start at boot`,
          where: [nodeName],
          evidence: [],
          commands: [{ on: nodeName, run: quotedCommand`systemctl enable ${component.name}` }],
        })),
    );
