/** Whether the members hold the same keys. */
import type { Advice } from '../../../core/advice.ts';
import { listMemberDataCopies } from '../../../core/cluster-view/hazards.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { snapshotSourceNodes, type Cluster } from '../../cluster/cluster.ts';
import { findHashDifferences, findRevisionDifferences, type DataDifference } from '../../cluster/data-differences.ts';
import { toFlags, repairStep } from '../../repairs/repair.ts';
import type { Finding, Findings, Rule } from '../finding.ts';
import { safetySnapshotAdvice } from '../first-steps.ts';
import { keepCopyAdvice } from '../keep-copy.ts';

export const dataHashMismatchRule = (inspection: Cluster): readonly Finding[] =>
  findHashDifferences(inspection).flatMap((found) => differ('hashes-differ', found, inspection));

export const revisionsDifferRule: Rule = (inspection) =>
  findHashDifferences(inspection).length > 0
    ? []
    : findRevisionDifferences(inspection).flatMap((found) => differ('revisions-differ', found, inspection));

/** Whether a joining node would copy the leader's suspect data, which could then outvote the correct data. */
export function wouldCopyDoubtfulData(node: string, inspection: Cluster): boolean {
  const leader = inspection.members.find(({ id, status }) => status?.leader === id)?.node ?? '';
  return [dataHashMismatchRule(inspection), revisionsDifferRule(inspection)]
    .flat()
    .some(({ where }) => where.includes(leader) && !where.includes(node));
}

function differ(rule: string, { held, evidence, revision }: DataDifference, inspection: Cluster): Findings {
  const alike = [...Map.groupBy(held, ({ value }) => value).values()].sort((one, other) => other.length - one.length);
  const [most = [], ...others] = alike;
  const odd = others.flat().map(({ name }) => name);
  // Trust the largest group only if it outnumbers all other members combined.
  const sure = most.length > odd.length;
  return {
    severity: 'critical',
    rule,
    what: sure
      ? `${odd.join(', ')} ${odd.length === 1 ? 'does' : 'do'} not have the same data as the others`
      : "the members' data differs, and it is unknown which member is right",
    where: sure ? odd : held.map(({ name }) => name),
    evidence: sure
      ? evidence
      : [
          ...evidence,
          'why you must choose: no majority agrees, and a repair would copy one version to all members, even a corrupt one',
        ],
    commands: [
      ...safetySnapshotAdvice(snapshotSourceNodes(inspection)),
      ...(sure
        ? odd.map((node) => repairStep({ kind: 'rejoin', node }))
        : [
            ...others.map(([other]) => compareValues(most[0]?.name ?? '', other?.name ?? '', revision, inspection)),
            ...chooseData(
              alike.flatMap(([first]) => first?.name ?? []),
              inspection,
            ),
          ]),
    ],
  };
}

/** `snapshot diff` would miss a corrupt value, because it compares only keys and revisions. */
function compareValues(one: string, other: string, revision: number | undefined, { etcd }: Cluster): Advice {
  const at = toFlags({ revision: revision?.toString(), etcd }, 'revision', 'etcd');
  const read = (node: string) => quotedCommand`kubectl etcd get / --prefix ${['--node', node, ...at]}`;
  return {
    note: 'see what differs, in bash (this may print Secrets)',
    run: `diff -u <(${read(one)}) <(${read(other)})`,
  };
}

/** A rejoin would copy the leader's data, which may be the wrong one. A restore puts the chosen data everywhere. */
function chooseData(nodes: readonly string[], inspection: Cluster): Advice[] {
  return listMemberDataCopies(inspection.view)
    .filter(({ node }) => nodes.includes(node))
    .flatMap((copy) => keepCopyAdvice(copy, inspection));
}
