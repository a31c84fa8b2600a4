/** Completes the answer for a failure whose cause isn't proven: what was ruled out, and how to save the data. Pure. */
import type { AdviceStep } from '../../core/base/errors/advice.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { isComponentHealthy } from '../../core/base/protocol/control-plane.ts';
import { formatNodeFileUrl } from '../../core/base/protocol/found-backups.ts';
import { type Cluster, type ReachableNode, reachableNodes, snapshotSourceNodes } from '../cluster/cluster.ts';
import { formatFileTimestamp } from '../report/units.ts';
import { groupByCause } from './causes.ts';
import { type Finding, standingOf } from './finding.ts';
import { dependsOn, type Part, partOfFinding } from './parts.ts';

/** Whether the finding says that a part of the control plane fails, and nothing shows why. */
export function isUnprovenFailure(finding: Finding): boolean {
  const part = partOfFinding(finding);
  return (
    standingOf(finding) === 'symptom' &&
    finding.severity !== 'info' &&
    finding.causedBy === undefined &&
    finding.rule !== 'component-starting' &&
    (finding.part !== undefined || dependsOn(part, 'data'))
  );
}

const works = (node: ReachableNode, role: string) =>
  node.controlPlane?.components.some((component) => component.role === role && isComponentHealthy(component)) === true;

/** For each part, what we have to have seen on a node before we may say that the fault lies elsewhere. */
const clearances: readonly (readonly [Part, string, (node: ReachableNode, cluster: Cluster) => boolean])[] = [
  ['disk', "space on etcd's disk", ({ details }) => details.disk !== undefined],
  ['runtime', 'the runtime', (node) => works(node, 'runtime')],
  ['kubelet', 'the kubelet', (node) => works(node, 'kubelet')],
  ['network', "etcd's addresses", ({ details }) => details.addresses?.unusableListeners.length === 0],
  ['certificates', 'certificates', ({ details }) => details.certificates.length > 0],
  ['quorum', 'etcd', ({ details }, { quorum }) => quorum === 'kept' && details.member?.status.readMs !== undefined],
];

/** Changes nothing if a proven cause leads the report. @param findings sorted by `sortFindings`. */
export function withUnprovenAnswer(findings: readonly Finding[], cluster: Cluster): Finding[] {
  // An etcd that is starting may be between two crashes, so its outage gets the step that saves the data too.
  const isOutage = ({ rule, part }: Finding) =>
    rule === 'component-starting' && part === 'member' && cluster.quorum === 'lost';
  const first = groupByCause(findings).find(
    ({ cause }) => cause.rule !== 'component-starting' || isOutage(cause),
  )?.cause;
  if (first === undefined || !(isUnprovenFailure(first) || isOutage(first))) return [...findings];
  const concerns = ({ where }: Finding, node: string) => where.length === 0 || where.includes(node);
  const nodes = reachableNodes(cluster).filter(({ name }) => concerns(first, name));
  const isClear = (part: Part, node: string) =>
    !findings.some((other) => other.severity !== 'info' && partOfFinding(other) === part && concerns(other, node));
  const clearedParts = clearances
    .filter(([part]) => nodes.length > 0 && dependsOn(partOfFinding(first), part))
    .filter(([part, , wasSeen]) => nodes.every((node) => wasSeen(node, cluster) && isClear(part, node.name)))
    .map(([, name]) => name);
  const ruledOut = [...(clearedParts.length === 0 ? [] : [clearedParts.join(', ')]), ...(first.ruledOut ?? [])];
  const answer = { ...first, ruledOut, ...omitUndefined({ saveData: saveDataStep(cluster) }) };
  return findings.map((finding) => (finding === first ? answer : finding));
}

/** Takes the data from a member that answers, or else from the newest files. Neither changes anything on the node. */
function saveDataStep(cluster: Cluster): AdviceStep | undefined {
  const [source] = snapshotSourceNodes(cluster);
  if (source !== undefined) return { args: ['snapshot', 'save', '--node', source] };
  const [newest] = reachableNodes(cluster)
    .flatMap(({ name, data }) => (data?.own === undefined ? [] : { ...data.own, node: name }))
    .sort((a, b) => b.newestRevision - a.newestRevision);
  if (newest === undefined) return undefined;
  const file = `${newest.node}-${formatFileTimestamp(new Date(cluster.nowMs))}.db`;
  return { args: ['salvage', formatNodeFileUrl(newest.node, newest.folder), '--to', file] };
}
