/** The input and the result of a guard. */
import type { Message } from '../../core/base/errors/advice.ts';
import type { NodeDataCopy } from '../../core/cluster/view/member-groups.ts';
import { type Failure, type FailureDetails, refusalFailure } from '../../core/base/errors/failure.ts';
import type { PartialNodeState } from '../../core/cluster/operation/messages.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { EffectKind } from './effects.ts';

/**
 * | level | a typed command | `doctor --fix` |
 * |---|---|---|
 * | `refuse` | is refused | doesn't run it |
 * | `consent` | needs --allow-data-loss | doesn't run it |
 * | `doubt` | warns; with --yes, see `Doubt` | doesn't run it, because only a person can tell whether it is right |
 * | `warn` | warns; with --yes, `isProven` needs --allow-data-loss | runs it, but with `loses` only if it may lose data |
 */
export type Objection =
  | { readonly level: 'refuse'; readonly failure: Failure }
  | ({
      readonly warning: string;
      /** A phrase that describes the acknowledged writes that will or may be lost. */
      readonly loses?: string;
      /** Set if we have seen the writes in `loses`, and don't merely lack the means to rule them out. */
      readonly isProven?: boolean;
      /** Set if `warning` says no more than `loses`. */
      readonly isOnlyLoss?: true;
      /** The copy of the data that contains the writes in `loses`. */
      readonly copy?: NodeDataCopy;
    } & ({ readonly level: 'consent' | 'warn' } | Doubt));

/** The flags with which the user overrides a `Doubt`. Each lists the nodes that it applies to. */
export interface DoubtFlags {
  readonly lostDisk?: readonly string[] | undefined;
  readonly trustPeerUrl?: readonly string[] | undefined;
}

/**
 * An objection that only the user can resolve, normally by confirming the plan. With --yes nobody reads the plan, so
 * the flag in `settledBy` is required instead.
 */
export interface Doubt {
  readonly level: 'doubt';
  readonly node: string;
  readonly settledBy: keyof DoubtFlags;
  /**
   * What happens with --yes but without the flag: a refusal if data is at stake, or else exit code 3 with a final
   * warning.
   */
  readonly ifUnsettled: { readonly refusal: Failure } | { readonly warning: Message };
}

export interface GuardContext extends Omit<Cluster, 'nodeStates'> {
  /**
   * The states may be partial, because the guards also check advice for users who aren't allowed to read the whole
   * state.
   */
  readonly nodeStates: readonly PartialNodeState[];
  /** The nodes on which the plan has this effect. */
  readonly nodesWithEffect: (kind: EffectKind) => readonly string[];
}

/** Judges one effect on one node. Guards are pure. */
export type Guard = (nodeState: PartialNodeState, context: GuardContext) => Objection | readonly Objection[];

export function refuse(details: FailureDetails): Objection {
  return { level: 'refuse', failure: refusalFailure(details) };
}

/** Whether the nodes' new data comes from a snapshot, and not from a member. */
export function isRestore({ nodesWithEffect }: GuardContext): boolean {
  return nodesWithEffect('copy-from').length + nodesWithEffect('recover-from').length === 0;
}
