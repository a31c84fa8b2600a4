/** The switch for the automatic renewal of certificates. The register holds its state. */
import * as v from 'valibot';

/** PUT with an autoRenewalRequest: sets it on this agent and on those that it reaches. */
export const autoRenewalPath = '/v1/access/auto-renewal';
export const autoRenewalRequest = v.object({ enabled: v.boolean() });

/** The `by` of the operation with which a node renews its own certificates. */
export function autoRenewalBy(node: string): string {
  return `automatic renewal on ${node}`;
}
