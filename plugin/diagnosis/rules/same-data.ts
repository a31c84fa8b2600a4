/** Whether the members hold the same keys. */
import type { Advice } from '../../../core/advice.ts';
import { listMemberDataCopies } from '../../../core/cluster-view/hazards.ts';
import { findRevisionMismatch } from '../../../core/cluster-view/same-data.ts';
import { Failure } from '../../../core/failure.ts';
import { quotedCommand } from '../../../core/shell.ts';
import { deriveClusterFacts, memberDisplayName, snapshotSourceNodes } from '../../cluster/facts.ts';
import type { Inspection } from '../../cluster/inspection.ts';
import type { Finding, Findings, Rule } from '../finding.ts';
import { safetySnapshotAdvice } from '../first-steps.ts';
import { keepCopyAdvice } from '../keep-copy.ts';
import { toFlags, repairStep } from '../../repairs/repair.ts';

/** Hashes are comparable only at the same revision and compaction point. */
export const dataHashMismatchRule = (inspection: Inspection): readonly Finding[] => {
  const facts = deriveClusterFacts(inspection);
  const hashes = facts.answering.flatMap(({ name, hash }) => (hash === undefined ? [] : [{ name, ...hash }]));
  const groups = Map.groupBy(hashes, ({ revision, compactRevision }) => `${revision} ${compactRevision}`);
  return [...groups.values()].flatMap((group) =>
    differ(inspection, {
      rule: 'hashes-differ',
      revision: group[0]?.revision,
      held: group.map(({ name, hash }) => ({ name, value: hash })),
      evidence: group.map(
        ({ name, hash, revision, compactRevision }) =>
          `${name}: hash ${hash} at revision ${revision}, ${compactRevision < 0 ? 'never compacted' : `compacted to ${compactRevision}`}`,
      ),
    }),
  );
};

/** Members at the same raft index but different revisions, as after restoring each from a different snapshot. */
export const revisionsDifferRule: Rule = (inspection) => {
  if (dataHashMismatchRule(inspection).length > 0) return [];
  const facts = deriveClusterFacts(inspection);
  const seen = facts.answering.flatMap(({ details: { member }, seen: all }) => [
    ...(member === undefined ? [] : [{ id: member.memberId, status: member.status }]),
    ...(all === undefined || all instanceof Failure ? [] : all.members).flatMap(({ id, status }) =>
      status === undefined ? [] : [{ id, status }],
    ),
  ]);
  const found = findRevisionMismatch(seen);
  if (found === undefined) return [];
  const held = found.members.flatMap(({ id, revision }) => {
    const member = facts.members.find((each) => each.id === id);
    return member === undefined ? [] : [{ name: memberDisplayName(member), value: revision }];
  });
  return differ(inspection, {
    rule: 'revisions-differ',
    held,
    evidence: held.map(({ name, value }) => `${name}: revision ${value} after applying entry ${found.appliedIndex}`),
  });
};

/** Whether a joining node would copy the leader's suspect data, which could then outvote the correct data. */
export function wouldCopyDoubtfulData(node: string, inspection: Inspection): boolean {
  const leader = deriveClusterFacts(inspection).members.find(({ id, status }) => status?.leader === id)?.node ?? '';
  return [dataHashMismatchRule(inspection), revisionsDifferRule(inspection)]
    .flat()
    .some(({ where }) => where.includes(leader) && !where.includes(node));
}

interface Held {
  readonly rule: string;
  /** A revision that all these members have, and at which they differ. */
  readonly revision?: number | undefined;
  readonly held: readonly { readonly name: string; readonly value: number }[];
  readonly evidence: readonly string[];
}

function differ(inspection: Inspection, { rule, held, evidence, revision }: Held): Findings {
  const facts = deriveClusterFacts(inspection);
  const alike = [...Map.groupBy(held, ({ value }) => value).values()].sort((one, other) => other.length - one.length);
  if (alike.length < 2) return [];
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
      ...safetySnapshotAdvice(snapshotSourceNodes(facts)),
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
function compareValues(one: string, other: string, revision: number | undefined, { etcd }: Inspection): Advice {
  const at = toFlags({ revision: revision?.toString(), etcd }, 'revision', 'etcd');
  const read = (node: string) => quotedCommand`kubectl etcd get / --prefix ${['--node', node, ...at]}`;
  return {
    note: 'see what differs, in bash (this may print Secrets)',
    run: `diff -u <(${read(one)}) <(${read(other)})`,
  };
}

/** A rejoin would copy the leader's data, which may be the wrong one. A restore puts the chosen data everywhere. */
function chooseData(nodes: readonly string[], inspection: Inspection): Advice[] {
  return listMemberDataCopies(deriveClusterFacts(inspection).view)
    .filter(({ node }) => nodes.includes(node))
    .flatMap((copy) => keepCopyAdvice(copy, inspection));
}
