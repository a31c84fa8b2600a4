/** Keeps a plan from giving up the last of something that the cluster needs. Pure. */
import { advise, nothingTouched } from '../../core/base/errors/failure.ts';
import { hasPrivateKey, isKeyOfEtcd, type SharedKey } from '../../core/base/protocol/inspection.ts';
import type { PartialNodeState } from '../../core/cluster/operation/messages.ts';
import { isApiServer, isHeldPod } from '../../core/cluster/operation/workload.ts';
import type { Effect } from './effects.ts';
import { type GuardContext, type Objection, refuse } from './guard.ts';

/**
 * Only nodes that answer, in a cluster that has a quorum, have something to give up. What a dead or fenced machine had
 * is lost already, and a refusal would only prolong the outage.
 */
export function lastOfRefusals(effects: readonly Effect[], context: GuardContext): Objection[] {
  const nodeStates = context.nodeStates.filter(
    ({ node, fencedBy }) => fencedBy === undefined || context.nodesWithEffect('replace-data').includes(node),
  );
  const living = { ...context, nodeStates };
  // A member can only be removed with a quorum, even if the inspection couldn't confirm one.
  const hasQuorum = context.quorum === 'kept' || context.nodesWithEffect('retire-member').length > 0;
  return hasQuorum ? [...lastApiServerRefusals(living), ...lastKeyRefusals(effects, living)] : [];
}

function lastApiServerRefusals({ nodeStates, nodesWithEffect }: GuardContext): Objection[] {
  const servingNodes = nodeStates.filter(runsApiServer).map(({ node }) => node);
  const retiredNodes = nodesWithEffect('retire-api-server');
  const remainingNodes = [...servingNodes, ...nodesWithEffect('start-api-server')];
  if (remainingNodes.some((node) => !retiredNodes.includes(node))) return [];
  return servingNodes.map((node) =>
    refuse({
      reason: 'last-api-server',
      node,
      what: "this would stop the cluster's last API server for good",
      why: 'no other node that answers runs an API server, so kubectl would stop working',
      next: advise`${nothingTouched}; on ${node}, add the other members to the API server's --etcd-servers, or set up an API server on another node; then try again`,
    }),
  );
}

function runsApiServer({ workloads = [] }: PartialNodeState): boolean {
  return workloads.some((workload) => isApiServer(workload) && !isHeldPod(workload));
}

function lastKeyRefusals(effects: readonly Effect[], context: GuardContext): Objection[] {
  const isHandedOver = (node: string, { keyFile }: SharedKey) =>
    effects.some((effect) => effect.does === 'hand-over-key' && effect.node === node && effect.keyFile === keyFile);
  return findLastKeys(context.nodeStates, {
    joining: context.nodesWithEffect('replace-data'),
    members: context.nodesWithEffect('retire-member'),
    apiServers: context.nodesWithEffect('retire-api-server'),
  })
    .filter(({ node, key }) => !isHandedOver(node, key))
    .map(({ node, key }) =>
      refuse({
        reason: 'last-key',
        node,
        what: `no remaining node has a copy of ${key.keyFile}`,
        why: `without the key of ${key.certFile}, no ${key.role === 'service-account' ? 'token' : 'certificate'} can be issued or renewed`,
        next: advise`${nothingTouched}; copy ${key.keyFile} to a node that stays, next to its copy of ${key.certFile}; then try again`,
      }),
    );
}

interface NodeChanges {
  /** The nodes that stop running a member. */
  readonly members: readonly string[];
  /** The nodes that stop running an API server. */
  readonly apiServers: readonly string[];
  /** The nodes that get a member. */
  readonly joining?: readonly string[];
}

/**
 * The shared keys that only retired nodes have. A key is found through the flags of etcd or the API server, so it is
 * out of reach once that component is gone, even if the machine stays.
 * @returns each key with its `heirs`: the remaining nodes that have only its certificate.
 */
export function findLastKeys(
  nodeStates: readonly PartialNodeState[],
  { members, apiServers, joining = [] }: NodeChanges,
) {
  const isRetired = (node: string, key: SharedKey) => (isKeyOfEtcd(key) ? members : apiServers).includes(node);
  // A machine whose member was removed earlier still has etcd's files, but may be switched off at any time.
  const formerMembers = nodeStates.flatMap(({ node, places }) =>
    places?.hasMember === false && !joining.includes(node) ? node : [],
  );
  const isInUse = (node: string, key: SharedKey) =>
    !isRetired(node, key) && !(isKeyOfEtcd(key) && formerMembers.includes(node));
  const copies = nodeStates.flatMap(({ node, sharedKeys = [] }) => sharedKeys.map((key) => ({ node, key })));
  return copies
    .filter(({ node, key }) => isRetired(node, key) && hasPrivateKey(key))
    .flatMap((copy) => {
      const remainingCopies = copies.filter(
        ({ node, key }) => isInUse(node, key) && key.publicKeys[0] === copy.key.publicKeys[0],
      );
      if (remainingCopies.some(({ key }) => hasPrivateKey(key))) return [];
      return { ...copy, heirs: remainingCopies.filter(({ key }) => key.missing.join() === key.keyFile) };
    });
}
