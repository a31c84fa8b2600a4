/** User-facing wording for each kind of operation. */
import { randomInt } from 'node:crypto';
import type { Message } from '../../core/errors/advice.ts';
import { advise } from '../../core/errors/failure.ts';
import { operationKinds, type OperationKind } from '../../core/operation/kinds.ts';
import type { Plan } from '../../core/operation/plan.ts';

export interface OperationKindMessages extends OperationKind {
  /** Explains why rollback is refused once clients may have seen the new state. */
  readonly whyNoRollback: string;
  /** What to do instead of rolling back. */
  readonly rollbackAlternative: Message;
  /** What a forced rollback would lose. */
  readonly forcedRollbackLoss: string;
}

const dataServedMessages: Pick<OperationKindMessages, 'whyNoRollback' | 'rollbackAlternative' | 'forcedRollbackLoss'> =
  {
    whyNoRollback: 'an API server may have served the new data',
    rollbackAlternative: advise`resuming finishes it; the old data stays on the nodes: $ kubectl etcd kept list`,
    forcedRollbackLoss:
      'anything written since would be lost, and revisions would repeat with other content: every kubelet and controller would need a restart',
  };
const memberRemovedMessages: typeof dataServedMessages = {
  whyNoRollback: 'the old member may have left the cluster for good',
  rollbackAlternative: 'resuming brings the node back; if you abandon this, you can rejoin it again',
  forcedRollbackLoss: 'its data belongs to a member that the others no longer accept',
};

const memberAddedMessages: typeof dataServedMessages = {
  whyNoRollback: 'the new member may already vote',
  rollbackAlternative: advise`resuming finishes it; to remove the member afterwards: $ kubectl etcd member remove NODE`,
  forcedRollbackLoss: 'the others would count a member that does not run',
};

const addressChangedMessages: typeof dataServedMessages = {
  ...dataServedMessages,
  rollbackAlternative: advise`resume it; you can move the nodes back afterwards: $ kubectl etcd readdress`,
};

export function getOperationKindMessages({ kind }: Pick<Plan, 'kind'>): OperationKindMessages {
  const operationKind = operationKinds[kind];
  return {
    ...operationKind,
    ...{
      served: dataServedMessages,
      moved: addressChangedMessages,
      added: memberAddedMessages,
      removed: memberRemovedMessages,
    }[operationKind.finalOnce],
  };
}

/** The characters used in IDs. Omits letters and digits that look alike. */
const idAlphabet = '23456789abcdefghjkmnpqrstuvwxyz';

/** Returns a random ID such as `r-7kq2m`. There are 28 million possible IDs per kind, so a collision is unlikely. */
export function newOperationId(kind: Plan['kind']): string {
  const letters = Array.from({ length: 5 }, () => idAlphabet[randomInt(idAlphabet.length)]).join('');
  return `${operationKinds[kind].letter}-${letters}`;
}
