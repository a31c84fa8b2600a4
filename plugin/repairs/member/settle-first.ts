/** Rechecks the quorum just before a voter is stopped. Pure. */
import type { Phase } from '../../../core/operation/plan.ts';
import { createPhase } from '../../operation/plan-parts.ts';
import type { MemberOnNode } from './membership.ts';

/**
 * Waits for any election to finish before a voter is stopped, because later phases have shorter timeouts.
 * @param staying the members that keep running.
 */
export function electionWaitPhases(
  throughNode: string,
  staying: readonly Pick<MemberOnNode, 'name' | 'clientUrls' | 'learner' | 'isWell'>[],
): Phase[] {
  const endpoints = staying
    .filter(({ learner, isWell }) => !learner && isWell)
    .flatMap(({ name, clientUrls: [url] }) => (url === undefined ? [] : [{ name, url }]));
  if (endpoints.length === 0) return [];
  const names = endpoints.map(({ name }) => name).join(', ');
  return [
    createPhase('settle', `stop only if ${names} are still healthy`, [
      { node: throughNode, does: { kind: 'settle', endpoints } },
    ]),
  ];
}
