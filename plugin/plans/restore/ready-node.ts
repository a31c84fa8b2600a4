import type { NodeSurvey } from '../../../core/operation/messages.ts';
import type { Step } from '../../../core/operation/steps.ts';
import type { Workload } from '../../../core/operation/workload.ts';
import type { FoundEtcd } from '../../../core/protocol/messages.ts';
import { withOwnAside, type Steps } from '../../operation/plan-parts.ts';

/** A node with everything that a restore needs to know of it. */
export interface ReadyNode {
  readonly name: string;
  readonly etcd: FoundEtcd;
  readonly etcdVersion: string;
  readonly survey: NodeSurvey;
  readonly places: NonNullable<NodeSurvey['places']>;
}

export function readyNode(survey: NodeSurvey): ReadyNode | undefined {
  const { node: name, etcd, etcdVersion, places } = survey;
  if (etcd === undefined || etcdVersion === undefined || places === undefined) return undefined;
  return { name, etcd, etcdVersion, survey, places };
}

/** With the operation's own place for manifests; those that a fence has put aside are taken from where they are. */
export function workloadsOf(id: string, { workloads, fencedBy }: NodeSurvey): Workload[] {
  return workloads.map((each) => (fencedBy !== undefined && each.by === 'static-pod' ? each : withOwnAside(id, each)));
}

/** Members that compare their data first, and start at once, wait for each other in vain: 7 s for each peer. So each is to serve before the next starts. */
export function startInTurn(nodes: readonly ReadyNode[]): boolean {
  return nodes.length > 1 && nodes.some(({ etcd }) => etcd.comparesFirst);
}

/** Where such a member says that it serves; undefined where it asks for a certificate. */
export function servesAt({ etcd: { comparesFirst, metricsUrl } }: ReadyNode): string | undefined {
  // At its clients' address it answers only when there is a leader.
  return comparesFirst === true && metricsUrl?.startsWith('http:') === true ? metricsUrl : undefined;
}

export function onEach(nodes: readonly ReadyNode[], stepsOf: (node: ReadyNode) => readonly Step[]): Steps {
  return nodes.flatMap((node) => stepsOf(node).map((does) => ({ node: node.name, does })));
}
