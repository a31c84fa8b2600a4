/** What a guard is given, and what it answers. */
import type { NodeDataCopy } from '../../core/cluster-view/member-groups.ts';
import { type Failure, type FailureDetails, refusalFailure } from '../../core/failure.ts';
import type { NodeState } from '../../core/operation/messages.ts';
import type { Cluster } from '../cluster/cluster.ts';
import type { EffectKind } from './effects.ts';

/**
 * | level | a typed command | `doctor --fix` |
 * |---|---|---|
 * | `refuse` | is refused | doesn't run it |
 * | `consent` | needs --allow-data-loss | doesn't run it |
 * | `doubt` | warns | doesn't run it, because only a person can tell whether it is right |
 * | `warn` | warns | runs it, but with `loses` only if it may lose data |
 */
export type Objection =
  | { readonly level: 'refuse'; readonly failure: Failure }
  | {
      readonly level: 'consent' | 'doubt' | 'warn';
      readonly warning: string;
      /** The acknowledged writes that are or may be lost, as a phrase. */
      readonly loses?: string;
      /** The data that has these writes. */
      readonly copy?: NodeDataCopy;
    };

export interface GuardContext extends Cluster {
  /** The nodes on which the plan has this effect. */
  readonly nodesThat: (does: EffectKind) => readonly string[];
}

/** Judges one effect on one node. Guards are pure. */
export type Guard = (nodeState: NodeState, context: GuardContext) => Objection | readonly Objection[];

export function refuse(details: FailureDetails): Objection {
  return { level: 'refuse', failure: refusalFailure(details) };
}
