import { posix } from 'node:path';
import type { Plan } from '../../../core/operation/plan.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { formatSize } from '../../report/units.ts';
import type { RejoinCheckResult } from './check-rejoin.ts';
import type { RejoinPlanInput } from './plan-rejoin.ts';

/** The plan as shown before confirmation. */
export function formatMemberPlan(
  plan: Plan,
  { says, checked }: { readonly says: string; readonly checked: RejoinCheckResult },
): string {
  const { facts, membership, warnings } = checked;
  const { node, through, stale } = facts;
  const others = membership.members.filter(({ learner, id }) => !learner && !stale.some((gone) => gone.id === id));
  const well = others.filter(({ isWell }) => isWell).length;
  const listed = stale.map(({ name, id }) => `${name || 'never started'} (${id})`).join(', ');
  return [
    says,
    listed === '' ? '  no member is listed for it' : `  a new member replaces ${listed}`,
    `  ${well} of the ${others.length} others are healthy, and keep running`,
    ...(node.fencedBy === undefined
      ? []
      : [
          `  it is fenced by operation ${node.fencedBy}, so its etcd stays stopped until its old data has been moved away`,
        ]),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    ...setupLines(facts),
    `  It copies ${formatSize(through.dbSizeBytes)} from the others. ` +
      (node.places.hasMember
        ? `Its old data (${formatSize(node.places.usedBytes)}) stays there until you delete it.`
        : `No data in ${node.places.dataDir}.`),
    ...(stale.length === 0
      ? []
      : ['  Once its old member has left the cluster, this can only be resumed, not rolled back.']),
    ...warnings.map((warning) => `  warning: ${warning}`),
    '',
  ]
    .map((line) => `${line}\n`)
    .join('');
}

/** Lists the files that the node will receive, calling out any private key. */
function setupLines({ node, through, setup }: Pick<RejoinPlanInput, 'node' | 'through' | 'setup'>): string[] {
  const { draft, fetch, pairs = [] } = setup ?? {};
  return [
    ...(draft === undefined
      ? []
      : [`  ${node.etcd.source} is based on the one on ${through.node}: this node has no etcd configuration yet.`]),
    ...(pairs.length === 0
      ? []
      : [
          `  Certificates in ${[...new Set(pairs.map(({ certFile }) => posix.dirname(certFile)))].join(', ')} are missing or do not match: new ones are issued.`,
        ]),
    ...(fetch === undefined
      ? []
      : [
          `  The PRIVATE KEY of etcd's CA is copied from ${fetch.from} to ${node.name}, from agent to agent: ${fetch.authorities.map(({ keyFile }) => keyFile).join(', ')}, readable only by root.`,
          '  Anyone who has it can issue certificates that etcd trusts. kubeadm has it on every control-plane node.',
        ]),
  ];
}
