/** Rules for members whose data differs or is damaged. */
import type { Advice } from '../../../core/base/errors/advice.ts';
import { listMemberDataCopies, describeAlteredValues } from '../../../core/cluster/view/hazards.ts';
import { formatNodeFileUrl } from '../../../core/base/protocol/found-backups.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { snapshotSourceNodes, type Cluster, reachableNode } from '../../cluster/cluster.ts';
import { findHashDifferences, findRevisionDifferences, type DataDifference } from '../../cluster/data-differences.ts';
import { type DataFault, justifiedBy, type Justification } from '../../repairs/justification.ts';
import { toFlags, repairStep } from '../../repairs/repair.ts';
import type { Finding, Findings, Rule } from '../finding.ts';
import { safetySnapshotAdvice } from '../first-steps.ts';
import { keepCopyAdvice } from '../keep-copy.ts';
import type { RuleName } from '../parts.ts';
import type { Remedy } from '../remedy.ts';

export const dataHashMismatchRule = (cluster: Cluster): readonly Finding[] =>
  findHashDifferences(cluster).flatMap((difference) => differenceFinding('hashes-differ', difference, cluster));

export const revisionsDifferRule: Rule = (cluster) =>
  findHashDifferences(cluster).length > 0
    ? []
    : findRevisionDifferences(cluster).flatMap((difference) =>
        differenceFinding('revisions-differ', difference, cluster),
      );

/** Whether a joining node would copy the leader's suspect data, which could then outvote the correct data. */
export function wouldCopyDoubtfulData(node: string, cluster: Cluster): boolean {
  const leader = cluster.members.find(({ id, status }) => status?.leader === id)?.node ?? '';
  return [dataHashMismatchRule(cluster), revisionsDifferRule(cluster)]
    .flat()
    .some(({ where }) => where.includes(leader) && !where.includes(node));
}

/**
 * Moves the leadership to a sound member, if a suspect leads and can't simply rejoin. Its rejoin needs all the other
 * members, and none of those may rejoin first, because a new member copies the leader's database.
 */
function moveLeaderFrom(suspects: readonly string[], { respondingNodes, voters }: Cluster): Remedy[] {
  const leader = respondingNodes.find(({ details: { member } }) => member?.status.leader === member?.memberId);
  const soundVoters = respondingNodes.filter(
    ({ name, backups, data, details: { member } }) =>
      !suspects.includes(name) &&
      (backups?.damage ?? data?.own?.alteredCount) === undefined &&
      member?.status.readMs !== undefined &&
      !member.status.learner,
  );
  if (!suspects.includes(leader?.name ?? '') || soundVoters.length >= voters - 1) return [];
  return soundVoters.slice(0, 1).map(({ name }) => ({ kind: 'move-leader', node: name }));
}

function moveLeaderStep(move: Remedy): Advice {
  return { note: 'let a sound member lead, so that the others can copy its data', ...repairStep(move) };
}

function differenceFinding(rule: RuleName, { values, evidence, revision }: DataDifference, cluster: Cluster): Findings {
  const groups = [...Map.groupBy(values, ({ value }) => value).values()];
  // Each group gets one vote per member, or no votes if a member's write-ahead log proves its values corrupt. The rest
  // of that group has the same hash, so it is corrupt too.
  const countVotes = (group: typeof values) =>
    group.some(({ name }) => reachableNode(cluster, name)?.data?.own?.servesAlteredValues === true) ? 0 : group.length;
  const rankedGroups = groups.sort((a, b) => countVotes(b) - countVotes(a));
  const [largestGroup = [], ...otherGroups] = rankedGroups;
  const outliers = otherGroups.flat().map(({ name }) => name);
  // Trust the largest group only if it outvotes all other members combined.
  const hasMajority = countVotes(largestGroup) > otherGroups.reduce((sum, group) => sum + countVotes(group), 0);
  const justification = justifiedBy('data-differs', ...evidence);
  return {
    severity: 'critical',
    rule,
    what: hasMajority
      ? `${outliers.join(', ')} ${outliers.length === 1 ? 'does' : 'do'} not have the same data as the others`
      : "the members' data differs, and it is unknown which member is right",
    where: hasMajority ? outliers : values.map(({ name }) => name),
    evidence: hasMajority
      ? evidence
      : [
          ...evidence,
          'why you must choose: no majority agrees, and a repair would copy one version to all members, even a corrupt one',
        ],
    commands: [
      ...safetySnapshotAdvice(snapshotSourceNodes(cluster)),
      // Advise a rejoin only if at least half of the members have the trusted data. A rejoin copies the leader's data,
      // which is unsafe if most members are wrong.
      ...(hasMajority && largestGroup.length >= outliers.length
        ? [
            ...moveLeaderFrom(outliers, cluster).map(moveLeaderStep),
            ...outliers.map((node) => repairStep({ kind: 'rejoin', node, because: justification })),
          ]
        : [
            ...otherGroups.map(([other]) =>
              compareValuesAdvice(largestGroup[0]?.name ?? '', other?.name ?? '', revision, cluster),
            ),
            ...chooseDataAdvice(
              (hasMajority ? [largestGroup] : rankedGroups).flatMap(([first]) => first?.name ?? []),
              cluster,
              justification,
            ),
          ]),
    ],
  };
}

/**
 * Suggests a command that compares the values on two nodes. `snapshot diff` would miss a corrupt value, because it
 * compares only keys and revisions.
 */
function compareValuesAdvice(
  firstNode: string,
  secondNode: string,
  revision: number | undefined,
  { etcd }: Cluster,
): Advice {
  const flags = toFlags({ revision: revision?.toString(), etcd }, 'revision', 'etcd');
  const readCommand = (node: string) => quotedCommand`kubectl etcd get / --prefix ${['--node', node, ...flags]}`;
  return {
    intent: 'look',
    note: 'see what differs, in bash (this may print Secrets)',
    run: `diff -u <(${readCommand(firstNode)}) <(${readCommand(secondNode)})`,
  };
}

/**
 * Lets the user choose which node's data to restore on all members. We don't offer a rejoin, because it would copy the
 * leader's data, which may be wrong.
 */
function chooseDataAdvice(
  nodes: readonly string[],
  cluster: Cluster,
  justification: Justification<DataFault>,
): Advice[] {
  return listMemberDataCopies(cluster.view)
    .filter(({ node }) => nodes.includes(node))
    .flatMap((copy) => keepCopyAdvice(copy, cluster, { because: justification }));
}

// Reports a member whose database has values that differ from its write-ahead log.

export const corruptValuesRule: Rule = (cluster) => {
  // Consider only members of the main cluster, so that a salvage never replaces the cluster's data with another
  // cluster's. Other findings cover the remaining nodes.
  const { main: mainGroup, members } = cluster;
  const corruptCopies = (mainGroup?.copies ?? []).filter(
    ({ node, alteredCount }) => alteredCount !== undefined && members.some((member) => member.node === node),
  );
  return corruptCopies.flatMap((copy): Findings => {
    const summary = `found ${describeAlteredValues(copy) ?? ''}`;
    const { commands, remedies = [] } = planCorrection(copy.node, cluster, justifiedBy('data-damaged', summary));
    return {
      severity: 'critical',
      rule: 'values-corrupt',
      what: summary,
      where: [copy.node],
      evidence: [
        'the database differs from the write-ahead log, which has checksums',
        ...(isCopiedToOthers(copy.node, cluster)
          ? ['another member has the same hash, so a rejoin could copy the corrupt values back']
          : []),
      ],
      commands: [{ on: copy.node, note: 'check the disk', run: 'journalctl -k -p err' }, ...commands],
      // Offer automatic remedies only for a single corrupt member. With several, the hash comparison decides which data
      // is right.
      remedies: corruptCopies.length === 1 ? remedies : [],
    };
  });
};

/**
 * Whether another member has the same corrupt values as this node. That can happen because etcd sends a new member the
 * leader's database unchanged. Only this node's log then still has the right values.
 */
function isCopiedToOthers(node: string, cluster: Cluster): boolean {
  const { data, hash: localHash } = reachableNode(cluster, node) ?? {};
  if (data?.own?.servesAlteredValues !== true || localHash === undefined) return false;
  return cluster.respondingNodes.some(({ name, hash }) => name !== node && hash?.hash === localHash.hash);
}

function planCorrection(
  node: string,
  cluster: Cluster,
  justification: Justification<DataFault>,
): Pick<Finding, 'commands' | 'remedies'> {
  const { quorum, voters } = cluster;
  const rejoin = { kind: 'rejoin', node, because: justification } as const;
  const salvageStep = repairStep({ kind: 'salvage', node, because: justification });
  if (voters > 1 && (quorum !== 'kept' || !isCopiedToOthers(node, cluster))) {
    const moves = moveLeaderFrom([node], cluster);
    return quorum === 'kept'
      ? { commands: [...moves.map(moveLeaderStep), repairStep(rejoin)], remedies: [...moves, rejoin] }
      : { commands: ['repair the quorum as shown below; salvage corrects such values, but recover keeps them'] };
  }
  if (quorum !== 'kept') {
    return { commands: [salvageStep], remedies: [{ kind: 'salvage', node, because: justification, exact: true }] };
  }
  const { etcd } = reachableNode(cluster, node)?.details ?? {};
  if (etcd?.managedBy !== undefined) {
    return {
      commands: [
        {
          note: 'restore a backup from before the damage',
          ...repairStep({ kind: 'restore', snapshot: 'SNAPSHOT', because: justification }),
        },
      ],
    };
  }
  const manifest = etcd?.host === 'static-pod' ? etcd.source : undefined;
  if (etcd === undefined || (manifest === undefined && voters === 1)) {
    return { commands: [{ on: node, note: 'stop etcd' }, salvageStep] };
  }
  // Moving the manifest away stops etcd for the salvage. The user must move it back before the restore, which needs the
  // manifest.
  const movedManifest = '/etc/kubernetes/etcd.yaml.stopped';
  return {
    commands: [
      ...(voters > 1 ? [repairStep({ kind: 'save', node, file: 'before-salvage.db' })] : []),
      ...(voters > 1 && cluster.activeVoters <= cluster.quorumSize
        ? ['bring the other members back if you can: otherwise the cluster is down while this one is stopped']
        : []),
      ...(voters > 1 ? ['keep clients away: the restore below discards whatever is written from now on'] : []),
      {
        on: node,
        note: 'stop etcd',
        ...(manifest !== undefined && { run: quotedCommand`mv ${manifest} ${movedManifest}` }),
      },
      { args: ['salvage', formatNodeFileUrl(node, `${etcd.dataDir}/member`), '--to', 'corrected.db'] },
      {
        on: node,
        note: 'start etcd again',
        ...(manifest !== undefined && { run: quotedCommand`mv ${movedManifest} ${manifest}` }),
      },
      repairStep({ kind: 'restore', snapshot: 'corrected.db', because: justification }),
    ],
  };
}

// Reports a member whose database failed a backup's checks. Such a member looks healthy until etcd reads the bad part.

export const memberDamagedRule: Rule = (cluster) =>
  cluster.nodes.flatMap(({ name, backups }): Findings => {
    if (backups?.damage === undefined) return [];
    const { foundAt, why } = backups.damage;
    const damagedNodes = cluster.nodes.filter((node) => node.backups?.damage !== undefined).map((node) => node.name);
    const hasIntactVoter = cluster.members.some(({ node, learner }) => !learner && !damagedNodes.includes(node ?? ''));
    const intactNodes = snapshotSourceNodes(cluster).filter((node) => !damagedNodes.includes(node));
    const finding = {
      severity: 'critical',
      rule: 'member-damaged',
      what: `the database on ${name} is damaged`,
    } as const;
    const justification = justifiedBy('data-damaged', `found at ${foundAt}: ${why}`);
    const evidence = [...justification.seen, 'etcd may crash or return wrong data when it reads the damaged part'];
    const checkDiskStep = { on: name, note: 'check the disk', run: 'journalctl -k -p err' };
    // Without a member list we can't tell whether a restore is needed. The quorum findings give that advice.
    if (cluster.respondingNodes.length === 0) return { ...finding, where: [name], evidence, commands: [checkDiskStep] };
    return {
      ...finding,
      where: [name],
      evidence: [
        ...evidence,
        hasIntactVoter
          ? 'backups are taken from the other members'
          : 'no undamaged member is left, so no new backup can be taken',
      ],
      commands: hasIntactVoter
        ? [
            ...safetySnapshotAdvice(intactNodes.slice(0, 1)),
            checkDiskStep,
            ...moveLeaderFrom([name], cluster).map(moveLeaderStep),
            repairStep({ kind: 'rejoin', node: name, because: justification }),
          ]
        : [
            {
              note: 'to keep what is still readable',
              args: ['snapshot', 'save', '--node', name, '--allow-damaged', 'damaged.db'],
            },
            checkDiskStep,
            repairStep({ kind: 'restore', snapshot: 'latest', because: justification }),
          ],
    };
  });
