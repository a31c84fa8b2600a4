/** What a plan does to etcd and its data, whichever command made it. Pure. */
import { type Plan, allSteps } from '../../core/cluster/operation/plan.ts';
import type { Step, StepKind } from '../../core/cluster/operation/steps.ts';
import { isApiServer, isEtcd } from '../../core/cluster/operation/workload.ts';
import type { Cluster } from '../cluster/cluster.ts';

export type EffectKind =
  | 'stop'
  | 'start-on-own-data'
  | 'defragment'
  | 'declare-dead'
  /** The node signs certificates, for itself or for another node. */
  | 'issue-certificates'
  /** The node gets new data, and its etcd starts on it. */
  | 'replace-data'
  /** The node's data is given up, while the cluster keeps running. */
  | 'discard-data'
  /** Membership changes are made through this node, so its cluster is the one that keeps running. */
  | 'change-members'
  /** The node's member leaves the cluster before a new member joins. */
  | 'leave'
  /** A new member copies the data of the running cluster that this node is in. */
  | 'copy-from'
  /** A new cluster starts from this node's data as it is. */
  | 'recover-from'
  /** A new cluster starts from this node's data, corrected from its log and from the other members. */
  | 'salvage-from'
  /** The node's member is removed, and the node gets no new one. */
  | 'retire-member'
  /** The node's API server is stopped, and no later step starts it. */
  | 'retire-api-server'
  | 'start-api-server'
  /** Another node gets a copy of this node's `keyFile`. */
  | 'hand-over-key'
  /** The plan corrects this kind of fault on the node, so the guards don't object to the fault. */
  | `correct-${'settings' | 'force-flag' | 'addresses' | 'certificates'}`;

export interface Effect {
  readonly does: EffectKind;
  readonly node: string;
  readonly keyFile?: string;
}

export function effectsOf(plan: Plan, { nodeStates }: Cluster): Effect[] {
  const steps = allSteps(plan);
  const nodesWithStep = (...kinds: StepKind[]) =>
    steps.flatMap(({ node, does }) => (kinds.includes(does.kind) ? node : []));
  const replacedNodes = nodesWithStep('exchange', 'catch-up');
  const isNewCluster = nodesWithStep('exchange').length > 0;
  const deadNodes = (plan.leftOut ?? []).filter(({ declaredDead }) => declaredDead);
  const effects = deadNodes.map(({ node }): Effect => ({ does: 'declare-dead', node }));
  if (plan.salvagedFrom !== undefined) effects.push({ does: 'salvage-from', node: plan.salvagedFrom });
  for (const { node, does: step } of steps) {
    effects.push(...effectsOfStep(step).map((effectKind) => ({ does: effectKind, node })));
    for (const issuer of issuersOf(step, node)) effects.push({ does: 'issue-certificates', node: issuer });
    if (step.kind === 'kubeadm-join') {
      effects.push(...expectedEffects({ 'change-members': [step.from], 'copy-from': [step.from] }));
    }
    if (step.kind === 'fetch-authority') {
      for (const { source } of step.authorities) {
        effects.push({ does: 'hand-over-key', node: step.from, keyFile: source.keyFile });
      }
    }
    if (step.kind !== 'member-remove') continue;
    // Find the removed member's node by name and ID. If a copy has taken over the member, the plan has no step on the
    // original node.
    const { id, name } = step.member;
    const hasJoined = effects.some(({ does }) => does === 'copy-from');
    for (const { node: memberNode, etcd, raft } of nodeStates) {
      if (etcd?.name !== name || (raft?.memberId ?? id) !== id) continue;
      effects.push(
        { does: 'discard-data', node: memberNode },
        ...(hasJoined ? [] : [{ does: 'leave', node: memberNode } as const]),
        ...(replacedNodes.includes(memberNode) ? [] : [{ does: 'retire-member', node: memberNode } as const]),
      );
    }
  }
  // Once a plan has put new data in place, its later steps no longer act on the data that was inspected.
  const concernsNewData = ({ does, node }: Effect) =>
    does === 'start-on-own-data' || does === 'defragment'
      ? replacedNodes.includes(node)
      : isNewCluster && (does === 'discard-data' || does === 'copy-from');
  return [...effects.filter((effect) => !concernsNewData(effect)), ...apiServerEffects(plan)];
}

/** The last step that stops or starts a node's API server decides whether it runs afterwards. */
function apiServerEffects(plan: Plan): Effect[] {
  const lastEffects = new Map<string, EffectKind>();
  for (const { node, does: step } of allSteps(plan)) {
    if (step.kind === 'start-component' || step.kind === 'put-back-files') lastEffects.delete(node);
    const hasApiServer = 'workloads' in step && step.kind !== 'rehearse' && step.workloads.some(isApiServer);
    if (!hasApiServer && step.kind !== 'kubeadm-join') continue;
    lastEffects.set(node, step.kind === 'stop' ? 'retire-api-server' : 'start-api-server');
  }
  return [...lastEffects].map(([node, does]) => ({ does, node }));
}

/**
 * The nodes whose API server the plan stops and doesn't start again. An exec into a pod on such a node may then fail,
 * because the kubelet can't authorize the request.
 */
export function nodesLosingApiServer(plan: Plan): string[] {
  return apiServerEffects(plan).flatMap(({ does, node }) => (does === 'retire-api-server' ? node : []));
}

function issuersOf(step: Step, node: string): string[] {
  if (step.kind === 'issue-certificates') return [...new Set(step.pairs.map(({ issuedOn = node }) => issuedOn))];
  const signsCertificates =
    step.kind === 'issue-kubeconfigs' && step.kubeconfigs.some(({ signedBy }) => signedBy !== undefined);
  return signsCertificates ? [node] : [];
}

/**
 * Lists the effects of a join or a new cluster before its plan exists. A test checks that they match the effects of the
 * real plan.
 */
export function expectedEffects(nodesByEffect: Partial<Record<EffectKind, readonly string[]>>): Effect[] {
  return Object.entries(nodesByEffect).flatMap(([effectKind, nodeNames]) =>
    nodeNames.map((node) => ({ does: effectKind as EffectKind, node })),
  );
}

/** The switch lists every kind of step, so that a new kind can't bypass the guards unnoticed. */
function effectsOfStep(step: Step): EffectKind[] {
  switch (step.kind) {
    case 'stop':
      return step.workloads.some(isEtcd) ? ['stop'] : [];
    case 'start':
    case 'list-members':
      if (!step.workloads.some(isEtcd)) return [];
      return step.etcdFlags?.['force-new-cluster'] === null
        ? ['correct-force-flag', 'start-on-own-data']
        : ['start-on-own-data'];
    case 'start-component':
      return step.startsEtcdOn === undefined ? [] : ['start-on-own-data'];
    case 'put-back-files':
      if (step.component !== 'etcd') return [];
      // The kubelet starts etcd as soon as its manifest is back.
      return step.startsEtcdOn === undefined ? ['correct-settings'] : ['correct-settings', 'start-on-own-data'];
    case 'draft-configuration':
      return ['correct-settings'];
    case 'exchange-configuration':
      // It has no guards of its own: the plan replaces the data too, and so has those of `replace-data`.
      return ['correct-settings', 'correct-addresses', 'correct-certificates'];
    case 'replace-addresses':
      return ['correct-addresses'];
    case 'exchange-certificates':
    case 'exchange-files':
      return ['correct-certificates'];
    case 'exchange':
    case 'catch-up':
      return ['replace-data'];
    case 'set-aside':
      return ['discard-data'];
    case 'force-new-cluster':
      return ['recover-from'];
    case 'member-add':
      return ['change-members', 'copy-from'];
    case 'member-remove':
      return ['change-members'];
    case 'defragment':
      return ['defragment'];
    case 'await-settings':
    case 'build':
    case 'canary':
    case 'check':
    case 'compact':
    case 'disarm':
    case 'fence':
    case 'fetch-authority':
    case 'issue-certificates':
    case 'issue-kubeconfigs':
    case 'kubeadm-join':
    case 'lift-fence':
    case 'member-promote':
    case 'member-update':
    case 'move-records':
    case 'own-data':
    case 'publish-authority':
    case 'publish-control-plane':
    case 'receive':
    case 'record-cluster':
    case 'record-settings':
    case 'rehearse':
    case 'restart-kubelet':
    case 'safeguard':
    case 'save-old-data':
    case 'settle':
    case 'stage-authorities':
    case 'update-records':
    case 'write':
      return [];
  }
}
