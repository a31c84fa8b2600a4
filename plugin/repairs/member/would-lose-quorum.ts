import { advise, refusalFailure, type Failure, nothingTouched } from '../../../core/failure.ts';
import { quorumSize } from '../../../core/quorum.ts';
import { nameOf, type MemberOnNode } from './membership.ts';

/**
 * The refusal for when too few healthy voters would remain. It says why each voter counts as unhealthy, because a voter
 * may only be busy.
 */
export function quorumLossRefusal(
  leaving: string,
  staying: readonly MemberOnNode[],
  { node, way }: { readonly node: string | undefined; readonly way: 'bring back' | 'bring back or remove' },
): Failure {
  const ill = staying.filter(({ isWell }) => !isWell);
  return refusalFailure({
    reason: 'would-lose-quorum',
    node,
    what: `without ${leaving} the others would lose quorum`,
    why: [
      `${staying.length - ill.length} of the ${staying.length} remaining members are healthy, and ${quorumSize(staying.length)} are needed`,
      ...ill.map((member) => `${nameOf(member)}: ${member.error ?? 'it answers, but does not serve consistent reads'}`),
    ].join('\n'),
    next: advise`${nothingTouched}; if the unhealthy members are only busy, run this again; otherwise ${way} ${ill.map(nameOf).join(', ')} first`,
  });
}
