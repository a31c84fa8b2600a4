export interface OperationKind {
  /** The first letter of the operation's ID. */
  readonly letter: string;
  /** Names the operation in messages about what it needs. */
  readonly purpose: string;
  /** The word that reports success, such as `Restored` in `Restored in 41 s`. */
  readonly done: string;
  /** Selects the explanation for a refused rollback (plugin/operation/kinds.ts). */
  readonly finalOnce: 'served' | 'moved' | 'added' | 'removed';
  /** Replaces the cluster's data, so backups and retention wait until it is closed. */
  readonly replacesData?: true;
}

/** Every kind of operation. Plans store these keys, so they never change. */
export const operationKinds = {
  restore: { letter: 'r', purpose: 'the restore', done: 'Restored', finalOnce: 'served', replacesData: true },
  recover: { letter: 'v', purpose: 'the recovery', done: 'Recovered', finalOnce: 'served', replacesData: true },
  rejoin: { letter: 'j', purpose: 'the new member', done: 'Rejoined', finalOnce: 'removed' },
  replace: { letter: 'p', purpose: 'the new member', done: 'Replaced', finalOnce: 'removed' },
  'member-add': { letter: 'a', purpose: 'the new member', done: 'Added', finalOnce: 'added' },
  'member-remove': { letter: 'm', purpose: 'the removal', done: 'Removed', finalOnce: 'removed' },
  'member-start': { letter: 'u', purpose: 'the start', done: 'Started', finalOnce: 'served' },
  'certs-renew': { letter: 'c', purpose: 'the renewal', done: 'Renewed', finalOnce: 'removed' },
  'certs-publish': { letter: 'b', purpose: 'the update', done: 'Updated the objects', finalOnce: 'served' },
  readdress: { letter: 'n', purpose: 'the move', done: 'Moved', finalOnce: 'moved' },
  'config-set': { letter: 's', purpose: 'the change of settings', done: 'Changed the settings', finalOnce: 'removed' },
  'config-repair': { letter: 'f', purpose: 'the repair', done: 'Applied the repair', finalOnce: 'served' },
  // A defragmentation has nothing to undo.
  defrag: { letter: 'd', purpose: 'the defragmentation', done: 'Defragmented', finalOnce: 'removed' },
} satisfies Readonly<Record<string, OperationKind>>;

export function isOperationIdOfKind(kind: keyof typeof operationKinds, id: string): boolean {
  return id.startsWith(`${operationKinds[kind].letter}-`);
}

/** Takes an ID, which is all that other agents report of their open operation. */
export function replacesClusterData(id: string): boolean {
  return Object.values<OperationKind>(operationKinds).some(
    ({ letter, replacesData }) => replacesData === true && id.startsWith(`${letter}-`),
  );
}
