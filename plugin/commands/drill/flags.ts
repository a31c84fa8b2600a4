import type { ReachFlags } from '../../connect/context.ts';
import type { IdentityFlags } from '../../snapshot-source/flags.ts';

export type DrillFlags = ReachFlags &
  IdentityFlags & {
    readonly output?: string;
    readonly store?: string;
    readonly node?: string;
    readonly apiServer?: boolean;
  };
