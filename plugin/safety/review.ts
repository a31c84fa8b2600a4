/** The one review that every plan passes before it runs. Pure. */
import { advise, refusalFailure, nothingTouched, offeredFlags } from '../../core/base/errors/failure.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import { type Cluster, partialStates } from '../cluster/cluster.ts';
import { nodesAwaitingFence } from '../cluster/missed-fences.ts';
import { clockNotAhead } from './clock-guard.ts';
import { clusterReachable, leaderUndamaged, peersNotForced, writesApplied } from './copy-guards.ts';
import { type Effect, type EffectKind, effectsOf } from './effects.ts';
import { type Guard, type Objection, type Doubt, type DoubtFlags, refuse, type GuardContext } from './guard.ts';
import { lastOfRefusals } from './last-of.ts';
import {
  dataWasRead,
  sourceUndamaged,
  writesKeptByCluster,
  writesKeptBySource,
  valuesKeptByCluster,
  valuesKeptBySnapshot,
  valuesKeptBySource,
} from './loss-guards.ts';
import { diskMounted, forceFlagRemovable, listensAtPeerUrl, settingsAccepted } from './new-data-guards.ts';
import { dataAttached, dataFitsCluster, notForced, survivesRestart, survivesRewrite } from './own-data-guards.ts';
import { combineRefusals } from './refusals.ts';
import { fitsClusterVersion, fitsOwnData } from './version-guards.ts';

const guardsByEffect: Readonly<Record<EffectKind, readonly Guard[]>> = {
  stop: [dataAttached],
  'start-on-own-data': [dataAttached, dataFitsCluster, notForced, survivesRestart],
  defragment: [dataAttached, survivesRewrite],
  'issue-certificates': [clockNotAhead],
  'replace-data': [
    dataAttached,
    diskMounted,
    settingsAccepted,
    forceFlagRemovable,
    listensAtPeerUrl,
    fitsClusterVersion,
    dataWasRead,
    valuesKeptBySnapshot,
  ],
  'discard-data': [writesKeptByCluster, valuesKeptByCluster, dataWasRead],
  'copy-from': [clusterReachable, writesApplied, leaderUndamaged, peersNotForced],
  'recover-from': [sourceUndamaged, fitsOwnData, writesKeptBySource, valuesKeptBySource],
  'salvage-from': [writesKeptBySource],
  // These effects have no guards. They only give context to the guards above, and to `lastOfRefusals`.
  leave: [],
  'retire-member': [],
  'retire-api-server': [],
  'start-api-server': [],
  'hand-over-key': [],
  'declare-dead': [],
  'change-members': [],
  'correct-settings': [],
  'correct-force-flag': [],
  'correct-addresses': [],
  'correct-certificates': [],
};

export function objectionsTo(effects: readonly Effect[], cluster: Cluster): Objection[] {
  const nodesWithEffect = (kind: EffectKind) => [
    ...new Set(effects.flatMap(({ does, node }) => (does === kind ? node : []))),
  ];
  const context = { ...cluster, nodeStates: partialStates(cluster), nodesWithEffect };
  const objections = effects.flatMap(({ does, node }) => {
    const state = context.nodeStates.find((state) => state.node === node);
    return state === undefined ? [] : guardsByEffect[does].flatMap((guard) => guard(state, context));
  });
  const objectionText = (objection: Objection) =>
    objection.level === 'refuse' ? objection.failure.message : objection.warning;
  return [
    ...runningKubeadmRefusals(context),
    ...(effects.length === 0 ? [] : unfencedNodeRefusals(cluster)),
    ...lastOfRefusals(effects, context),
    ...new Map(objections.map((objection) => [objectionText(objection), objection])).values(),
  ];
}

/**
 * The losses that the user accepts. Confirming a plan accepts the losses that are reported only as warnings, but
 * --yes doesn't accept the proven ones.
 */
export interface Consent extends DoubtFlags {
  readonly allowDataLoss?: boolean | undefined;
  /** Set if `doctor` has promised that nothing is lost without `allowDataLoss`. */
  readonly isStrict?: boolean | undefined;
  /** Set if `doctor --fix` chose the repair. Only a person may give up data that is ahead of the cluster's. */
  readonly isAutomatic?: boolean | undefined;
  /** Set with --yes: nobody reads the plan before it runs. */
  readonly isUnattended?: boolean | undefined;
  /** Set if `doctor` has said that the repair loses writes, and the user has accepted that. */
  readonly hasAcceptedLoss?: boolean | undefined;
  /** The IDs of the etcd clusters whose data the user has given up before. */
  readonly abandonedClusterIds?: readonly string[];
}

/** @returns the warnings. @throws {Failure} exit code 5, with every reason. */
export function reviewEffects(effects: readonly Effect[], cluster: Cluster, consent: Consent = {}): string[] {
  const objections = objectionsTo(effects, cluster);
  const refusals = objections.flatMap((objection) => {
    if (objection.level === 'refuse') return objection.failure;
    const { level, loses: lossDescription, copy, isProven = false } = objection;
    if (
      lossDescription === undefined ||
      (consent.allowDataLoss === true && !(level === 'consent' && consent.isAutomatic === true)) ||
      consent.abandonedClusterIds?.includes(copy?.clusterId ?? '') === true
    ) {
      return [];
    }
    const isUnread = isProven && consent.isUnattended === true && consent.hasAcceptedLoss !== true;
    if (level !== 'consent' && consent.isStrict !== true && !isUnread) return [];
    return refusalFailure({
      reason: 'would-lose-writes',
      node: copy?.node,
      what: `${copy === undefined ? 'continuing' : "continuing without this node's data"} would lose ${lossDescription}`,
      why: level === 'consent' ? 'the running members may have started on empty or old disks' : undefined,
      next: advise`${nothingTouched}; to see how to keep those writes: $ kubectl etcd doctor\nto accept losing them, add ${offeredFlags(['--allow-data-loss'])}`,
      overrule: { when: 'if you accept losing those writes', flags: ['--allow-data-loss'] },
    });
  });
  for (const { ifUnsettled } of unsettledDoubts(objections, consent)) {
    if ('refusal' in ifUnsettled) refusals.push(ifUnsettled.refusal);
  }
  if (refusals.length > 0) throw combineRefusals('the plan is not safe', refusals);
  return objections.flatMap((objection) => (objection.level === 'refuse' ? [] : objection.warning));
}

/** The doubts that remain unresolved, because nobody confirms the plan (--yes), and no flag overrides them. */
export function unsettledDoubts(objections: readonly Objection[], consent: Consent): Doubt[] {
  if (consent.isUnattended !== true) return [];
  return objections.flatMap((objection) =>
    objection.level === 'doubt' && consent[objection.settledBy]?.includes(objection.node) !== true ? objection : [],
  );
}

declare const reviewedBrand: unique symbol;

/** The only kind of plan that can run. */
export type ReviewedPlan = Plan & { readonly [reviewedBrand]: true };

/** @throws {Failure} exit code 5, with every reason. */
export function review(plan: Plan, cluster: Cluster, consent?: Consent): { plan: ReviewedPlan; warnings: string[] } {
  return { warnings: reviewEffects(effectsOf(plan, cluster), cluster, consent), plan: assumeReviewed(plan) };
}

/**
 * Marks the plan of an open operation as reviewed. The review can't be repeated, because the plan's steps have already
 * changed the cluster. The agents check the plan's assumptions instead.
 */
export function assumeReviewed(plan: Plan): ReviewedPlan {
  return plan as ReviewedPlan;
}

/**
 * Refuses every plan while kubeadm is running on any node. kubeadm overwrites manifests, rolls back if a component goes
 * away, and stops its node's member without checking whether we have stopped another member.
 */
function runningKubeadmRefusals({ nodeStates }: GuardContext): Objection[] {
  return nodeStates.flatMap(({ node, kubeadm }) =>
    kubeadm === undefined
      ? []
      : refuse({
          reason: 'kubeadm-running',
          node,
          what: `kubeadm ${kubeadm.command} is running`,
          why: 'it may stop etcd or replace its files at any moment',
          next: advise`${nothingTouched}; try again when it has finished\nif it is stuck, end it on ${node}: kill ${kubeadm.pid}`,
        }),
  );
}

/**
 * Refuses while left-out nodes are still waiting to be fenced. A planner could mistake their old members for the
 * cluster, and the fence would take effect in the middle of the plan.
 */
function unfencedNodeRefusals(cluster: Cluster): Objection[] {
  return nodesAwaitingFence(cluster).map((node) =>
    refuse({
      reason: 'left-out-node-answers',
      node,
      what: 'the cluster has gone on without this node, but nothing keeps its old etcd stopped',
      next: advise`${nothingTouched}; stop it first, which keeps its data: $ kubectl etcd member fence`,
    }),
  );
}
