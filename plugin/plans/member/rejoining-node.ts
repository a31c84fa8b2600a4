/** What has to be known of a node whose member is to be replaced by a new one. Pure. */
import { defined } from '../../../core/defined.ts';
import { exitCode, type Failure } from '../../../core/failure.ts';
import type { NodeSurvey } from '../../../core/operation/messages.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import { failureFrom } from '../../../core/protocol/failure-record.ts';
import type { FoundEtcd } from '../../../core/protocol/messages.ts';
import { isEtcd, withOwnAside } from '../../operation/plan-parts.ts';

export interface RejoiningNode {
  readonly name: string;
  readonly etcd: FoundEtcd;
  readonly places: NonNullable<NodeSurvey['places']>;
  /** etcd's first; of a fenced node those that the fence has stopped. */
  readonly workloads: readonly Workload[];
  readonly apiServer?: NodeSurvey['apiServer'];
  /** The operation that has left it out, where one has: the fence is lifted when the old data is out of the way. */
  readonly fencedBy?: string | undefined;
  /** Those that an operation which is over has put aside: they are not running, and are started from where they are. */
  readonly parked?: readonly Workload[];
}

/** @throws {Failure} exit code 5, where this node has not what a member needs. */
export function rejoiningNode(survey: NodeSurvey, parked: readonly Workload[] = []): RejoiningNode {
  const { node: name, etcd, places, workloads, apiServer, fencedBy } = survey;
  if (etcd === undefined || places === undefined) throw notSetUp(survey);
  return { name, etcd, places, workloads, fencedBy, parked, ...defined({ apiServer }) };
}

/** With the operation's own place for manifests; those that a fence or an earlier operation has put aside are taken from where they are. */
export function workloadsOf({ id, node }: { readonly id: string; readonly node: RejoiningNode }): Workload[] {
  return node.workloads.map(
    (each) => findSetAside(each, node) ?? (node.fencedBy === undefined ? withOwnAside(id, each) : each),
  );
}

/** Where an earlier operation has put it. */
export function findSetAside(workload: Workload, { parked = [] }: Pick<RejoiningNode, 'parked'>): Workload | undefined {
  if (workload.by !== 'static-pod') return undefined;
  return parked.find((each) => each.by === 'static-pod' && each.file === workload.file);
}

/** The file that says how its etcd is run, where that is now. */
export function configurationFile(node: Pick<RejoiningNode, 'etcd' | 'workloads' | 'parked' | 'fencedBy'>): string {
  const etcd = node.workloads.find(isEtcd);
  const aside = etcd && (findSetAside(etcd, node) ?? (node.fencedBy === undefined ? undefined : etcd));
  return aside?.by === 'static-pod' ? aside.aside : node.etcd.source;
}

export function notSetUp({ node, noEtcd }: NodeSurvey): Failure {
  const record = { reason: 'etcd-not-found', what: 'no configuration says how to run etcd here', ...noEtcd };
  return failureFrom({ ...record, exit: exitCode.refused }, node);
}
