import type { SnapshotFacts } from '../../../core/backup/examine.ts';
import type { DataLossDocument } from '../../../core/compare/compare-snapshot.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { dataLossLines } from '../../compare/lost-lines.ts';
import { renderPhaseTable } from '../../operation/phase-table.ts';
import { formatCount } from '../../report/counted.ts';
import { joinWithNewlines } from '../../report/text.ts';
import { formatAge, formatSize } from '../../report/units.ts';
import { describeLeftOut } from './left-out.ts';
import type { RestorableNode } from './ready-node.ts';
import type { SnapshotClusterMatch } from './whose-snapshot.ts';

const nothingLost = 'Nothing is lost: the salvage is exact, and has every write that the cluster acknowledged.';

/** The plan as shown before confirmation. */
export function renderRestorePlan(shown: {
  readonly plan: Plan;
  readonly snapshot: SnapshotFacts;
  readonly nodes: readonly RestorableNode[];
  readonly warnings: readonly string[];
  readonly lost: DataLossDocument;
  readonly builtInRoles: readonly string[];
  readonly losesNothing: boolean;
  readonly verdict: SnapshotClusterMatch;
}): string {
  const { plan, snapshot, nodes, warnings, lost, losesNothing, verdict } = shown;
  const { manifest, revision, liveKeys, sizeBytes, file } = snapshot;
  const time = manifest?.time ?? snapshot.takenAt;
  const age = time === undefined ? '' : `, ${formatAge(Date.parse(plan.createdAt) - Date.parse(time))} ago`;
  const target = plan.phases.flatMap(({ steps }) => steps).find(({ does }) => does.kind === 'check');
  const atLeast = target?.does.kind === 'check' ? target.does.revisionAtLeast : revision;
  const used = nodes.reduce((sum, { places }) => sum + places.usedBytes, 0);
  return joinWithNewlines([
    `Restore ${file} (revision ${revision}${age}, ${formatCount(liveKeys, 'key')}, ${formatSize(sizeBytes)}) to ${nodes
      .map(({ name }) => name)
      .sort()
      .join(', ')} of ${plan.cluster.name}`,
    ...(verdict.whose === 'ours' ? [`  the snapshot is from this cluster: ${verdict.because}`] : []),
    '  the API server and etcd will be down; nothing stops until every node is ready',
    ...(manifest?.salvaged?.isExact === false
      ? ['  it was salvaged from damaged files: some objects are uncertain or lost']
      : []),
    ...leftOutLines(plan),
    '',
    ...renderPhaseTable(plan).map((line) => `  ${line}`),
    '',
    `  The restored revision is at least ${atLeast}. The old data (${formatSize(used)}) stays on the nodes until you delete it.`,
    '',
    ...(losesNothing ? [nothingLost] : dataLossLines(lost, shown.builtInRoles)).map((line) => `  ${line}`),
    ...snapshot.alarms.map(({ alarm }) => `  The snapshot has alarm ${alarm}: ${alarmRemedy(alarm)}.`),
    ...warnings.map((warning) => `  warning: ${warning}`),
    '',
  ]);
}

function leftOutLines({ leftOut = [], nodes }: Plan): string[] {
  if (leftOut.length === 0) return [];
  return [`  ${describeLeftOut(leftOut)}; the new cluster has ${formatCount(nodes.length, 'member')}`];
}

function alarmRemedy(alarm: string): string {
  return alarm === 'NOSPACE' ? 'defragmenting the members clears it' : 'it will be raised again';
}
