/** Refusals shared by several kinds of operations. */
import { inLines, distinctMessages } from '../../core/base/errors/advice.ts';
import { advise, exitCode, refusalFailure, type Failure, nothingTouched } from '../../core/base/errors/failure.ts';
import { type NodeState, type PartialNodeState } from '../../core/cluster/operation/messages.ts';
import { failureFromRecord } from '../../core/base/protocol/failure-record.ts';
import { authRequiredDetails } from '../../core/base/protocol/auth-required.ts';

/** Reports all reasons together, so that the user can fix them in one go. */
export function combineRefusals(what: string, refusals: readonly Failure[]): Failure {
  const [firstRefusal, ...otherRefusals] = refusals;
  if (firstRefusal === undefined) throw new Error('nothing to refuse');
  if (otherRefusals.length === 0) return firstRefusal;
  const hasNothingTouchedNote = refusals.some(({ steps }) => steps.some(({ role }) => role === 'untouched'));
  return refusalFailure({
    reason: firstRefusal.reason,
    what: `${what}, for ${refusals.length} reasons`,
    why: refusals.map(({ message }) => message).join('\n'),
    next: inLines([
      hasNothingTouchedNote ? undefined : nothingTouched,
      ...distinctMessages(refusals.map(({ advice }) => advice)),
    ]),
    overrule: refusals.find(({ overrule }) => overrule !== undefined)?.overrule,
  });
}

/** Turns the obstacles that a node's agent found into refusals. */
export function obstaclesToRefusals(
  node: string,
  records: readonly (NodeState['obstacles'][number] | undefined)[],
): Failure[] {
  return records.flatMap((record) =>
    record === undefined ? [] : [failureFromRecord({ ...record, exit: exitCode.refused }, node)],
  );
}

export function unknownVersionRefusal(node: string): Failure {
  return refusalFailure({
    reason: 'etcd-version-unknown',
    node,
    what: 'cannot tell which etcd version runs here',
    why: 'etcd does not answer, and its image, program and log do not show the version',
    next: `put the etcd binary of the release that this cluster runs in /usr/local/bin on ${node}, and try again`,
  });
}

/** Refuses if another operation is open on the node, since only one may run at a time. */
export function openOperationRefusals({
  node,
  openOperation: id,
  title,
}: Pick<NodeState, 'node' | 'openOperation'> & { readonly title?: string | undefined }): Failure[] {
  if (id === undefined) return [];
  return [
    refusalFailure({
      reason: 'operation-open',
      node,
      what: `operation ${id} is not finished`,
      why: title,
      next: [{ args: ['operation', 'show', id] }, 'then resume, roll back or abandon the operation'],
    }),
  ];
}

/** Refuses if the node's agent isn't enrolled, because it then can't tell left-out nodes that they are fenced. */
export function cannotFenceRefusals({ node, enrolled }: NodeState): Failure[] {
  if (enrolled !== false) return [];
  return [
    refusalFailure({
      reason: 'not-enrolled',
      node,
      what: 'its agent cannot tell the other agents which nodes are left out',
      why: 'the agent is not fully installed: it has no CA, and knows no other agent',
      next: advise`$ kubectl etcd install`,
    }),
  ];
}

/**
 * Refuses if etcd withholds its status because authentication is enabled: the cluster could still have a quorum, and no
 * step could query etcd.
 */
export function etcdAuthRefusal(nodes: readonly Pick<NodeState, 'node' | 'silent'>[]): Failure | undefined {
  for (const { node, silent } of nodes) {
    if (silent?.reason === 'etcd-wants-user') return refusalFailure(authRequiredDetails(silent.why ?? '', node));
  }
  return undefined;
}

/**
 * Refuses if `--force-new-cluster` is still set. A member restarted with that flag drops its peers and forms a second
 * cluster.
 */
export function forceNewClusterRefusals({ node, etcd, members }: PartialNodeState): Failure[] {
  if (etcd?.initial?.forcesNewCluster !== true || members?.length === 1) return [];
  const what = 'etcd still has --force-new-cluster, so it would leave the other members when it restarts';
  return [
    refusalFailure({
      reason: 'setting-not-editable',
      node,
      what,
      next: `on ${node}, remove that flag from ${etcd.source}`,
    }),
  ];
}
